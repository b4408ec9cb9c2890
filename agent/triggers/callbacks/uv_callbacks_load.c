/* Outgoing call-backs: turns outbox entries into deliveries in memory. An entry has only the
 * receiver's index in the run's document, so that document has to be read. */
#include <errno.h>
#include <stdlib.h>

#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "common/mem.h"

enum { READS_MAX = 16, READ_AGAIN_MS = 5000 };

/* A run whose document is to be read. */
struct reading {
    struct list link; /* in callbacks.unread until the read begins */
    struct callbacks *c;
    struct ulid id;
    struct scope_timer again;
};

/* Parses the document's receivers into a list that the caller frees. The list is empty if the
 * document is gone or invalid. */
static struct trigger_callbacks *parse_receivers(const struct run *run, const struct job *job)
{
    struct trigger_callbacks *list = base_new(sizeof *list, "a call-back");
    char field[64];
    struct err e = { 0 };

    list->n = 0;
    if (job != NULL && job->callbacks != NULL &&
        callbacks_parse(job->callbacks, list, field, &e) != 0) {
        log_error("job '%s': %s: %s: no call-back is sent for its run", run->job, field,
                  err_text(&e));
        list->n = 0;
    }
    return list;
}

/* Copies the outbox entry `end` for each receiver that wants this outcome (success or failure)
 * reported, unless it is a chat that has had enough messages. Returns the number of copies. */
static size_t make_outbox_entry_per_receiver(struct node *n, const struct run *run,
                                             const struct trigger_callbacks *list,
                                             const struct run_outbox_entry *end,
                                             struct run_outbox_entry ret[TRIGGER_CALLBACKS_MAX])
{
    const unsigned bit =
        end->end == RUN_SUCCEEDED ? TRIGGER_CALLBACK_SUCCEEDED : TRIGGER_CALLBACK_FAILED;
    unsigned chats_on = 0;
    size_t len = 0;

    for (size_t i = 0; i < list->n; i++) {
        chats_on |= list->items[i].is_chat ? list->items[i].on : 0;
    }
    const bool may_chat =
        chats_on != 0 && callbacks_chat_admit_message(n, run, end, (chats_on & bit) != 0);
    for (size_t i = 0; i < list->n; i++) {
        if ((list->items[i].on & bit) != 0 && (may_chat || !list->items[i].is_chat)) {
            ret[len] = *end;
            ret[len].kind = RUN_OUTBOX_CALLBACK;
            ret[len++].place = (uint32_t)i;
        }
    }
    return len;
}

size_t callbacks_make_outbox_entries(struct node *n, const struct run *run,
                                     struct run_outbox_entry ret[TRIGGER_CALLBACKS_MAX])
{
    const struct run_outbox_entry unread = run_outbox_entry_of(run, RUN_OUTBOX_RECEIVERS, 0);
    struct doc *doc = runs_get_cached_document(n, run->id);
    size_t len = 0;

    if (doc == NULL) {
        ret[len++] = unread;
    } else if (doc->job->callbacks != NULL) {
        struct trigger_callbacks *list = parse_receivers(run, doc->job);
        len = make_outbox_entry_per_receiver(n, run, list, &unread, ret);
        mem_free(list);
    }
    doc_unref(doc);
    return len;
}

/* ---- runs whose document is in memory ---- */

static void set_outbox_entry_state(struct callbacks *c, struct ulid id,
                                   struct run_outbox_entry entry, enum run_outbox_state state)
{
    entry.state = (uint8_t)state;
    entry.at_us = sys_wall_us();
    triggers_update_outbox(c->node, &c->node->scope, id, JOB_OUTBOX_MARK, &entry, 1, NULL, NULL);
}

/* A RUN_OUTBOX_RECEIVERS entry, the placeholder for a run whose document was not in memory, while
 * an entry for each of the run's receivers is being added to the outbox. */
struct adding {
    struct callbacks *c;
    struct run_outbox_entry entry;
};

static void on_receivers_added(void *arg, const struct run *run);

