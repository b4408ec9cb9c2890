/*
 * One sender per replica node. While a message is in flight, further records wait in the sender's
 * queue and then go in one message. So messages grow with the load (group commit, as in the store).
 *
 *   marked ─> queue ─┬─ files first (PUT /v1/peer/copy), one at a time in each lane ─> queue
 *                    └─ POST /v1/peer/replicate ─> kept │ wanted: resend in full │ refused │ retry
 *   unchanged ─> checks ─> a hash list, to the same route ─> kept │ refused │ differs: queue
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/stat.h>

#include "agent/base/uv_bodies.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/backoff.h"
#include "common/code_probe.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LATE_MS = 20,   /* a non-urgent change (placed, running) waits this long to share a message */
    AGAIN_MS = 250, /* pause after a failure */
    /* Each further timeout in a row doubles that pause and halves the message, so many times. */
    BACKOFF_STEPS = 4,
    SWEEP_MS = 10 * 1000,    /* interval between two searches for senders that can be freed */
    SLOW_FOR_MS = 60 * 1000, /* a slow node is tried again after this time */
    NO_ROOM_MS = 1000,       /* pause after a node had no room for a file; it doubles */
    NO_ROOM_MAX_MS = 32 * 1000,
    SLOW_DISK_BYTES_PER_MS = 20 * 1000,
    /* Documents are read only this far ahead, or the cache would drop them before they are sent. */
    DOCUMENT_READS_MAX = 256,
};

/* Files for which a client waits do not queue behind large results and repairs. */
enum lane { LANE_AWAITED, LANE_BULK, LANES };

struct upload {
    struct sender *sender;
    bool is_active; /* a file is being uploaded or linked */
    struct ulid run;
    unsigned bit; /* as in runs_replication_at.files */
    uint64_t bytes;
};

struct sender {
    struct list link;
    struct node *node;
    uint32_t id;
    struct list queue;  /* struct runs_replication_at */
    struct list checks; /* those with is_check; messages take turns between the two lists */
    bool is_checking;   /* the last message was a hash list */
    struct peer_digest confirmed;
    size_t confirmed_len;
    unsigned timeouts;   /* in a row */
    bool has_failed;     /* the last replication request to this node has failed */
    uint64_t backoff_ms; /* the end of the longer pause after them; 0: none */
    bool has_submit;     /* a client may wait for a run in `queue`, so timeouts slow nothing down */
    struct peer_call *call;
    struct upload uploads[LANES];
    /* The node has refused a file of `bytes` bytes. Up to until_ms, the replicas that need such a
     * file wait in `list`, so that they hold up no others. */
    struct {
        struct list list;
        uint64_t bytes, until_ms, pauses;
    } no_room;
    uint64_t not_before_ms;
    uint64_t asked_ms; /* when the last message was sent */
    /* duration of the last slow request; until when the node counts as slow */
    uint64_t took_ms, slow_ms;
    struct peer_hash_list batch; /* the runs of the last message */
    uint64_t seq;                /* of that message (replica.h); 0: none */
};

_Static_assert((int)PEER_HASHES_MAX == PEER_REPLICA_BATCH_MAX, "`batch` serves both messages");

static struct sender *find_or_add_sender(struct node *n, uint32_t id)
{
    LIST_EACH (pos, &n->replicas->senders.list) {
        struct sender *s = LIST_ITEM(pos, struct sender, link);
        if (s->id == id) {
            return s;
        }
    }
    struct sender *s = mem_zalloc(sizeof(*s));
    s->node = n;
    s->id = id;
    list_init(&s->queue);
    list_init(&s->checks);
    list_init(&s->no_room.list);
    list_push_back(&n->replicas->senders.list, &s->link);
    return s;
}

static void schedule_sending(void *arg);

void runs_record_peer_latency(struct node *n, uint32_t replica_node, uint64_t since_ms)
{
    uint64_t now = loop_now_ms(n->loop);

    if (now - since_ms > RUNS_SLOW_MS) {
        struct sender *s = find_or_add_sender(n, replica_node);
        s->took_ms = now - since_ms;
        s->slow_ms = now + SLOW_FOR_MS;
    }
}

size_t runs_sort_slow_nodes_last(const struct node *n, uint32_t *ids, size_t len, uint64_t most_ms)
{
    uint64_t now = loop_now_ms(n->loop);

    LIST_EACH (pos, &n->replicas->senders.list) {
        const struct sender *s = LIST_ITEM(pos, struct sender, link);
        bool slow = (now < s->slow_ms && s->took_ms > most_ms) ||
                    (s->call != NULL && now - s->asked_ms > most_ms);
        for (size_t i = 0; slow && i < len; i++) {
            if (ids[i] == s->id) {
                ids[i] = ids[--len];
                ids[len] = s->id;
            }
        }
    }
    return len;
}

