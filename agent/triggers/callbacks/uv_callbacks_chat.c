/* Call-backs with "format": "chat": which ends of a job are sent, and test messages. What has been
 * sent is the row "JOB/chat". It is a TABLE_FIRED row, so it is deleted with its job. */
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "agent/triggers/chat.h"
#include "agent/triggers/uv_rows.h"

enum { ROW_MAX = 256, TESTS_MAX = 16, KEY_CAP = RUN_JOB_CAP + 8 };

/* Returns the job's row, parsed into *doc, or NULL. Writes its key in either case. */
static const struct json *read_rate_limit_row(const struct node *n, const char *job,
                                              char key[KEY_CAP], struct json_doc **doc)
{
    struct table_row_view row;

    (void)snprintf(key, KEY_CAP, "%s/chat", job);
    if (n->table == NULL ||
        !table_get(table_core(n->table), TABLE_FIRED, STR(""), str_of(key), &row) ||
        json_parse(row.value.p, row.value.n, NULL, doc, NULL) != 0) {
        return NULL;
    }
    return json_root(*doc);
}

static void write_rate_limit_row(struct node *n, const char *key,
                                 const struct trigger_chat_job *job, uint64_t revision,
                                 const char *sent)
{
    AUTO_BUF struct buf value = BUF_INIT(ROW_MAX);
    struct err e = { 0 };
    struct json_w w;

    json_w_begin(&w, &value);
    json_kv_int(&w, "failed_s", job->failed_s);
    json_kv_int(&w, "failures_full_s", job->failures_full_s);
    json_kv_int(&w, "others_full_s", job->others_full_s);
    json_kv_u64(&w, "revision", revision);
    json_kv_cstr(&w, "sent", sent);
    json_w_end(&w);
    if (triggers_write_row(n, TABLE_FIRED, str_of(key), buf_str(&value), NULL, NULL, &e) != 0 &&
        base_may_warn(n)) {
        log_warn("chat messages may repeat, because the record of what was sent ('%s') "
                 "could not be stored: %s",
                 key, err_text(&e));
    }
}

bool callbacks_chat_admit_message(struct node *n, const struct run *run,
                                  const struct run_outbox_entry *end, bool is_wanted)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char key[KEY_CAP];
    char id[CALLBACKS_DELIVERY_ID_CAP];

    if (run->job[0] == '\0' || n->table == NULL) {
        return true;
    }
    (void)snprintf(id, sizeof id, "%s.%u.%u", ULID_TEXT(run->id), end->attempt, end->end);
    const struct json *v = read_rate_limit_row(n, run->job, key, &doc);
    if (strcmp(json_text(v, "sent"), id) == 0) {
        return true; /* the row was stored before a crash, and the run's end was not */
    }
    const struct trigger_chat_job before = {
        .failed_s =
            run->revision > json_count(v, "revision") ? 0 : (int64_t)json_count(v, "failed_s"),
        .failures_full_s = (int64_t)json_count(v, "failures_full_s"),
        .others_full_s = (int64_t)json_count(v, "others_full_s"),
    };
    struct trigger_chat_job job = before;
    const bool is_sent = trigger_chat_should_send_run_end(
        &job, (enum run_state)end->end, is_wanted, fitness_get_schedule_time_us(n) / 1000000);
    if (is_sent || job.failed_s != before.failed_s) {
        write_rate_limit_row(n, key, &job, run->revision, is_sent ? id : "");
    }
    n->callbacks->suppressed_total += is_wanted && !is_sent;
    return is_sent;
}

void callbacks_chat_clear_failure_state(struct node *n, const char *job)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char key[KEY_CAP];
    const struct json *v = read_rate_limit_row(n, job, key, &doc);
    const struct trigger_chat_job limits = {
        .failures_full_s = (int64_t)json_count(v, "failures_full_s"),
        .others_full_s = (int64_t)json_count(v, "others_full_s"),
    };

    if (json_count(v, "failed_s") != 0) {
        write_rate_limit_row(n, key, &limits, json_count(v, "revision"), "");
    }
}