static void add_receivers_to_outbox(struct callbacks *c, const struct run *run,
                                    const struct run_outbox_entry *entry,
                                    const struct trigger_callbacks *list)
{
    struct run_outbox_entry entries[TRIGGER_CALLBACKS_MAX];
    const size_t len = make_outbox_entry_per_receiver(c->node, run, list, entry, entries);

    if (len == 0) {
        set_outbox_entry_state(c, run->id, *entry, RUN_OUTBOX_DELIVERED);
        return;
    }
    struct adding *x = base_open(&c->node->scope, sizeof *x, NULL);
    *x = (struct adding){ .c = c, .entry = *entry };
    triggers_update_outbox(c->node, scope_of(x), run->id, JOB_OUTBOX_ADD, entries, len,
                           on_receivers_added, x);
}

static void load_entry_as_delivery(struct callbacks *c, const struct run *run,
                                   const struct run_outbox_entry *entry,
                                   const struct trigger_callbacks *list)
{
    const bool waits = entry->state == RUN_OUTBOX_WAITING;
    char id[CALLBACKS_DELIVERY_ID_CAP];
    unsigned hidden = 0;

    if (callbacks_delivery_find(c, run->id, entry, id) != NULL) {
        return;
    }
    const bool is_named = entry->place < list->n;
    if ((is_named && callbacks_delivery_new(c, run, entry, &list->items[entry->place]) != NULL) ||
        !waits) {
        return;
    }
    c->dropped_total++;
    set_outbox_entry_state(c, run->id, *entry, RUN_OUTBOX_FAILED);
    if (!log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        return;
    }
    if (is_named) {
        log_error("call-back %s is dropped: %llu other call-backs are already waiting%s", id,
                  (unsigned long long)c->waiting.used,
                  c->waiting.used < CALLBACKS_MAX ? ", and its tenant has used up its share" : "");
    } else {
        log_error("call-back %s is dropped: its run's job document is gone, or cannot be read", id);
    }
}

static void load_run_deliveries(struct callbacks *c, const struct run *run, const struct job *job)
{
    struct trigger_callbacks *list = parse_receivers(run, job);

    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *entry = &run->outbox.entries[i];
        if (entry->kind == RUN_OUTBOX_CALLBACK) {
            load_entry_as_delivery(c, run, entry, list);
        } else if (entry->kind == RUN_OUTBOX_RECEIVERS && entry->state == RUN_OUTBOX_WAITING) {
            add_receivers_to_outbox(c, run, entry, list);
        }
    }
    mem_free(list);
    callbacks_schedule_sending(c);
}

/* ---- after a restart ---- */

static int compare_by_end_time(const void *a, const void *b)
{
    const struct callbacks_delivery *const *x = a;
    const struct callbacks_delivery *const *y = b;

    if ((*x)->entry.at_us != (*y)->entry.at_us) {
        return (*x)->entry.at_us < (*y)->entry.at_us ? -1 : 1;
    }
    return strcmp((*x)->id, (*y)->id);
}

/* After a restart, works out which receivers are switched off: those whose latest answer was 410
 * Gone. It goes through the finished deliveries, the oldest first. */
static void restore_disabled_receivers(struct callbacks *c)
{
    struct callbacks_delivery **all =
        mem_calloc(c->ids.len + 1, sizeof(struct callbacks_delivery *));
    size_t n = 0;

    if (all == NULL) {
        base_out_of_memory("cannot start the call-backs");
    }
    LIST_EACH_SAFE (l, &c->over) {
        all[n++] = LIST_ITEM(l, struct callbacks_delivery, link);
        list_remove(l);
    }
    qsort(all, n, sizeof(struct callbacks_delivery *), compare_by_end_time);
    for (size_t i = 0; i < n; i++) {
        list_push_back(&c->over, &all[i]->link);
        if (all[i]->entry.state == RUN_OUTBOX_GONE) {
            callbacks_disable_receiver(c, all[i]);
        } else if (all[i]->entry.state == RUN_OUTBOX_DELIVERED) {
            callbacks_free_disabled_receiver(
                c, callbacks_find_disabled_receiver(c, all[i]->job, all[i]->url));
        }
    }
    mem_free(all);
}

/* ---- reading documents ---- */

static void request_run_document(void *arg);

static void read_next_documents(struct callbacks *c)
{
    while (c->reads < READS_MAX && !list_empty(&c->unread)) {
        struct reading *x = LIST_ITEM(c->unread.next, struct reading, link);
        list_remove(&x->link);
        c->reads++;
        request_run_document(x);
    }
    if (c->reads == 0 && c->scanned && !c->loaded) {
        c->loaded = true;
        restore_disabled_receivers(c);
        callbacks_schedule_sending(c);
    }
}

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec);