bool runs_has_last_send_failed(const struct node *n, uint32_t replica_node)
{
    LIST_EACH (pos, &n->replicas->senders.list) {
        const struct sender *s = LIST_ITEM(pos, struct sender, link);
        if (s->id == replica_node) {
            return s->has_failed;
        }
    }
    return false;
}

const struct peer_digest *runs_get_confirmed_digest(struct node *n, uint32_t replica_node)
{
    return &find_or_add_sender(n, replica_node)->confirmed;
}

static void set_confirmed_hash(struct runs_replication_at *h, uint64_t hash)
{
    h->copy->node->replicas->are_entries_changed = true;
    if (h->confirmed_hash != hash) {
        struct sender *s = find_or_add_sender(h->copy->node, h->id);
        peer_remove_from_digest(&s->confirmed, h->confirmed_hash);
        peer_add_to_digest(&s->confirmed, hash);
        s->confirmed_len += hash != 0;
        s->confirmed_len -= h->confirmed_hash != 0;
        h->confirmed_hash = hash;
    }
}

static void enqueue_replica(struct runs_replication_at *h, bool soon)
{
    struct node *n = h->copy->node;

    h->dirty = true;
    if (!h->sending && list_empty(&h->link)) {
        struct sender *s = find_or_add_sender(n, h->id);
        list_push_back(h->is_check ? &s->checks : &s->queue, &h->link);
        s->has_submit |= h->copy->run != NULL;
    }
    if (soon) {
        schedule_sending(n);
    } else if (!scope_timer_active(&n->replicas->senders.late)) {
        scope_timer_start(&n->scope, &n->replicas->senders.late, LATE_MS, 0, schedule_sending, n);
    }
}

void runs_queue_replica_send(struct runs_replication_at *h, bool soon)
{
    if (h->is_check) {
        list_remove(&h->link);
        h->is_check = false;
    }
    set_confirmed_hash(h, 0);
    enqueue_replica(h, soon);
}

void runs_queue_replica_check(struct runs_replication_at *h)
{
    if (h->copy->ended || h->copy->run != NULL || !h->has || h->drop ||
        (h->dirty && !h->is_check)) {
        runs_queue_replica_send(h, true);
    } else {
        h->is_check = true;
        enqueue_replica(h, true);
    }
}

void runs_dequeue_replica_send(struct runs_replication_at *h)
{
    set_confirmed_hash(h, 0);
    list_remove(&h->link);
    h->dirty = false;
    h->sending = false;
}

static struct runs_replication_at *find_replica_state(struct sender *s, struct ulid id)
{
    return runs_replication_find_node(runs_replication_find(s->node, id), s->id);
}

/* ---- large files, ahead of the record ---- */

static uint64_t get_output_limit(const struct runs_replication_at *h)
{
    return h->whole || h->copy->is_output_taken
               ? UINT64_MAX
               : h->copy->node->settings.store.replicate_output_bytes;
}

/* Does the replica node also get the archive of the run's result files? Only if a follower reads
 * it, or if it fits into what the run's output and log leave of the size limit. */
static bool needs_result_files(const struct runs_replication_at *h)
{
    const struct runs_replication *c = h->copy;
    const uint64_t most = h->whole || c->are_files_taken
                              ? UINT64_MAX
                              : c->node->settings.store.replicate_output_bytes;
    const uint64_t out = c->output_bytes + c->log_bytes;

    return c->ended && c->files_bytes != 0 && c->files_bytes <= (out <= most ? most - out : most);
}

/* A large result follows its run's end, so that a failover during the upload does not repeat a
 * success. A batch or a follower needs the result, and is better served by a repetition. A node
 * without room that is no replica node yet gets nothing: it would take the run over without the
 * result. */
static bool is_end_sent_first(const struct runs_replication_at *h)
{
    const struct runs_replication *c = h->copy;

    return c->has_large_result && !h->has_end && !h->whole && !c->moving && c->batch_index == 0 &&
           !c->is_output_taken && !c->are_files_taken && (h->is_listed || !h->lacks_room);
}

/* Returns the files that still have to be sent ahead of the record, as bits like those of
 * runs_replication_at.files. */
