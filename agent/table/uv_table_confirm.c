/* Confirmed writes on the event loop. A write of this node waits until the members have
 * acknowledged it (a round, see table_confirm.c). An acknowledgement from this node waits until it
 * has stored and applied the rows that it acknowledges. */
#include "agent/table/uv_table_internal.h"
#include "common/mem.h"

enum { ACKS_MAX = 1024 };

struct table_ack {
    struct list link;
    /* The ack is sent when table_shell.durable_seq has reached persist_seq, and
     * table_shell.applies_ended has reached `applies`. */
    uint64_t persist_seq, applies;
    size_t peer_n, message_n;
    bool reliable;
    char bytes[]; /* peer, message */
};

/* --- writers --- */

static void answer(struct table_shell *s, struct list *waiters)
{
    if (!list_empty(waiters)) {
        list_move_all(&s->answers, waiters);
        loop_defer_post(s->loop, &s->answer);
    }
}

/* Does a writer of the round that has just ended need a second round, for the profile rows? */
static bool take_profile_requests(struct table_shell *s)
{
    bool is_needed = false;

    LIST_EACH (i, &s->in_round) {
        struct table_waiter *w = LIST_ITEM(i, struct table_waiter, link);
        is_needed = is_needed || w->needs_profiles;
        w->needs_profiles = false;
    }
    return is_needed;
}

void table_rounds_run(struct table_shell *s)
{
    if (table_is_confirming(s->core) && !s->closing) {
        return;
    }
    if (!s->closing && take_profile_requests(s)) {
        table_shell_step(s, &(struct table_event){ .type = TABLE_EV_CONFIRM_PROFILES });
        return;
    }
    answer(s, &s->in_round);
    if (s->closing) {
        answer(s, &s->next_round);
    } else if (!list_empty(&s->next_round)) {
        struct table_event ev = { .type = TABLE_EV_CONFIRM };
        list_move_all(&s->in_round, &s->next_round);
        table_shell_step(s, &ev);
    }
}

/* --- a node that was away --- */

void table_call_member(struct table_shell *s, struct str member)
{
    struct table_event ev = { .type = TABLE_EV_ROLL_CALL, .peer = member };

    if (!s->closing) {
        table_shell_step(s, &ev);
    }
}

void table_catch_up(struct table_shell *s, struct str member)
{
    struct table_event ev = { .type = TABLE_EV_CATCH_UP, .peer = member };

    if (!s->closing) {
        table_shell_step(s, &ev);
    }
}

/* --- acknowledgements --- */

void table_acks_add(struct table_shell *s, const struct table_effect *fx, uint64_t persist_seq)
{
    struct table_ack *a =
        s->acks_len < ACKS_MAX ? mem_alloc(sizeof *a + fx->peer.n + fx->bytes.n) : NULL;

    if (a == NULL) {
        return; /* drop the ack: the writing node asks again, and warns if it gets none */
    }
    *a = (struct table_ack){ .persist_seq = persist_seq,
                             .applies = s->applies_begun,
                             .reliable = fx->reliable,
                             .peer_n = fx->peer.n,
                             .message_n = fx->bytes.n };
    memcpy(a->bytes, fx->peer.p, a->peer_n);
    memcpy(a->bytes + a->peer_n, fx->bytes.p, a->message_n);
    list_push_back(&s->acks, &a->link);
    s->acks_len++;
}

void table_acks_send(struct table_shell *s)
{
    LIST_EACH_SAFE (i, &s->acks) {
        struct table_ack *a = LIST_ITEM(i, struct table_ack, link);
        if (!s->closing && (a->persist_seq > s->durable_seq || a->applies > s->applies_ended)) {
            break;
        }
        if (!s->closing && s->send != NULL) {
            s->send(s->send_arg, (struct str){ a->bytes, a->peer_n },
                    (struct str){ a->bytes + a->peer_n, a->message_n }, a->reliable);
        }
        list_remove(i);
        s->acks_len--;
        mem_free(a);
    }
}

void table_apply_begin(struct table_shell *s)
{
    s->applies_begun++;
}

bool table_is_applying(const struct table_shell *s)
{
    return s->applies_begun != s->applies_ended;
}

void table_apply_end(struct table_shell *s)
{
    s->applies_ended++;
    table_acks_send(s);
}
