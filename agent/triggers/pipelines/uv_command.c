/* Sends commands to the owners of a pipeline's runs (POST /v1/peer/pipeline), and collects their
 * results. A command to this node takes the same form. uv_control.c carries commands out. */
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"

enum { IN_FLIGHT_MAX = 16, COMMAND_MAX = 2048, WAKE_MS = 3000, RESPONSE_MS = 30 * 1000 };
/* Time for the runs of a member that has gone to fail over, including the wait for its restart. */
enum { FAILOVER_MS = 20 * 1000 };

static const char *const verbs[PIPELINES_VERBS] = {
    "wake", "cancel", "retry", "cancel_step", "retry_step", "reopen_step", "cancel_submitted",
};

struct pipelines_commands {
    struct node *node;
    struct list waiting; /* struct sending */
    size_t in_flight;
    struct scope_defer begin;
    struct pipelines_result result;
    pipelines_result_fn *fn;
    void *arg;
};

struct sending {
    struct list link;
    struct scope_hook forget;
    struct pipelines_commands *all;
    uint32_t to;
    struct pipelines_command command;
};

/* ---- the messages ---- */

static void write_command(const struct pipelines_command *c, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "verb", verbs[c->verb]);
    json_kv_ulid(&w, "run", c->run);
    json_kv_u64(&w, "batch_len", c->batch_len);
    json_kv_u64(&w, "follower", c->follower);
    json_kv_bool(&w, "current", c->current);
    json_kv_cstr(&w, "token", c->caller.name);
    json_kv_cstr(&w, "prefix", c->caller.prefix);
    json_kv_u64(&w, "lacks", c->caller.lacks);
    json_kv_bool(&w, "tenant", c->caller.tenant);
    json_w_end(&w);
}

bool pipelines_parse_command(struct str text, struct pipelines_command *ret)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(text.p, text.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    const struct json *v = json_root(doc);
    *ret = (struct pipelines_command){ .batch_len = (uint32_t)json_count(v, "batch_len"),
                                       .follower = (uint32_t)json_count(v, "follower"),
                                       .current = json_flag(v, "current"),
                                       .caller.lacks = (unsigned)json_count(v, "lacks"),
                                       .caller.tenant = json_flag(v, "tenant") };
    while (ret->verb < PIPELINES_VERBS && !str_eqs(json_slice(v, "verb"), verbs[ret->verb])) {
        ret->verb++;
    }
    return ret->verb < PIPELINES_VERBS && ulid_parse(json_slice(v, "run"), &ret->run) == 0 &&
           !ulid_is_zero(ret->run) && ret->batch_len <= RUN_BATCH_MAX &&
           str_copy(ret->caller.name, sizeof ret->caller.name, json_slice(v, "token")) == 0 &&
           str_copy(ret->caller.prefix, sizeof ret->caller.prefix, json_slice(v, "prefix")) == 0;
}

void pipelines_send_result(void *arg, const struct pipelines_result *result)
{
    struct query *q = arg;

    q->error = result->error;
    (void)buf_addf(&q->text, "{\"changed\":%llu}", (unsigned long long)result->changed);
    query_text(q);
}

/* ---- sending ---- */

static void send_waiting_commands(void *arg);

static void on_command_result(void *arg, const struct answer_error *error, struct str text)
{
    struct sending *s = arg;
    struct pipelines_commands *all = s->all;
    AUTO_JSON struct json_doc *doc = NULL;

    scope_hook_remove(&s->forget);
    if (error != NULL && all->result.error.code == ANSWER_OK) {
        all->result.error = *error;
    } else if (error == NULL && json_parse(text.p, text.n, NULL, &doc, NULL) == 0) {
        all->result.changed += json_count(json_root(doc), "changed");
    }
    all->in_flight--;
    send_waiting_commands(all);
}

static void on_command_response(void *arg, const struct peer_call_end *end)
{
    struct answer_error error = { .code = ANSWER_STARTING, .retry_after_s = 1 };
    AUTO_JSON struct json_doc *doc = NULL;

    (void)snprintf(error.detail, sizeof error.detail,
                   "a node that owns a run of the pipeline does not respond: %.200s", end->why);
    if (end->status >= 400 && json_parse(end->text.p, end->text.n, NULL, &doc, NULL) == 0) {
        for (enum answer_code code = ANSWER_BAD_JSON; code <= ANSWER_INTERNAL; code++) {
            if (str_eqs(json_slice(json_root(doc), "code"), answer_code_name(code))) {
                error.code = code;
                error.retry_after_s = end->status == 503 ? 1 : 0;
                run_set_text(error.detail, sizeof error.detail,
                             json_slice(json_root(doc), "detail"));
            }
        }
    }
    on_command_result(arg, end->rc != 0 ? &error : NULL, end->text);
}

