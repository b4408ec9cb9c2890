#include "agent/node/problems/uv_notices.h"

#include <stdio.h>
#include <stdlib.h>

#include "agent/base/problem.h"
#include "agent/base/uv_tenants.h"
#include "agent/node/node.h"
#include "agent/triggers/chat.h"
#include "common/sys/sys.h"

enum {
    NOTICES_MAX = 3000,
    ROW_MAX = 2048,
    TEXT_CAP = 2 * TRIGGER_CHAT_QUOTE_MAX + 8,
    PAGE_CAP = RUN_JOB_CAP + 8,
    LAST_LINE_MAX = 80, /* bytes of the line that counts further problems */
};
#define OVERFLOW_KEY "list_incomplete//notices"

struct notice {
    struct trigger_chat_problem state;
    char key[TABLE_KEY_MAX + 1];
    char source[RUN_NODE_CAP]; /* the node that must answer before the problem can end, or "" */
    char text[TEXT_CAP];       /* the quoted sentence, and the quoted help */
    char page[PAGE_CAP];       /* of the dashboard, as "runs/ID" or "jobs/NAME"; "": the overview */
    /* Orders the notices in a chat message, lowest first: 0 for a critical problem, 2 for a warning
     * and 4 for information, plus 1 if the problem is a job's and not the cluster's. */
    uint64_t rank;
    size_t turn; /* how many unsent notices of its tenant come before it */
    bool is_listed;
    bool is_acknowledged; /* a user has acknowledged the problem, so it counts as not listed */
};

struct node_notices {
    struct node *node;
    struct map by_key;
    struct map complete; /* the sources that gave a complete list */
    size_t len;
    struct notice *items[NOTICES_MAX + 1];
};

/* ---- rows ---- */

/* Finds or adds a notice. Returns NULL if there are too many. */
static struct notice *get_notice(struct node_notices *all, struct str key)
{
    struct notice *x = map_get(&all->by_key, key);
    const bool has_overflow =
        str_eqs(key, OVERFLOW_KEY) || map_get(&all->by_key, STR(OVERFLOW_KEY)) != NULL;

    if (x == NULL && all->len < (size_t)NOTICES_MAX + has_overflow) {
        x = scope_alloc(scope_of(all), sizeof *x, NULL);
        (void)str_copy(x->key, sizeof x->key, key);
        if (map_add(&all->by_key, str_of(x->key), x) != 0) {
            return NULL;
        }
        all->items[all->len++] = x;
    }
    return x;
}

static void parse_notice(struct notice *x, struct str value)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (x == NULL || json_parse(value.p, value.n, NULL, &doc, NULL) != 0) {
        return;
    }
    const struct json *v = json_root(doc);
    x->state = (struct trigger_chat_problem){
        .is_open = json_flag(v, "open"),
        .is_start_unsent = json_flag(v, "start_unsent"),
        .is_end_unsent = json_flag(v, "end_unsent"),
        .is_transient = json_flag(v, "transient"),
        .differs_s = (int64_t)json_count(v, "differs_s"),
        .ended_s = (int64_t)json_count(v, "ended_s"),
        .ends = json_count(v, "ends"),
    };
    x->rank = json_count(v, "rank");
    (void)str_copy(x->source, sizeof x->source, json_slice(v, "source"));
    (void)str_copy(x->text, sizeof x->text, json_slice(v, "text"));
    (void)str_copy(x->page, sizeof x->page, json_slice(v, "page"));
    x->is_acknowledged = json_flag(v, "acknowledged");
}

void node_notices_write_row(struct node *n, const char *key, const struct buf *value)
{
    struct table_row_view row;
    struct err e = { 0 };

    if (table_get(table_core(n->table), TABLE_NOTICE, STR(""), str_of(key), &row) &&
        str_eq(row.value, buf_str(value))) {
        return;
    }
    if (table_write(n->table, TABLE_NOTICE, str_of(key), buf_str(value), NULL, NULL, &e) != 0 &&
        base_may_warn(n)) {
        log_warn("notifications may repeat or be lost, because their record '%s' cannot "
                 "be written to the cluster's shared state: %s",
                 key, err_text(&e));
    }
}