/* ---- test messages ---- */

struct test {
    struct query *query;
    struct trigger_callbacks list;
    size_t index; /* of the receiver that is being tested */
    struct share_claim claim;
    char tenant[TOKEN_TENANT_MAX + 1];
};

static void release_test_request_slot(void *arg)
{
    share_give(&((struct test *)arg)->claim);
}

static bool test_next_receiver(struct test *t);

static void on_receiver_tested(void *arg, const char *failure, uint64_t retry_after_s)
{
    struct test *t = arg;
    struct json_w *w = &t->query->json;

    json_w_obj(w);
    json_kv_u64(w, "index", t->index++);
    json_kv_bool(w, "delivered", failure[0] == '\0');
    json_kv_cstr(w, "detail", failure);
    json_w_end(w);
    if (!test_next_receiver(t)) {
        json_w_end(w);
        json_w_end(w);
        query_answer(t->query);
    }
}

static bool test_next_receiver(struct test *t)
{
    for (; t->index < t->list.n; t->index++) {
        if (t->list.items[t->index].is_chat) {
            callbacks_send_chat(
                t->query->node, scope_of(t), &t->list.items[t->index],
                STR("This is a test; nothing has failed. A message looks like this:\n"
                    "Job `example` failed with exit 1. See `agent inspect RUN`"),
                on_receiver_tested, t);
            return true;
        }
    }
    return false;
}

static bool read_receivers(const struct node *n, struct str name, struct trigger_callbacks *ret)
{
    struct table_row_view row;
    struct job *job = NULL;
    char field[64];

    if (!table_get(table_core(n->table), TABLE_JOB, STR(""), name, &row) ||
        row_job_parse(row.key, row.value, &job, NULL) != 0) {
        return false;
    }
    if (job->callbacks != NULL) {
        (void)callbacks_parse(job->callbacks, ret, field, NULL);
    }
    job_free(job);
    return true;
}

void callbacks_test_chat(struct node *n, struct str job, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct test *t = scope_alloc(scope_of(q), sizeof *t, release_test_request_slot);

    t->query = q;
    (void)str_copy(t->tenant, sizeof t->tenant, str_of(base_tenant_of(n, job)));
    json_w_begin(&q->json, &q->text);
    json_kv_arr(&q->json, "receivers");
    if (job.n == 0) {
        t->list.n = callbacks_has_default_receiver(n);
        t->list.items[0] = CALLBACKS_DEFAULT;
    } else if (!read_receivers(n, job, &t->list)) {
        query_refuse(q, ANSWER_UNKNOWN_JOB, "there is no job '%.*s'", STR_ARG(job));
        return;
    }
    if (!share_take(&n->callbacks->tests, TESTS_MAX, &t->claim, t->tenant, 1)) {
        /* Pool: shared by prefix. */
        query_refuse(q, ANSWER_JOB_QUEUE_FULL, "too many test messages are under way");
    } else if (!test_next_receiver(t)) {
        query_refuse(q, job.n != 0 ? ANSWER_CONFLICT : ANSWER_UNKNOWN_CALLBACK, "%s",
                     job.n != 0 ? "the job has no call-back with \"format\": \"chat\""
                                : "there is no default receiver (agent notify set)");
    }
}

bool callbacks_has_default_receiver(const struct node *n)
{
    return table_get(table_core(n->table), TABLE_SECRET, STR(""), STR(TRIGGER_DEFAULT_SECRET),
                     NULL);
}

const char *callbacks_format_dashboard_url(const struct node *n, char dst[CALLBACKS_LINK_CAP])
{
    const struct str url = str_of(n->settings.http.dashboard_url);
    char address[SETTINGS_TEXT_MAX];

    if (url.n != 0) {
        (void)str_copy(dst, CALLBACKS_LINK_CAP, str_slice(url, 0, url.n - str_ends(url, "/")));
    } else {
        (void)snprintf(dst, CALLBACKS_LINK_CAP, "%s://%s", n->tls != NULL ? "https" : "http",
                       cluster_get_own_address(n, address));
    }
    return dst;
}
