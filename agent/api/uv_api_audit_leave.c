/*
 * Moves the acts in the audit trail of a leaving node to a member that stays.
 *
 * A round closes the open files, and sends the closed ones in chunks (POST /v1/peer/audit). A file
 * is deleted here once the member has synced it, so a node that leaves at each restart sends no
 * record twice. The leave waits only for the first round, so that new acts cannot hold it up.
 * Further rounds follow until the process ends.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/cluster/uv_roster.h"
#include "common/sys/sys.h"

enum { ANSWER_MS = 5000, PAUSE_MS = 200, FAILURES_MAX = 8 };

static void begin_round(void *arg);
static void send_chunk(struct api *a);

static void schedule_round(struct api *a, uint64_t delay_ms)
{
    scope_timer_start(&a->scope, &a->audit_leave.timer, delay_ms, 0, begin_round, a);
}

static void end_hand_over(struct api *a, const struct err *e)
{
    struct api_audit_leave *l = &a->audit_leave;

    if (e->code != 0) {
        log_warn("the audit trail was not handed over to another node, and stays on this "
                 "node: %s",
                 err_text(e));
    }
    if (!l->has_ended) {
        l->has_ended = true;
        l->error = *e;
        l->fn(l->arg);
    }
}

static void count_failure(struct api *a, const struct err *e)
{
    if (++a->audit_leave.failures < FAILURES_MAX) {
        schedule_round(a, PAUSE_MS);
    } else {
        end_hand_over(a, e);
    }
}

/* Chooses a member that stays: after each failure the next one. Returns NULL if there is none. */
static const struct member *choose_receiver(const struct api *a)
{
    const struct member *found[FAILURES_MAX];
    size_t len = 0;

    LIST_EACH (pos, member_list(a->node)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (len < FAILURES_MAX && member_takes_requests(m) &&
            roster_is_valid_replica_node(a->node, m->id)) {
            found[len++] = m;
        }
    }
    return len != 0 ? found[a->audit_leave.failures % len] : NULL;
}

static void on_chunk_answered(void *arg, const struct peer_call_end *end)
{
    struct api *a = arg;
    struct api_audit_leave *l = &a->audit_leave;
    struct err e = { .code = 0 };

    if (end->rc == 0) {
        l->cursor.moved = l->cursor.read;
        send_chunk(a);
        return;
    }
    if (end->rc == -EREMOTEIO) {
        (void)err_say(&e, end->rc,
                      "node '%s' refused this node's audit trail with status %d; see its log",
                      l->receiver, end->status);
    } else {
        (void)err_set(&e, end->rc, "cannot send the audit trail to node '%s'", l->receiver);
    }
    count_failure(a, &e);
}

static void send_chunk(struct api *a)
{
    AUTO_BUF struct buf chunk = BUF_INIT(API_TRAIL_CHUNK_MAX);
    struct api_audit_leave *l = &a->audit_leave;
    const struct member *to = choose_receiver(a);
    const int rc = api_trail_read_chunk(a->trail.dir, &l->cursor, &chunk);
    struct err e = { .code = 0 };

    if (rc < 0) {
        (void)err_set(&e, rc, "cannot move db/audit/%s", l->cursor.name);
        count_failure(a, &e);
    } else if (rc == 0) {
        end_hand_over(a, &e);
        schedule_round(a, PAUSE_MS);
    } else if (to != NULL) {
        (void)str_copy(l->receiver, sizeof l->receiver, str_of(to->name));
        peer_post(a->node, &a->scope, to->name, "/v1/peer/audit", &chunk, ANSWER_MS,
                  on_chunk_answered, a);
    } else {
        (void)err_say(&e, -ENOENT, "no other node is available to take over the audit trail");
        end_hand_over(a, &e);
    }
}

static void begin_round(void *arg)
{
    struct api *a = arg;
    struct err e = { .code = 0 };

    if (a->opt.is_disk_stalled(a->node)) {
        (void)err_say(&e, -EIO, "the node's disk does not answer");
        count_failure(a, &e);
        return;
    }
    int rc = api_trail_flush(&a->trail, a->node->settings.audit.max_bytes);
    rc = rc < 0 ? rc : api_trail_close_acts(a->trail.dir, api_audit_make_id(a, sys_wall_us()));
    if (rc < 0) {
        (void)err_set(&e, rc, "cannot write to db/audit");
        count_failure(a, &e);
    } else {
        send_chunk(a);
    }
}

void api_audit_hand_over(struct api *a, void (*fn)(void *arg), void *arg)
{
    REQUIRE(a->opt.keeps_trail && !a->audit_leave.has_begun);
    a->audit_leave = (struct api_audit_leave){ .has_begun = true, .fn = fn, .arg = arg };
    schedule_round(a, 0);
}