static void write_notice(struct node *n, const struct notice *x)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    struct json_w w;

    json_w_begin(&w, &value);
    json_kv_bool(&w, "open", x->state.is_open);
    json_kv_bool(&w, "start_unsent", x->state.is_start_unsent);
    json_kv_bool(&w, "end_unsent", x->state.is_end_unsent);
    json_kv_bool(&w, "transient", x->state.is_transient);
    json_kv_int(&w, "differs_s", x->state.differs_s);
    json_kv_int(&w, "ended_s", x->state.ended_s);
    json_kv_u64(&w, "ends", x->state.ends);
    json_kv_u64(&w, "rank", x->rank);
    json_kv_cstr(&w, "source", x->source);
    json_kv_cstr(&w, "text", x->text);
    json_kv_cstr(&w, "page", x->page);
    json_kv_bool(&w, "acknowledged", x->is_acknowledged);
    json_w_end(&w);
    node_notices_write_row(n, x->key, &value);
}

static void delete_notice(struct node *n, const struct notice *x)
{
    (void)table_remove(n->table, TABLE_NOTICE, str_of(x->key), NULL, NULL, NULL);
}

static void release_notices(void *arg)
{
    struct node_notices *all = arg;

    map_release(&all->by_key);
    map_release(&all->complete);
}

struct node_notices *node_notices_read(struct node *n, struct scope *scope)
{
    struct node_notices *all = scope_alloc(scope, sizeof *all, release_notices);
    struct table_walk walk = { .type = TABLE_NOTICE };
    struct table_row_view row;

    all->node = n;
    map_init(&all->by_key, NOTICES_MAX + 1, sys_random_u64(), sys_random_u64());
    map_init(&all->complete, MEMBER_IDS_MAX + 1, all->by_key.k0, all->by_key.k1);
    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_find(row.key, '/') >= 0) {
            parse_notice(get_notice(all, row.key), row.value);
        }
    }
    return all;
}

/* ---- comparing them with the list of problems ---- */

static void list_notice(struct notice *x, struct str detail, struct str help)
{
    AUTO_BUF struct buf text = BUF_INIT(TEXT_CAP);

    x->is_listed = true;
    if (!x->state.is_open) { /* an open problem keeps its text, and so causes no writes */
        trigger_chat_quote_text(&text, detail);
        (void)buf_adds(&text, ". Try ");
        trigger_chat_quote_text(&text, help);
        (void)str_copy(x->text, sizeof x->text, buf_str(&text));
    }
}

/* Returns the problem's detail without the topic and values of a sensor's message, which follow
 * the words below (triggers_check_message_parsable()). Other details quote no data. */
static struct str cut_quoted_data(struct str detail)
{
    static const char words[] = "its condition cannot be evaluated";

    for (size_t i = 0; i < detail.n; i++) {
        if (str_starts(str_slice(detail, i, SIZE_MAX), words)) {
            return str_slice(detail, 0, i + strlen(words));
        }
    }
    return detail;
}

static void set_page(struct notice *x, const struct json *p)
{
    const bool has_job = str_eqs(json_slice(p, "kind"), "job");
    struct ulid run;

    x->page[0] = '\0';
    if (has_job && ulid_parse(json_slice(p, "id"), &run) == 0) {
        (void)snprintf(x->page, sizeof x->page, "runs/%s", json_text(p, "id"));
    } else if (has_job && job_name_ok(json_slice(p, "subject"))) {
        (void)snprintf(x->page, sizeof x->page, "jobs/%s", json_text(p, "subject"));
    }
}

/* An acknowledged problem ends without the delay of a problem that keeps returning, so that its
 * next occurrence is sent. */
static void acknowledge_notice(struct notice *x)
{
    if (x != NULL && x->state.is_open) {
        x->is_acknowledged = true;
        x->state.ends = 0;
    }
}

