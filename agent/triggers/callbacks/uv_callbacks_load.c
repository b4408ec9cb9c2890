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
    enum callbacks_source source;
    struct scope_timer again;
    /* If the run has a waiting call-back, the read counts as one. That bounds the list. */
    struct share_claim waiting;
    char tenant[TOKEN_TENANT_MAX + 1];
};

/* Parses the document's receivers into a list that the caller frees. Returns NULL if the document
 * is gone or invalid. */
static struct trigger_callbacks *parse_receivers(const struct run *run, const struct job *job)
{
    char field[64];
    struct err e = { 0 };

    if (job == NULL) {
        return NULL;
    }
    struct trigger_callbacks *list = mem_zalloc(sizeof *list);
    list->n = 0;
    if (job->callbacks != NULL && callbacks_parse(job->callbacks, list, field, &e) != 0) {
        log_error("job '%s': %s: %s: no call-back is sent for its run", run->job, field,
                  err_text(&e));
        return mem_free(list);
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

    if (doc == NULL || doc->job->callbacks != NULL) {
        struct trigger_callbacks *list = parse_receivers(run, doc != NULL ? doc->job : NULL);
        ret[0] = unread;
        len = list != NULL ? make_outbox_entry_per_receiver(n, run, list, &unread, ret) : 1;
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
    uint16_t dropped; /* the outbox's count before */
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
    struct adding *x = scope_open(&c->node->scope, sizeof *x, NULL);
    *x = (struct adding){ .c = c, .entry = *entry, .dropped = run->outbox.dropped };
    triggers_update_outbox(c->node, scope_of(x), run->id, JOB_OUTBOX_ADD, entries, len,
                           on_receivers_added, x);
}

void callbacks_count_dropped(struct node *n, const struct run *run, uint16_t before)
{
    for (uint16_t i = before; i < run->outbox.dropped; i++) {
        n->callbacks->dropped_total++;
        callbacks_note_loss(n->callbacks, run->job, run->id, sys_wall_us());
    }
    if (before < run->outbox.dropped) {
        log_error("run %s has ended too often while its call-backs waited: the oldest are dropped",
                  ULID_TEXT(run->id));
    }
}

static void drop_entry_without_receiver(struct callbacks *c, const struct run *run,
                                        const struct run_outbox_entry *entry)
{
    unsigned hidden = 0;

    c->dropped_total++;
    callbacks_note_loss(c, run->job, run->id, sys_wall_us());
    set_outbox_entry_state(c, run->id, *entry, RUN_OUTBOX_FAILED);
    if (log_limit_ok(&c->limit, loop_now_ms(c->node->loop), &hidden)) {
        log_error(
            "a call-back of run %s is dropped: the run's job document is gone, or cannot be read",
            ULID_TEXT(run->id));
    }
}

static void load_entry_as_delivery(struct callbacks *c, const struct run *run,
                                   const struct run_outbox_entry *entry,
                                   const struct trigger_callbacks *list,
                                   enum callbacks_source source)
{
    const bool waits = entry->state == RUN_OUTBOX_WAITING;
    char id[CALLBACKS_DELIVERY_ID_CAP];

    if (callbacks_delivery_find(c, run->id, entry, id) != NULL) {
        return;
    }
    if (list == NULL || entry->place >= list->n) {
        if (waits) {
            drop_entry_without_receiver(c, run, entry);
        }
    } else if (callbacks_delivery_new(c, run, entry, &list->items[entry->place], source) == NULL &&
               waits) {
        callbacks_leave_on_disk(c, entry, source);
    }
}

/* Loads the waiting call-backs. The finished ones are needed only for lists, so a scan of the
 * backlog leaves them out. */
static void load_run_deliveries(struct callbacks *c, const struct run *run, const struct job *job,
                                enum callbacks_source source)
{
    struct trigger_callbacks *list = parse_receivers(run, job);
    const bool only_waiting = source == CALLBACKS_FROM_SCAN && c->loaded;

    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *entry = &run->outbox.entries[i];
        const bool waits = entry->state == RUN_OUTBOX_WAITING;
        if (entry->kind == RUN_OUTBOX_CALLBACK && (waits || !only_waiting)) {
            load_entry_as_delivery(c, run, entry, list, source);
        } else if (entry->kind == RUN_OUTBOX_RECEIVERS && waits && list == NULL) {
            drop_entry_without_receiver(c, run, entry);
        } else if (entry->kind == RUN_OUTBOX_RECEIVERS && waits) {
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
        callbacks_watch_backlog(c);
    }
}

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec);

static void request_run_document(void *arg)
{
    struct reading *x = arg;

    job_store_get_run(x->c->node->store, scope_of(x), x->id, on_document_read, x);
}

static void on_record_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct reading *x = arg;