static unsigned get_unsent_files(const struct runs_replication_at *h)
{
    const struct runs_replication *c = h->copy;
    uint64_t out = c->output_bytes + c->log_bytes;
    unsigned bits = 0;

    if (c->gone || h->drop) {
        return 0;
    }
    if (!h->has && c->payload_bytes > PEER_REPLICA_PAYLOAD_MAX) {
        bits |= 1;
    }
    if (is_end_sent_first(h)) {
        return bits & ~h->files;
    }
    if (c->ended && out > JOB_BODY_MAX && out <= get_output_limit(h)) {
        bits |= ((1u << OUTPUT_INSIDE) - 1) << 1;
    }
    if (needs_result_files(h)) {
        bits |= 2u << OUTPUT_RESULTS;
    }
    return bits & ~h->files;
}

static int open_file_to_send(struct sender *s, const struct runs_replication *c, unsigned bit,
                             uint64_t *ret)
{
    struct node *n = s->node;
    char dir[SANDBOX_DIR_CAP];
    struct stat st;

    if (bit != 0) {
        sandbox_dir_name(c->id, c->attempt, dir);
        int fd = files_output_open(executor_dir_of(&n->dirs, dir), dir, files_output_names[bit - 1],
                                   ret);
        return fd == -ENOENT
                   ? files_output_open(n->dirs.outputs, dir, files_output_names[bit - 1], ret)
                   : fd;
    }
    AUTO_FD int fd = openat(n->dirs.spool, ULID_TEXT(c->id), O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0 || fstat(fd, &st) != 0) {
        return -errno;
    }
    *ret = (uint64_t)st.st_size;
    return fd_take(&fd);
}

/* A payload that can be linked follows the output that it is. */
static struct upload *choose_lane(struct sender *s, const struct runs_replication *c)
{
    const bool is_bulk = c->run != NULL ? c->linked != NULL && c->linked->bytes > RUNS_LARGE_RESULT
                                        : !c->ended || c->moving || c->has_large_result;

    return &s->uploads[is_bulk ? LANE_BULK : LANE_AWAITED];
}

/* Goes on with this run's files before those of later runs, whose payloads may be links to them. */
static void move_to_queue_front(struct sender *s, struct runs_replication_at *h)
{
    runs_queue_replica_send(h, true);
    list_remove(&h->link);
    list_push_front(&s->queue, &h->link);
}

static void mark_lack_of_room(struct runs_replication_at *h)
{
    struct runs_replicas *all = h->copy->node->replicas;

    all->changed |= !h->lacks_room;
    all->are_entries_changed = h->lacks_room = true;
}

static bool has_refused_file_lately(const struct sender *s)
{
    return s->no_room.pauses != 0 &&
           loop_now_ms(s->node->loop) < s->no_room.until_ms + NO_ROOM_MAX_MS;
}

bool runs_has_node_refused_file(struct node *n, uint32_t replica_node)
{
    return has_refused_file_lately(find_or_add_sender(n, replica_node));
}

static void begin_pause_for_room(struct sender *s, uint64_t bytes)
{
    const uint64_t now_ms = loop_now_ms(s->node->loop);

    s->no_room.bytes = bytes;
    if (now_ms >= s->no_room.until_ms) {
        s->no_room.pauses = has_refused_file_lately(s) ? s->no_room.pauses + 1 : 1;
        s->no_room.until_ms =
            now_ms + backoff_get_pause_ms(s->no_room.pauses, NO_ROOM_MS, NO_ROOM_MAX_MS);
    }
}

static void resume_replicas_without_room(struct sender *s)
{
    LIST_EACH_SAFE (pos, &s->no_room.list) {
        list_remove(pos);
        runs_queue_replica_send(LIST_ITEM(pos, struct runs_replication_at, link), true);
    }
}

static void on_file_sent(void *arg, struct http_call *call, int rc, int status, const char *why)
{
    struct upload *u = arg;
    struct sender *s = u->sender;
    struct node *n = s->node;

    u->is_active = false;
    struct runs_replication_at *h = find_replica_state(s, u->run);
    bool done = rc == 0 && status == 200;
    if (status == 507) {
        begin_pause_for_room(s, u->bytes);
    } else if (!done) {
        s->not_before_ms = loop_now_ms(n->loop) + AGAIN_MS;
        log_debug("cannot send a run's file to its replica node: %s (status %d)",
                  why != NULL ? why : "refused", status);
    }
    if (h != NULL && h->sending) {
        h->sending = false;
        h->files |= done ? 1u << u->bit : 0;
        if (status == 507) {
            mark_lack_of_room(h);
        }
        if (done) {
            move_to_queue_front(s, h);
        } else {
            runs_replication_on_failure(h);
        }
    }
    schedule_sending(n);
}

static void on_file_link_response(void *arg, const struct peer_call_end *end)
{
    struct upload *u = arg;
    struct sender *s = u->sender;
    struct runs_replication_at *h = find_replica_state(s, u->run);

    u->is_active = false;
    if (h != NULL && h->sending) {
        h->sending = false;
        h->files |= end->rc == 0 ? 1u << u->bit : 0;
        move_to_queue_front(s, h);
    }
    schedule_sending(s->node);
}

