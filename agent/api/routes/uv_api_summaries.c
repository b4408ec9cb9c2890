/* Summaries of runs: the newest of many jobs, or many runs by id, in one request. */
#include "agent/api/api_internal.h"
#include "agent/base/answer_summary.h"

/* With these limits, a member's response fits into a part, and the names into a target. */
enum { LISTS_MAX = 100, RUNS_MAX = 100, NAMES_CAP = LISTS_MAX * (RUN_JOB_CAP + 4) };

struct wanted_list {
    char name[RUN_JOB_CAP]; /* a job's name or a run's id */
    struct ulid id;         /* zero for a job */
    size_t limit;
};

struct summaries {
    struct wanted_list lists[LISTS_MAX];
    size_t len, next;
    bool is_incomplete;
    struct buf text;
    struct json_w json;
};

static void release_summaries(void *p)
{
    buf_release(&((struct summaries *)p)->text);
}

static void find_next_list(struct api_call *c);

static void write_list(void *arg, const struct answer_error *error,
                       const struct job_store_found *found)
{
    struct api_call *c = arg;
    struct summaries *s = c->state;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    json_kv_obj(&s->json, s->lists[s->next++].name);
    json_kv_arr(&s->json, "runs");
    for (size_t i = 0; i < found->n; i++) {
        answer_write_summary(&s->json, &found->runs[i]);
    }
    json_w_end(&s->json);
    json_kv_bool(&s->json, "more", found->more);
    json_w_end(&s->json);
    s->is_incomplete = s->is_incomplete || found->incomplete;
    find_next_list(c);
}

/* Reads one list at a time, so that other reads of the store get their turn in between. */
static void find_next_list(struct api_call *c)
{
    struct summaries *s = c->state;

    if (s->next == s->len) {
        json_w_end(&s->json);
        api_write_own_partial(c, &s->json, s->is_incomplete);
        json_w_end(&s->json);
        api_send_all(c, &s->text);
        return;
    }
    const struct wanted_list *list = &s->lists[s->next];
    struct run_filter filter = { .limit = list->limit };
    if (ulid_is_zero(list->id)) {
        (void)str_copy(filter.job, sizeof filter.job, str_of(list->name));
    } else {
        filter.batched = RUN_FILTER_ALL_BATCHED;
        (void)run_filter_set(&filter, "id", str_of(list->name), 0, NULL);
        (void)api_tenant_jobs(c, filter.job);
    }
    runs_find(c->api->node, &filter, write_list, c);
}

/* Parses a job's name. Another node may append ":LIMIT" to it (api_shares.c). */
static bool parse_job(const struct api_call *c, struct str text, struct wanted_list *list)
{
    const ptrdiff_t colon = api_is_hop(c) ? str_find(text, ':') : -1;
    uint64_t limit = list->limit;

    if (colon >= 0) {
        if (str_u64(str_slice(text, (size_t)colon + 1, text.n), &limit) != 0) {
            return false;
        }
        text.n = (size_t)colon;
    }
    list->limit = (size_t)limit;
    return limit >= 1 && limit <= RUNS_MAX && job_name_ok(text) &&
           str_copy(list->name, sizeof list->name, text) == 0;
}

static bool parse_id(struct str text, struct wanted_list *list)
{
    list->limit = 1;
    return ulid_parse(text, &list->id) == 0 && !ulid_is_zero(list->id) &&
           str_copy(list->name, sizeof list->name, text) == 0;
}

static bool has_list(const struct summaries *s, const char *name)
{
    for (size_t i = 0; i < s->len; i++) {
        if (strcmp(s->lists[i].name, name) == 0) {
            return true;
        }
    }
    return false;
}

/* Adds the lists that the parameter "jobs" or "ids" names. Returns false after sending an error. */
static bool add_lists(struct api_call *c, const char *parameter, size_t limit)
{
    const bool are_jobs = strcmp(parameter, "jobs") == 0;
    struct summaries *s = c->state;
    char names[NAMES_CAP];
    struct str name;

    if (!api_query_text(c, parameter, "a list of 100 names at most", names, sizeof names)) {
        return false;
    }
    for (struct str rest = str_of(names); names[0] != '\0' && str_split(&rest, ',', &name);) {
        struct wanted_list list = { .limit = limit };
        if (!(are_jobs ? parse_job(c, name, &list) : parse_id(name, &list))) {
            api_fail(c, 400, "bad_request", "query parameter '%s' is not a list of %s", parameter,
                     are_jobs ? "jobs' names" : "runs' ids");
            return false;
        }
        if (has_list(s, list.name) || (are_jobs && !api_tenant_sees(c, list.name))) {
            continue;
        }
        if (s->len == LISTS_MAX) {
            api_fail(c, 400, "bad_request", "ask for %d jobs and runs at most", LISTS_MAX);
            return false;
        }
        s->lists[s->len++] = list;
    }
    return true;
}

void api_summary_list(struct api_call *c)
{
    static const char *const names[] = { "jobs", "ids", "limit", NULL };
    uint64_t limit = 0;
    struct err e;

    if (!api_query_known(c, names)) {
        return;
    }
    if (api_query_u64(c->head->query, "limit", 1, RUNS_MAX, RUNS_MAX, &limit, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    struct summaries *s = api_state_new(c, sizeof *s, release_summaries);
    if (add_lists(c, "jobs", (size_t)limit) && add_lists(c, "ids", (size_t)limit)) {
        buf_init(&s->text, API_JSON_MAX);
        json_w_begin(&s->json, &s->text);
        json_kv_obj(&s->json, "lists");
        find_next_list(c);
    }
}