static void detach_result_callback(void *arg)
{
    query_forget(((struct sending *)arg)->all->node, arg);
}

static void send_command(struct sending *s)
{
    AUTO_BUF struct buf body = BUF_INIT(COMMAND_MAX);
    struct node *n = s->all->node;
    const struct member *m = member_find_live_by_id(n, s->to);

    write_command(&s->command, &body);
    if (m != NULL) {
        peer_post(n, scope_of(s), m->name, "/v1/peer/pipeline", &body,
                  s->command.verb == PIPELINES_WAKE ? WAKE_MS : RESPONSE_MS, on_command_response,
                  s);
        return;
    }
    struct query *q = query_new(n, on_command_result, s);
    scope_hook_add(scope_of(s), &s->forget, detach_result_callback, s);
    if (s->to == n->id32) {
        pipelines_serve_command(n, q, str_of(n->settings.node.name), buf_str(&body));
    } else {
        query_refuse(q, ANSWER_STARTING,
                     "a node that owns a run of the pipeline is missing, and no other node has "
                     "taken that run over yet");
    }
}

static void send_waiting_commands(void *arg)
{
    struct pipelines_commands *all = arg;

    while (!list_empty(&all->waiting) && all->in_flight < IN_FLIGHT_MAX) {
        struct sending *s = LIST_ITEM(all->waiting.next, struct sending, link);
        list_remove(&s->link);
        all->in_flight++;
        send_command(s);
    }
    if (all->in_flight == 0) {
        (void)scope_end(scope_of(all));
        all->fn(all->arg, &all->result);
    }
}

struct pipelines_commands *pipelines_create_command_queue(struct node *n, struct scope *scope,
                                                          pipelines_result_fn *fn, void *arg)
{
    struct pipelines_commands *all = scope_open(scope, sizeof *all, NULL);

    *all = (struct pipelines_commands){ .node = n, .fn = fn, .arg = arg };
    list_init(&all->waiting);
    scope_defer_post(scope_of(all), &all->begin, send_waiting_commands, all);
    return all;
}

void pipelines_add_command(struct pipelines_commands *all, uint32_t to,
                           const struct pipelines_command *command)
{
    struct sending *s = scope_alloc(scope_of(all), sizeof *s, NULL);

    *s = (struct sending){ .all = all, .to = to, .command = *command };
    list_push_back(&all->waiting, &s->link);
}

/* May a member that takes no requests still own runs? Then a command to it fails, and is repeated
 * until the member is back or its runs have new owners. Waiting for a dead member itself would keep
 * every cancelled pipeline from ending. */
static bool may_absent_member_own_runs(const struct node *n, const struct member *m)
{
    const uint64_t since_ms = m->alive ? m->unfit_ms + FITNESS_FAILOVER_MS : m->gone_ms;

    return roster_is_valid_replica_node(n, m->id) &&
           ((m->alive && m->unfit_ms == 0) || loop_now_ms(n->loop) < since_ms + FAILOVER_MS);
}

void pipelines_queue_child_run_cancels(struct pipelines_commands *all,
                                       const struct pipeline_view *v, const char *prefix)
{
    struct pipelines_command command = { .verb = PIPELINES_CANCEL_SUBMITTED };

    run_set_text(command.caller.prefix, sizeof command.caller.prefix, str_of(prefix));
    for (size_t i = 0; i < v->len; i++) {
        const struct run *run = &v->steps[i].run;
        command.run = run->id;
        command.batch_len = run->batch_len;
        if ((run->placed_us == 0 && run->attempt == 1) || !str_starts(str_of(run->job), prefix)) {
            continue;
        }
        pipelines_add_command(all, all->node->id32, &command);
        LIST_EACH (pos, member_list(all->node)) {
            const struct member *m = LIST_ITEM(pos, struct member, link);
            if ((member_takes_requests(m) && !m->is_runner) ||
                may_absent_member_own_runs(all->node, m)) {
                pipelines_add_command(all, m->id, &command);
            }
        }
    }
}