/* Names the output as which the replica node may have this file. `bytes` is 0 if there is none. */
static struct peer_link find_linkable_output(const struct runs_replication_at *h, unsigned bit)
{
    const struct runs_replication *c = h->copy;
    struct peer_link link = {
        .run = c->id, .source = c->id, .attempt = c->attempt, .files = bit == 1 + OUTPUT_RESULTS
    };

    if (bit == 0 && c->linked != NULL) {
        return *c->linked;
    }
    if (link.files ? c->are_files_taken || c->has_large_result
                   : bit == 1 && (c->is_output_taken || c->has_large_result)) {
        link.ended_us = (uint64_t)c->ended_us;
        link.bytes = link.files ? c->files_bytes : c->output_bytes;
    }
    return link;
}

/* Asks the replica node, once, to link a file. Returns false if the file has to be sent. */
static bool ask_replica_to_link_file(struct sender *s, struct runs_replication_at *h,
                                     const struct member *m, unsigned bit)
{
    AUTO_BUF struct buf body = BUF_INIT(4096);
    const struct peer_link link = find_linkable_output(h, bit);

    if (link.bytes <= JOB_BODY_MAX || (h->link_asked & 1u << bit) != 0) {
        return false;
    }
    peer_write_file_link_request(&body, &link);
    h->link_asked |= (uint8_t)(1u << bit);
    h->sending = true;
    struct upload *u = choose_lane(s, h->copy);
    *u = (struct upload){ s, true, link.run, bit, link.bytes };
    (void)peer_post(s->node, &s->node->scope, m->name, "/v1/peer/link", &body,
                    RUNS_REPLICATION_ANSWER_MS + link.bytes / SLOW_DISK_BYTES_PER_MS,
                    on_file_link_response, u);
    return true;
}

static void send_file(struct sender *s, struct runs_replication_at *h, const struct member *m,
                      unsigned bits)
{
    struct node *n = s->node;
    char target[128];
    uint64_t bytes = 0;
    unsigned bit = 0;

    while ((bits & 1u << bit) == 0) {
        bit++;
    }
    if (ask_replica_to_link_file(s, h, m, bit)) {
        return;
    }
    AUTO_FD int fd = open_file_to_send(s, h->copy, bit, &bytes);
    if (fd < 0 || bytes == 0) {
        h->files |= 1u << bit; /* the file is missing or empty: mark it as sent */
        move_to_queue_front(s, h);
        return;
    }
    if (h->copy->run == NULL && bytes >= s->no_room.bytes &&
        loop_now_ms(n->loop) < s->no_room.until_ms) {
        mark_lack_of_room(h);
        list_push_back(&s->no_room.list, &h->link);
        return;
    }
    (void)snprintf(target, sizeof(target), "/v1/peer/copy/%s?attempt=%u&file=%s",
                   ULID_TEXT(h->copy->id), h->copy->attempt,
                   bit == 0 ? "payload" : files_output_names[bit - 1]);
    struct upload *u = choose_lane(s, h->copy);
    const struct http_call_events events = { .on_done = on_file_sent,
                                             .arg = u,
                                             .scope = &n->scope };
    *u = (struct upload){ s, .run = h->copy->id, .bit = bit, .bytes = bytes };
    h->sending = true;
    u->is_active = peer_put_file(n, m->name, target, fd_take(&fd), bytes, &events) != NULL;
}

/* ---- what goes into a message ---- */

struct asking {
    struct node *node;
    struct ulid id;
};

/* Marks the replica nodes that lack the run's document and payload as done, without sending them
 * anything. This is for when this node only forwards another owner's record: those nodes have no
 * replica of the run, and no use for that record. */