static void add_problem(struct node_notices *all, const char *source, const struct json *p)
{
    const bool is_of_job = str_eqs(json_slice(p, "kind"), "job");
    const bool is_of_node = str_eqs(json_slice(p, "kind"), "node");
    const struct str severity = json_slice(p, "severity");
    char key[TABLE_KEY_MAX + 1];

    (void)snprintf(key, sizeof key, "%s/%s/%s", json_text(p, "code"), json_text(p, "subject"),
                   json_text(p, "part"));
    if (json_flag(p, "acknowledged")) {
        acknowledge_notice(map_get(&all->by_key, str_of(key)));
        return;
    }
    struct notice *x = get_notice(all, str_of(key));
    if (x == NULL && (x = get_notice(all, STR(OVERFLOW_KEY))) != NULL) {
        list_notice(x, STR("there are too many problems to send a message for each"),
                    STR("agent status"));
    }
    if (x == NULL || x->is_listed) {
        return;
    }
    if (!x->state.is_open) {
        set_page(x, p);
    }
    list_notice(x, cut_quoted_data(json_slice(p, "detail")), json_slice(p, "help"));
    (void)str_copy(x->source, sizeof x->source,
                   is_of_node ? json_slice(p, "subject") : str_of(source));
    x->state.is_transient = !is_of_job || source[0] != '\0' || str_eqs(severity, "info");
    x->rank = 2U * !str_eqs(severity, "critical") + 2U * str_eqs(severity, "info") + is_of_job;
}

void node_notices_add_list(struct node_notices *all, const char *source, struct str list)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(list.p, list.n, NULL, &doc, NULL) != 0) {
        return;
    }
    bool is_complete = !json_flag(json_root(doc), "partial");
    for (const struct json *p = json_first(json_root(doc), "problems"); p != NULL; p = p->next) {
        const struct str code = json_slice(p, "code");
        is_complete = is_complete && !str_eqs(code, problem_code_name(PROBLEM_LIST_INCOMPLETE));
        if (!str_eqs(code, problem_code_name(PROBLEM_NOTIFY_REFUSED))) {
            add_problem(all, source, p);
        }
    }
    if (is_complete) {
        char *name = scope_alloc(scope_of(all), RUN_NODE_CAP, NULL);
        (void)str_copy(name, RUN_NODE_CAP, str_of(source));
        (void)map_add(&all->complete, str_of(name), name);
    }
}

static bool belongs_to_cluster(struct node *n, struct str name)
{
    struct roster_absent absent;

    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing && str_eqs(name, absent.name)) {
            return true;
        }
    }
    return base_is_self(n, name) || member_is_alive(member_find(n, name));
}

/* Would the lists have this problem if it still existed? */
static bool is_covered(const struct node_notices *all, const struct notice *x)
{
    return map_get(&all->complete, STR("")) != NULL &&
           (map_get(&all->complete, str_of(x->source)) != NULL ||
            !belongs_to_cluster(all->node, str_of(x->source)));
}

static int compare_notices(const void *x, const void *y)
{
    const struct notice *a = *(const struct notice *const *)x;
    const struct notice *b = *(const struct notice *const *)y;
    int order = (int)b->state.is_open - (int)a->state.is_open;

    order = order != 0 ? order : (a->rank > b->rank) - (a->rank < b->rank);
    order = order != 0 ? order : (a->turn > b->turn) - (a->turn < b->turn);
    return order != 0 ? order : strcmp(a->key, b->key);
}

static bool is_unsent(const struct notice *x)
{
    return x->state.is_start_unsent || x->state.is_end_unsent;
}

static bool is_job_notice(const struct notice *x)
{
    return x->rank % 2 == 1;
}

/* Lets the tenants take turns, so that the failures of one do not fill a message. */
static void assign_turns(struct node_notices *all)
{
    struct map last_by_tenant;

    map_init(&last_by_tenant, NOTICES_MAX + 1, all->by_key.k0, all->by_key.k1);
    for (size_t i = 0; i < all->len; i++) {
        struct notice *x = all->items[i];
        struct str rest = str_of(x->key);
        struct str job = STR("");
        if (is_unsent(x) && is_job_notice(x) && str_split(&rest, '/', &job) &&
            str_split(&rest, '/', &job)) {
            const struct str tenant = str_of(base_tenant_of(all->node, job));
            const struct notice *last = map_remove(&last_by_tenant, tenant);
            x->turn = last != NULL ? last->turn + 1 : 0;
            (void)map_add(&last_by_tenant, tenant, x);
        }
    }
    map_release(&last_by_tenant);
}