static void request_run_document(void *arg)
{
    struct reading *x = arg;

    base_asked(job_store_get_run(x->c->node->store, scope_of(x), x->id, on_document_read, x));
}

static void on_record_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct reading *x = arg;

    (void)scope_end(scope_of(x));
    if (status == 0) {
        load_run_deliveries(x->c, run, spec);
    }
    x->c->reads--;
    read_next_documents(x->c);
}

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct reading *x = arg;
    struct callbacks *c = x->c;
    unsigned hidden = 0;

    if (status == 0 || status == -ENOENT) {
        on_record_read(x, status, run, spec);
        return;
    }
    if (log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        log_error("cannot read the job document needed to send a call-back: %s%s", err_name(status),
                  status == -EBADMSG ? "" : "; trying again");
    }
    if (status == -EBADMSG) { /* corrupt: read only the record, and mark its entries as failed */
        base_asked(job_store_get_record(c->node->store, scope_of(x), x->id, on_record_read, x));
    } else {
        scope_timer_start(scope_of(x), &x->again, READ_AGAIN_MS, 0, request_run_document, x);
    }
}

static void queue_document_read(struct callbacks *c, struct ulid id)
{
    struct reading *x = base_open(&c->node->scope, sizeof *x, NULL);

    x->c = c;
    x->id = id;
    list_push_back(&c->unread, &x->link);
    read_next_documents(c);
}

static void on_outbox_state_stored(void *arg, const struct run *run)
{
    if (run != NULL) {
        queue_document_read(arg, run->id);
    }
}

static void on_receivers_added(void *arg, const struct run *run)
{
    struct adding *x = arg;
    struct node *n = x->c->node;

    (void)scope_end(scope_of(x));
    if (run != NULL) {
        x->entry.state = RUN_OUTBOX_DELIVERED;
        triggers_update_outbox(n, &n->scope, run->id, JOB_OUTBOX_MARK, &x->entry, 1,
                               on_outbox_state_stored, x->c);
    }
}

/* Should this outbox entry be loaded as a delivery? A finished call-back is needed only for lists,
 * so it never displaces another delivery. */
static bool should_load_outbox_entry(const struct callbacks *c,
                                     const struct run_outbox_entry *entry)
{
    if (entry->state == RUN_OUTBOX_WAITING) {
        return entry->kind == RUN_OUTBOX_CALLBACK || entry->kind == RUN_OUTBOX_RECEIVERS;
    }
    return entry->kind == RUN_OUTBOX_CALLBACK && c->ids.len < CALLBACKS_MAX;
}

void callbacks_load_outbox(struct node *n, const struct run *run)
{
    struct callbacks *c = n->callbacks;
    bool wanted = false;

    for (size_t i = 0; i < run->outbox.len; i++) {
        wanted = wanted || should_load_outbox_entry(c, &run->outbox.entries[i]);
    }
    struct doc *doc = wanted ? runs_get_cached_document(n, run->id) : NULL;
    if (doc != NULL) {
        load_run_deliveries(c, run, doc->job);
    } else if (wanted) {
        queue_document_read(c, run->id);
    }
    doc_unref(doc);
}

static bool on_finished_outbox_found(struct node *n, const struct run *run)
{
    callbacks_load_outbox(n, run);
    return ++n->callbacks->called < CALLBACKS_MAX;
}

static void on_all_outboxes_scanned(struct node *n)
{
    n->callbacks->scanned = true;
    read_next_documents(n->callbacks);
}

static bool on_pending_outbox_found(struct node *n, const struct run *run)
{
    /* Resend the outbox to the replicas: the previous process may have ended before they had it. */
    runs_replicate_changed_outbox(n, run, true);
    callbacks_load_outbox(n, run);
    return true;
}

static void on_pending_outboxes_scanned(struct node *n)
{
    runs_outbox_scan(n, JOB_OUTBOX_CALLED, on_finished_outbox_found, on_all_outboxes_scanned);
}

void callbacks_load(struct node *n)
{
    runs_outbox_scan(n, JOB_OUTBOX_OPEN, on_pending_outbox_found, on_pending_outboxes_scanned);
}