static void skip_nodes_without_run(struct node *n, struct ulid id)
{
    struct runs_replication *c;

    for (unsigned i = 0; (c = runs_replication_find(n, id)) != NULL && i < c->n; i++) {
        if (!c->to[i].has) {
            runs_dequeue_replica_send(&c->to[i]);
            runs_replication_on_ack(&c->to[i]); /* the last call frees c */
        }
    }
}

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct asking a = *(struct asking *)arg;
    struct node *n = a.node;
    struct runs_replication *c = runs_replication_find(n, a.id);
    char key[ULID_TEXT_CAP];

    (void)scope_end(scope_of(arg));
    if (n->replicas->senders.document_reads-- == DOCUMENT_READS_MAX) {
        schedule_sending(n);
    }
    if (c == NULL) {
        return;
    }
    c->asking = false;
    struct doc *doc = status == 0 && spec != NULL ? doc_new(job_dup(spec)) : NULL;
    if (doc != NULL) {
        docs_put(&n->runs->docs, str_of(ulid_format(a.id, key)), doc);
        doc_unref(doc);
    } else if (status == -ENOENT && c->ended) {
        skip_nodes_without_run(n, a.id);
        return;
    } else if (c->run == NULL) {
        log_warn("cannot read a run's job document in order to send it to the replica nodes: %s",
                 err_name(status));
        return;
    }
    /* Queue the record again. If the document was not found because the run is still being accepted
     * and is not in the store yet, the next send repeats the read. */
    for (unsigned i = 0; i < c->n; i++) {
        struct runs_replication_at *h = &c->to[i];
        if (h->dirty && !h->sending && list_empty(&h->link) && doc != NULL) {
            move_to_queue_front(find_or_add_sender(n, h->id), h);
        } else if (h->dirty) {
            runs_queue_replica_send(h, doc != NULL);
        }
    }
}

static void request_run_document(struct runs_replication *c)
{
    struct asking *a = scope_open(&c->node->scope, sizeof(*a), NULL);

    *a = (struct asking){ .node = c->node, .id = c->id };
    c->asking = true;
    c->node->replicas->senders.document_reads++;
    job_store_get_run(c->node->store, scope_of(a), c->id, on_document_read, a);
}

/* Appends a run's entry to the message in `out`. A small output goes in the same entry as the final
 * record: a replica node that had only that record could adopt the run without its output. */
static void append_run_to_message(struct runs_replication_at *h, unsigned flags, struct str spec,
                                  struct str payload, struct buf *out)
{
    AUTO_BUF struct buf numbered = BUF_INIT(PEER_MSG_MAX);
    struct runs_replication *c = h->copy;
    const uint64_t seq = find_or_add_sender(c->node, h->id)->seq;
    struct str record = buf_str(&c->record);
    struct bytes files[OUTPUT_FILES] = { { NULL, 0 } };
    bool sent[OUTPUT_FILES];
    struct sandbox_output *o = NULL;
    uint64_t bytes = c->output_bytes + c->log_bytes;
    bool inside = c->ended && bytes != 0 && bytes <= JOB_BODY_MAX && bytes <= get_output_limit(h);

    inside = inside && bodies_open_output(&c->node->dirs, c->id, c->attempt, &o, NULL) == 0 &&
             files_output_gather(o, files, sent) == 0;
    sandbox_output_free(o);
    if (c->is_own && seq != 0) {
        job_replica_write_numbered(&numbered, record, seq);
        record = buf_str(&numbered);
    }
    peer_replica_add_to_message(out, c->id, flags, record, spec, payload, inside ? files : NULL);
    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        mem_free(files[i].p);
    }
}

/* Appends a full entry: record, document, payload, output. Returns false if the document has to be
 * read first. */
static bool append_full_replica(struct runs_replication_at *h, struct buf *out)
{
    struct runs_replication *c = h->copy;
    struct node *n = c->node;
    AUTO_BUF struct buf spec = BUF_INIT(JOB_TEXT_MAX);
    AUTO_BUF struct buf payload = BUF_INIT(PEER_REPLICA_PAYLOAD_MAX);
    AUTO_BODY struct body kept = { .form = BODY_NONE };

    struct doc *doc = docs_get(&n->runs->docs, str_of(ULID_TEXT(c->id)));
    if (doc == NULL) {
        if (!c->asking) {
            request_run_document(c);
        }
        return false;
    }
    job_to_text(doc->job, &spec);
    doc_unref(doc);
    _Static_assert((int)JOB_BODY_MAX == PEER_REPLICA_PAYLOAD_MAX, "larger payloads are files");
    if (c->payload_bytes != 0 && c->payload_bytes <= JOB_BODY_MAX &&
        bodies_open_payload(&n->dirs, c->id, &kept) == 0) {
        (void)body_read(&kept, JOB_BODY_MAX, &payload);
    }
    append_run_to_message(h, PEER_REPLICA_FULL, buf_str(&spec), buf_str(&payload), out);
    return true;
}

/* Appends the entry that this replica node needs. Returns false if the document has to be read
 * first. */
static bool append_replica_or_update(struct runs_replication_at *h, struct buf *out)
{
    struct runs_replication *c = h->copy;

    if (c->gone || h->drop) {
        peer_replica_add_to_message(out, c->id, PEER_REPLICA_GONE, buf_str(&c->record), STR(""),
                                    STR(""), NULL);
    } else if (!h->has) {
        return append_full_replica(h, out);
    } else {
        append_run_to_message(h, 0, STR(""), STR(""), out);
    }
    return true;
}