    (void)scope_end(scope_of(x));
    share_give(&x->waiting);
    if (status == 0) {
        load_run_deliveries(x->c, run, spec, x->source);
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
        job_store_get_record(c->node->store, scope_of(x), x->id, on_record_read, x);
    } else {
        scope_timer_start(scope_of(x), &x->again, READ_AGAIN_MS, 0, request_run_document, x);
    }
}

/* Is this a waiting entry for call-backs that has no delivery in memory? */
static bool is_entry_only_on_disk(const struct callbacks *c, const struct run *run,
                                  const struct run_outbox_entry *entry)
{
    char id[CALLBACKS_DELIVERY_ID_CAP];

    return entry->state == RUN_OUTBOX_WAITING &&
           (entry->kind == RUN_OUTBOX_RECEIVERS ||
            (entry->kind == RUN_OUTBOX_CALLBACK &&
             callbacks_delivery_find(c, run->id, entry, id) == NULL));
}

/* due_us: when the first of the entries that are to be loaded is due; INT64_MAX: none waits. */
static void queue_document_read(struct callbacks *c, const struct run *run, int64_t due_us,
                                enum callbacks_source source)
{
    struct reading *x = scope_open(&c->node->scope, sizeof *x, NULL);

    x->c = c;
    x->id = run->id;
    x->source = source;
    (void)str_copy(x->tenant, sizeof x->tenant, str_of(base_tenant_of(c->node, str_of(run->job))));
    if (due_us == INT64_MAX || callbacks_claim_memory(c, &x->waiting, x->tenant, due_us, source)) {
        list_push_back(&c->unread, &x->link);
        read_next_documents(c);
        return;
    }
    (void)scope_end(scope_of(x));
    for (size_t i = 0; i < run->outbox.len; i++) {
        if (is_entry_only_on_disk(c, run, &run->outbox.entries[i])) {
            callbacks_leave_on_disk(c, &run->outbox.entries[i], source);
        }
    }
}

static void on_outbox_state_stored(void *arg, const struct run *run)
{
    if (run != NULL) {
        callbacks_load_run(arg, run, CALLBACKS_FROM_NEWS);
    }
}

static void on_receivers_added(void *arg, const struct run *run)
{
    struct adding *x = arg;
    struct node *n = x->c->node;

    (void)scope_end(scope_of(x));
    if (run != NULL) {
        callbacks_count_dropped(n, run, x->dropped);
        x->entry.state = RUN_OUTBOX_DELIVERED;
        triggers_update_outbox(n, &n->scope, run->id, JOB_OUTBOX_MARK, &x->entry, 1,
                               on_outbox_state_stored, x->c);
    }
}

/* Notes the call-backs that an earlier process has given up. */
static void note_stored_losses(struct callbacks *c, const struct run *run)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        if (run_outbox_is_given_up(&run->outbox.entries[i])) {
            callbacks_note_loss(c, run->job, run->id, run->outbox.entries[i].at_us);
        }
    }
    if (run->outbox.dropped != 0) {
        callbacks_note_loss(c, run->job, run->id, run->ended_us);
    }
}

void callbacks_load_run(struct callbacks *c, const struct run *run, enum callbacks_source source)
{
    /* A finished call-back never displaces another delivery. */
    const bool wants_finished =
        (source != CALLBACKS_FROM_SCAN || !c->loaded) && c->ids.len < CALLBACKS_MAX;
    int64_t due_us = INT64_MAX;
    bool wanted = false;

    if (source == CALLBACKS_FROM_SCAN && !c->scanned) {
        note_stored_losses(c, run);
    }
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *entry = &run->outbox.entries[i];
        if (is_entry_only_on_disk(c, run, entry)) {
            due_us = entry->at_us < due_us ? entry->at_us : due_us;
            wanted = true;
        } else if (entry->kind == RUN_OUTBOX_CALLBACK && entry->state != RUN_OUTBOX_WAITING) {
            wanted = wanted || wants_finished;
        }
    }
    struct doc *doc = wanted ? runs_get_cached_document(c->node, run->id) : NULL;
    if (doc != NULL) {
        load_run_deliveries(c, run, doc->job, source);
    } else if (wanted) {
        queue_document_read(c, run, due_us, source);
    }
    doc_unref(doc);
}

void callbacks_load_outbox(struct node *n, const struct run *run)
{
    callbacks_load_run(n->callbacks, run, CALLBACKS_FROM_NEWS);
}

static bool on_finished_outbox_found(struct node *n, const struct run *run)
{
    callbacks_load_run(n->callbacks, run, CALLBACKS_FROM_SCAN);
    return ++n->callbacks->called < CALLBACKS_MAX;
}

static void on_all_outboxes_scanned(struct node *n)
{
    n->callbacks->scanned = true;
    read_next_documents(n->callbacks);
}

void callbacks_load_finished(struct callbacks *c)
{
    runs_outbox_scan(c->node, JOB_OUTBOX_CALLED, on_finished_outbox_found, on_all_outboxes_scanned);
}