void node_notices_update(struct node_notices *all, int64_t now_s)
{
    for (size_t i = 0; i < all->len; i++) {
        struct notice *x = all->items[i];
        const bool exists = x->is_listed || (x->state.is_open && !is_covered(all, x));
        x->is_acknowledged = x->is_acknowledged && !x->is_listed;
        if (trigger_chat_update_problem_state(&x->state, exists, now_s)) {
            write_notice(all->node, x);
        } else {
            delete_notice(all->node, x);
        }
    }
    qsort(all->items, all->len, sizeof(struct notice *), compare_notices);
    assign_turns(all);
    qsort(all->items, all->len, sizeof(struct notice *), compare_notices);
}

/* ---- messages ---- */

bool node_notices_have_cluster_news(const struct node_notices *all)
{
    for (size_t i = 0; i < all->len; i++) {
        if (is_unsent(all->items[i]) && !is_job_notice(all->items[i])) {
            return true;
        }
    }
    return false;
}

static const char *choose_start_label(const struct notice *x)
{
    if (x->state.is_open) {
        return "Problem";
    }
    return x->is_acknowledged ? "Problem, acknowledged since" : "Problem, ended since";
}

static void write_line(struct buf *out, const struct notice *x, const char *dashboard)
{
    const struct str text = str_of(x->text);
    const int sentence_len = (int)str_find(str_slice(text, 1, text.n), '`') + 2;

    if (x->state.is_start_unsent) {
        (void)buf_addf(out, "%s: %s, or see %s/#/%s", choose_start_label(x), x->text, dashboard,
                       x->page);
    } else {
        (void)buf_addf(out, "%s: %.*s", x->is_acknowledged ? "Acknowledged" : "Ended", sentence_len,
                       x->text);
    }
}

void node_notices_describe(const struct node_notices *all, struct buf *out)
{
    AUTO_BUF struct buf line = BUF_INIT(TRIGGER_CHAT_TEXT_MAX);
    char dashboard[CALLBACKS_LINK_CAP];
    size_t more_open = 0;
    size_t more_ended = 0;

    (void)callbacks_format_dashboard_url(all->node, dashboard);
    for (size_t i = 0; i < all->len; i++) {
        const struct notice *x = all->items[i];
        if (!is_unsent(x)) {
            continue;
        }
        buf_reset(&line);
        write_line(&line, x, dashboard);
        if (out->len + line.len + LAST_LINE_MAX > TRIGGER_CHAT_TEXT_MAX) {
            more_open += x->state.is_open;
            more_ended += !x->state.is_open;
        } else {
            (void)buf_addf(out, "%s%s", out->len != 0 ? "\n" : "", buf_cstr(&line));
        }
    }
    if (more_open + more_ended != 0) {
        (void)buf_addf(out, "\nMore problems: %zu new, %zu ended. See `agent status`", more_open,
                       more_ended);
    }
}

void node_notices_mark_sent(struct node_notices *all)
{
    for (size_t i = 0; i < all->len; i++) {
        struct notice *x = all->items[i];
        if (is_unsent(x)) {
            x->state.is_start_unsent = x->state.is_end_unsent = false;
            write_notice(all->node, x);
        }
    }
}

void node_notices_mark_unsent(struct node_notices *all)
{
    for (size_t i = 0; i < all->len; i++) {
        struct notice *x = all->items[i];
        if (x->state.is_open) {
            x->state.is_start_unsent = true;
            write_notice(all->node, x);
        }
    }
}

void node_notices_delete(struct node_notices *all)
{
    for (size_t i = 0; i < all->len; i++) {
        delete_notice(all->node, all->items[i]);
    }
}