/* ---- sending ---- */

static void send_pending_records(struct sender *s);

/* A response to an earlier record may date from before this node was away. */
static void record_ownership_check(struct runs_replication_at *h, bool is_ours)
{
    if (h->comparison == RUNS_COMPARISON_NONE) {
        return;
    }
    if (!is_ours) {
        h->comparison = RUNS_COMPARISON_FAILED;
    } else if (!h->dirty) {
        h->comparison = RUNS_COMPARISON_NONE;
        h->copy->is_doubted = false;
    }
}

/* If the clock was set back while this node was down, a replica has a higher `seq` than the last
 * message. The record is then sent again, with a still higher one. */
static void overtake_seq(struct sender *s, struct runs_replication_at *h, const struct run *stands)
{
    struct node *n = s->node;

    if (run_owner(stands) == n->id32 && s->seq != 0 && stands->seq > s->seq) {
        CODE_PROBE(replica_has_higher_seq);
        n->replicas->seq = MAX(n->replicas->seq, stands->seq);
        h->dirty = true;
    }
}

/* `a` is NULL if the node has the record that was sent, whose hash is `hash`. */
static void handle_replica_answer(struct sender *s, struct runs_replication_at *h,
                                  const struct peer_replica_answer *a, uint64_t hash)
{
    struct node *n = s->node;
    const bool is_wanted = a != NULL && a->said == JOB_REPLICA_WANTED;
    const bool has_lost =
        a != NULL && a->said == JOB_REPLICA_REFUSED &&
        (run_owner(&a->stands) != n->id32 || runs_is_ended_run_still_in_queue(n, &a->stands));

    h->sending = false;
    if (a != NULL && a->said == JOB_REPLICA_REFUSED) {
        overtake_seq(s, h, &a->stands);
    }
    if (is_wanted && h->comparison != RUNS_COMPARISON_NONE) {
        n->replicas->on_missing(n, a->id, s->id);
    }
    record_ownership_check(h, !has_lost);
    h->said = is_wanted ? OWNERSHIP_WITNESS_LACKS : OWNERSHIP_WITNESS_KNOWS;
    if (is_wanted && h->copy->hold != RUNS_HOLD_NONE) {
        /* The run is not sent yet: after another start, the node would seem to have known it. */
        if (h->dirty) {
            runs_queue_replica_send(h, true);
        }
        return;
    }
    if (is_wanted && !h->copy->gone) {
        /* The node already got the full entry and still wants it: the payload is missing there, and
         * perhaps here too. Pause before sending it again. */
        if (!h->has) {
            s->not_before_ms = loop_now_ms(n->loop) + AGAIN_MS;
        }
        CODE_PROBE(replica_wanted_in_full);
        h->has = h->has_end = false;
        h->files = 0;
        runs_queue_replica_send(h, true);
        return;
    }
    if (has_lost) {
        CODE_PROBE(replica_refused_for_later_record);
        h->has = true;
        h->copy->refused_by = s->id;
        n->replicas->on_refused(n, &a->stands);
        h = find_replica_state(s, a->id); /* the entry may have been freed */
        if (h == NULL) {
            return;
        }
    }
    set_confirmed_hash(h, a == NULL && !h->dirty && !h->copy->ended ? hash : 0);
    if (!h->dirty && !has_lost && is_end_sent_first(h)) {
        h->has = h->has_end = true;
        h->dirty = get_unsent_files(h) != 0;
    }
    if (h->dirty) {
        h->has = true;
        enqueue_replica(h, true);
        if (h->copy->run == NULL) {
            return;
        }
    }
    runs_replication_on_ack(h);
}

/* A replica node that got only a hash returns any record of another owner, without comparing. Would
 * it refuse this node's record for that one, and learn nothing from it, such as a cancel? */
static bool is_record_superseded(const struct node *n, const struct peer_replica_answer *a)
{
    struct run own;

    return a->said == JOB_REPLICA_REFUSED && job_core_run(get_run_queue(n), a->id, &own) &&
           !run_is_ended(&own) && !own.cancel_asked && job_replica_cmp(&a->stands, &own) > 0;
}

static void fail_queued_comparisons(struct list *queue)
{
    LIST_EACH (pos, queue) {
        struct runs_replication_at *h = LIST_ITEM(pos, struct runs_replication_at, link);
        if (h->comparison == RUNS_COMPARISON_ASKED) {
            h->comparison = RUNS_COMPARISON_FAILED;
        }
    }
}

static unsigned count_backoff_steps(const struct sender *s)
{
    return s->has_submit || s->timeouts == 0 ? 0 : s->timeouts - 1;
}

/* A node that times out is probably overloaded, and the same load again would keep it so. A full
 * disk is not mended soon either. */
static void back_off(struct sender *s)
{
    s->timeouts += s->timeouts <= BACKOFF_STEPS;
    if (s->timeouts > 1) {
        CODE_PROBE(replica_sender_backs_off);
        s->backoff_ms = loop_now_ms(s->node->loop) +
                        backoff_get_pause_ms(s->timeouts, AGAIN_MS, AGAIN_MS << BACKOFF_STEPS);
        /* A node that is catching up does not wait for one more timeout for each message of its
         * backlog. These runs wait by themselves: see runs_find_awaited_replica(). */
        fail_queued_comparisons(&s->queue);
        fail_queued_comparisons(&s->checks);
    }
}

static void on_records_response(void *arg, const struct peer_call_end *end)
{
    struct sender *s = arg;
    struct node *n = s->node;
    struct peer_replica_answer *v = NULL;
    struct err e = { .code = 0 };
    size_t len = 0;
    int rc = end->rc;

    s->call = NULL;
    runs_record_peer_latency(n, s->id, s->asked_ms);
    rc = rc == 0 ? peer_replica_answer_parse(end->text, PEER_REPLICA_BATCH_MAX, &v, &len, &e) : rc;
    s->has_failed = rc != 0;
    if (rc == -ETIMEDOUT || end->status == 507) {
        back_off(s);
    } else {
        s->timeouts -= s->timeouts != 0;
        s->backoff_ms = 0;
    }
    if (rc != 0) {
        s->not_before_ms = loop_now_ms(n->loop) + AGAIN_MS;
        log_debug("a replica node did not store %zu records: %s", s->batch.len,
                  end->rc != 0 ? end->why : err_text(&e));
    }
    for (size_t i = 0; i < s->batch.len; i++) {
        struct runs_replication_at *h = find_replica_state(s, s->batch.v[i].id);
        const struct peer_replica_answer *a = NULL;
        for (size_t k = 0; k < len && a == NULL; k++) {
            a = ulid_eq(v[k].id, s->batch.v[i].id) ? &v[k] : NULL;
        }
        if (h == NULL || !h->sending) {
            continue;
        }
        if (rc != 0) {
            h->sending = false;
            runs_replication_on_failure(h);
        } else if (s->is_checking && a != NULL && !is_record_superseded(n, a)) {
            CODE_PROBE(replica_check_finds_difference);
            h->sending = false;
            runs_queue_replica_send(h, true);
        } else {
            CODE_PROBE_IF(replica_check_finds_new_owner, s->is_checking && a != NULL);
            handle_replica_answer(s, h, a, s->batch.v[i].hash);
        }
    }
    s->batch.len = 0;
    mem_free(v);
    send_pending_records(s);
}

static void add_to_batch(struct sender *s, struct runs_replication_at *h)
{
    h->dirty = false;
    h->sending = true;
    s->batch.v[s->batch.len++] = (struct job_replica_hash){ h->copy->id, h->copy->hash };
}

/* The run has left the queue since it was marked, so there is no record to send or to confirm. */
static void skip_replica(struct runs_replication_at *h)
{
    runs_dequeue_replica_send(h);
    h->comparison = RUNS_COMPARISON_NONE;
}

/* Would the entry need a read of its document, while too many are under way? */
static bool must_await_document_reads(const struct runs_replication_at *h)
{
    struct node *n = h->copy->node;

    if (h->has || n->replicas->senders.document_reads < DOCUMENT_READS_MAX) {
        return false;
    }
    struct doc *doc = docs_get(&n->runs->docs, str_of(ULID_TEXT(h->copy->id)));
    doc_unref(doc);
    return doc == NULL;
}

static void write_record_message(struct sender *s, const struct member *p, struct buf *body)
{
    const size_t most = (size_t)PEER_REPLICA_BATCH_MAX >> count_backoff_steps(s);
    struct list later;

    /* The clock keeps `seq` rising across restarts. Release 0.6.0 would hash it with the record. */
    uint64_t *last_seq = &s->node->replicas->seq;
    *last_seq = MAX(*last_seq + 1, (uint64_t)sys_wall_us());
    s->seq = member_has_older_release(p, PROTOCOL_0_7) ? 0 : *last_seq;
    peer_replica_begin_message(body);
    list_init(&later);
    while (!list_empty(&s->queue) && s->batch.len < most && body->len < PEER_REPLICA_BYTES_MAX) {
        struct runs_replication_at *h = LIST_ITEM(s->queue.next, struct runs_replication_at, link);
        if (!runs_replication_load_record(h->copy)) {
            skip_replica(h);
            continue;
        }
        if (must_await_document_reads(h)) {
            break;
        }
        unsigned ahead = get_unsent_files(h);
        list_remove(&h->link);
        if (ahead != 0 && choose_lane(s, h->copy)->is_active) {
            list_push_back(&later, &h->link);
        } else if (ahead != 0) {
            send_file(s, h, p, ahead);
        } else if (append_replica_or_update(h, body)) {
            add_to_batch(s, h);
        }
    }
    while (!list_empty(&later)) {
        struct list *l = later.prev;
        list_remove(l);
        list_push_front(&s->queue, l);
    }
    s->has_submit &= !list_empty(&s->queue);
}

static void write_check_message(struct sender *s, struct buf *body)
{
    while (!list_empty(&s->checks) && s->batch.len < PEER_HASHES_MAX) {
        struct runs_replication_at *h = LIST_ITEM(s->checks.next, struct runs_replication_at, link);
        if (runs_replication_get_hash(h->copy) == 0) {
            runs_queue_replica_send(h, true);
        } else {
            list_remove(&h->link);
            add_to_batch(s, h);
        }
    }
    buf_reset(body);
    peer_write_hash_list(body, &s->batch);
}

static void send_pending_records(struct sender *s)
{
    struct node *n = s->node;
    const struct member *p = member_find_live_by_id(n, s->id);
    uint64_t now = loop_now_ms(n->loop);
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);

    if (s->call != NULL || (list_empty(&s->queue) && list_empty(&s->checks)) || p == NULL ||
        (s->backoff_ms != 0 && !s->has_submit)) {
        return;
    }
    if (now < s->not_before_ms) {
        if (!scope_timer_active(&n->replicas->senders.late)) {
            scope_timer_start(&n->scope, &n->replicas->senders.late, s->not_before_ms - now, 0,
                              schedule_sending, n);
        }
        return;
    }
    if (!list_empty(&s->queue) && (s->is_checking || list_empty(&s->checks))) {
        write_record_message(s, p, &body);
    }
    s->is_checking = s->batch.len == 0 && !list_empty(&s->checks);
    if (s->is_checking) {
        write_check_message(s, &body);
    }
    if (s->batch.len != 0) {
        s->asked_ms = now;
        s->call = peer_post(n, &n->scope, p->name, "/v1/peer/replicate", &body,
                            RUNS_REPLICATION_ANSWER_MS, on_records_response, s);
    }
}

static void run_all_senders(void *arg)
{
    struct node *n = arg;

    LIST_EACH (pos, &n->replicas->senders.list) {
        send_pending_records(LIST_ITEM(pos, struct sender, link));
    }
}

static void schedule_sending(void *arg)
{
    struct node *n = arg;

    scope_defer_post(&n->scope, &n->replicas->senders.now, run_all_senders, n);
}

void runs_senders_init(struct node *n)
{
    list_init(&n->replicas->senders.list);
}

void runs_resume_sending_to_node(struct node *n, uint32_t replica_node)
{
    struct sender *s = find_or_add_sender(n, replica_node);

    s->not_before_ms = s->backoff_ms = s->no_room.until_ms = 0;
    s->timeouts = 0;
    schedule_sending(n);
}

void runs_senders_tick(struct node *n)
{
    LIST_EACH (pos, &n->replicas->senders.list) {
        struct sender *s = LIST_ITEM(pos, struct sender, link);
        if (s->backoff_ms != 0 && loop_now_ms(n->loop) >= s->backoff_ms) {
            s->backoff_ms = 0;
            schedule_sending(n);
        }
        if (loop_now_ms(n->loop) >= s->no_room.until_ms) {
            resume_replicas_without_room(s);
        }
    }
    if (loop_now_ms(n->loop) < n->replicas->senders.sweep_ms) {
        return;
    }
    n->replicas->senders.sweep_ms = loop_now_ms(n->loop) + SWEEP_MS;
    LIST_EACH_SAFE (pos, &n->replicas->senders.list) {
        struct sender *s = LIST_ITEM(pos, struct sender, link);
        if (list_empty(&s->queue) && list_empty(&s->checks) && list_empty(&s->no_room.list) &&
            s->confirmed_len == 0 && s->call == NULL && !s->uploads[LANE_AWAITED].is_active &&
            !s->uploads[LANE_BULK].is_active && member_get_name(n, s->id) == NULL) {
            list_remove(&s->link);
            mem_free(s);
        }
    }
}

void runs_senders_free(struct node *n)
{
    while (!list_empty(&n->replicas->senders.list)) {
        struct sender *s = LIST_ITEM(n->replicas->senders.list.next, struct sender, link);
        list_remove(&s->link);
        mem_free(s);
    }
}
