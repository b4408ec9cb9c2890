/*
 * The launcher of each machine, as its agent sees it (agent/sandbox/uv_sandbox.h). Its sandboxes
 * outlive the agent process; what has ended stays as a directory until the agent removes it.
 */
#include "agent/sandbox/uv_sandbox.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "agent/sandbox/uv_sandbox_dns.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_body.h"
#include "tests/lib/virtual_cluster.h"
#include "tests/lib/virtual_split.h"

#pragma GCC diagnostic ignored "-Wunused-parameter" /* a fake need not know it all */

enum { MESSAGE_US = 40, SETUP_MAX_US = 20000, STOP_MAX_US = 500000, UNPACK_MAX_US = 2000000 };
enum { OUTPUT_SMALL = 500, OUTPUT_LARGE = 100000 }; /* the latter goes by a PUT of its own */
enum { PROGRAM_BYTES_MAX = 1 << 20 };

struct virtual_jobs virtual_jobs = { .run_min_us = 5000, .run_max_us = 400000, .slots = 4 };
void (*virtual_box_began)(const struct virtual_host *h, struct ulid run, uint32_t attempt);
void (*virtual_box_ended)(const struct virtual_execution *x);
int (*virtual_program)(const struct virtual_execution *x, struct str payload, struct buf *output);

struct sandbox_client { /* the agent's end of the socket */
    struct virtual_host *host;
    const struct sandbox_client_events *events;
    void *arg;
    struct virtual_event close;
    void (*on_closed)(void *arg);
    void *closed_arg;
    bool closing;
};

enum box_state { BOX_SETUP, BOX_RUNS, BOX_ENDED };

struct box {
    struct list link; /* host.boxes */
    struct virtual_event ev;
    struct virtual_host *host;
    struct ulid run;
    uint32_t attempt;
    enum box_state state;
    struct virtual_execution seen;
    struct sandbox_result result;
    struct buf payload, output; /* only with virtual_program */
    uint64_t grace_us;
    /* init's deadline. Its event belongs to no process, so it comes while the agent is dead or
     * stalled. */
    struct sandbox_lease lease;
    struct virtual_event expiry;
    bool is_renewed; /* the present agent process has given it the lease */
};

/* ---- messages to the agent, which come in their order ---- */

enum word { SAY_HELLO, SAY_STARTED, SAY_ENDED, SAY_FAILED, SAY_UNPACKED, SAY_REMOVED, SAY_ADOPTED };

struct message {
    struct virtual_event ev;
    struct sandbox_client *to;
    enum word word;
    struct ulid run;
    uint32_t attempt;
    bool adopted;
    int rc;
    struct digest layer;
    struct sandbox_result result;
};

static void tell_started(const struct sandbox_client *c, const struct message *m)
{
    struct sandbox_started s = { .run = m->run,
                                 .attempt = m->attempt,
                                 .kind = SANDBOX_CACHED,
                                 .started_wall_us = m->result.started_wall_us,
                                 .adopted = m->adopted,
                                 .door_fd = -1,
                                 .log_fd = -1,
                                 .dns_fd = -1,
                                 .dns_tcp_fd = -1 };

    telemetry_fds_init(&s.fds);
    c->events->started(c->arg, &s);
}

static void message_comes(struct virtual_event *ev)
{
    struct message m = *CONTAINER_OF(ev, struct message, ev);
    const struct sandbox_client *c = m.ev.host->client;
    const struct sandbox_hello hello = { .slots = virtual_jobs.slots,
                                         .cgroup_version = 2,
                                         .memory_bytes = UINT64_C(16) << 30,
                                         .memory_left_bytes = UINT64_C(16) << 30,
                                         .cpus_milli = 8000,
                                         .boot_hash = m.ev.host->power_cuts + 1 };
    const struct sandbox_ended ended = {
        .run = m.run, .attempt = m.attempt, .adopted = m.adopted, .result = m.result
    };

    mem_free(CONTAINER_OF(ev, struct message, ev));
    if (c == NULL || c != m.to || c->closing) {
        return;
    }
    switch (m.word) {
    case SAY_HELLO:
        c->events->hello(c->arg, &hello);
        return;
    case SAY_STARTED:
        tell_started(c, &m);
        return;
    case SAY_ENDED:
        c->events->ended(c->arg, &ended);
        return;
    case SAY_FAILED:
        c->events->failed(c->arg, m.run, m.attempt, m.rc, "no free slot");
        return;
    case SAY_UNPACKED:
        m.ev.host->unpack_us[1] = virtual_now_us();
        c->events->unpacked(c->arg, &m.layer, 0, "", 1, 1, -1);
        return;
    case SAY_REMOVED:
        c->events->run_removed(c->arg, m.run, m.attempt, m.rc, "");
        return;
    case SAY_ADOPTED:
        c->events->adopted(c->arg);
        return;
    }
}

static void say(struct virtual_host *h, const struct message *what)
{
    struct message *m = mem_dup(what, sizeof *what);

    INSIST(m != NULL);
    m->to = h->client;
    virtual_in(&m->ev, h,
               what->word == SAY_UNPACKED
                   ? h->unpack_delay_us + virtual_between(1000, UNPACK_MAX_US)
                   : MESSAGE_US,
               message_comes);
}

static void say_of(const struct box *b, enum word word, bool adopted)
{
    say(b->host, &(struct message){ .word = word,
                                    .run = b->run,
                                    .attempt = b->attempt,
                                    .adopted = adopted,
                                    .result = b->result });
}

/* ---- sandboxes ---- */

static struct box *box_find(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    LIST_EACH (pos, &h->boxes) {
        struct box *b = LIST_ITEM(pos, struct box, link);
        if (b->attempt == attempt && ulid_eq(b->run, run)) {
            return b;
        }
    }
    return NULL;
}

size_t virtual_boxes_len(const struct virtual_host *h, bool live)
{
    size_t n = 0;

    LIST_EACH (pos, &h->boxes) {
        n += !live || LIST_ITEM(pos, struct box, link)->state != BOX_ENDED ? 1 : 0;
    }
    return n;
}

bool virtual_boxes_have(const struct virtual_host *h, struct ulid run, bool live)
{
    LIST_EACH (pos, &h->boxes) {
        const struct box *b = LIST_ITEM(pos, struct box, link);
        if (ulid_eq(b->run, run) && (!live || b->state != BOX_ENDED)) {
            return true;
        }
    }
    return false;
}

static void box_file(const struct box *b, const char *file, const void *p, size_t n)
{
    char dir[SANDBOX_DIR_CAP];
    char path[64];

    sandbox_dir_name(b->run, b->attempt, dir);
    (void)snprintf(path, sizeof path, "runs/%s/%s", dir, file);
    AUTO_FD int fd = openat(b->host->dir, path, O_WRONLY | O_CREAT | O_TRUNC, 0444);
    INSIST(fd >= 0 && sys_write_full(fd, p, n) == 0);
}

static void box_writes(struct box *b, const char *text, size_t bytes)
{
    uint8_t record[SANDBOX_RECORD_SIZE];

    b->result.stdout_kept = b->result.stdout_bytes = bytes;
    sandbox_record_encode(&b->result, record);
    box_file(b, "stdout", text, bytes);
    box_file(b, "stderr", "", 0);
    box_file(b, "exit", record, sizeof record);
}

static void box_ends(struct box *b, enum sandbox_reason reason, int exit_code)
{
    static const char zeros[OUTPUT_LARGE];

    virtual_cancel(&b->ev);
    virtual_cancel(&b->expiry);
    b->result.reason = reason;
    b->result.exit_code = exit_code;
    b->result.ended_wall_us = sys_wall_us();
    b->result.ended_mono_us = sys_mono_us();
    if (reason == SANDBOX_EXIT && b->output.len != 0) {
        box_writes(b, buf_cstr(&b->output), b->output.len);
    } else if (b->state == BOX_RUNS && virtual_chance(virtual_jobs.write_permille)) {
        box_writes(b, zeros, virtual_chance(500) ? OUTPUT_LARGE : OUTPUT_SMALL);
    }
    if (b->state == BOX_RUNS && virtual_box_ended != NULL) {
        b->seen.ended_us = virtual_now_us();
        b->seen.completed = reason == SANDBOX_EXIT && !b->host->is_offline;
        virtual_box_ended(&b->seen);
    }
    b->state = BOX_ENDED;
}

static void box_stopped(struct virtual_event *ev)
{
    struct box *b = CONTAINER_OF(ev, struct box, ev);

    (void)virtual_be(b->host);
    if (b->state == BOX_RUNS) {
        virtual_split_note_stop(&b->seen);
    }
    box_ends(b, SANDBOX_STOPPED, 143);
    say_of(b, SAY_ENDED, false);
}

static void box_done(struct virtual_event *ev)
{
    struct box *b = CONTAINER_OF(ev, struct box, ev);

    (void)virtual_be(b->host);
    const bool fails = virtual_chance(virtual_jobs.fail_permille) || b->host->is_offline;
    box_ends(b, SANDBOX_EXIT, fails ? 1 : b->result.exit_code);
    say_of(b, SAY_ENDED, false);
}

/* ---- leases ---- */

static void end_box_for_lease(struct virtual_event *ev)
{
    struct box *b = CONTAINER_OF(ev, struct box, ev);

    (void)virtual_be(b->host);
    b->result.signal = SIGTERM;
    (void)snprintf(b->result.text, sizeof b->result.text, "%s", SANDBOX_LEASE_EXPIRED);
    box_ends(b, SANDBOX_LOST, 143);
    say_of(b, SAY_ENDED, false);
}

static bool is_box_stopping(const struct box *b)
{
    return b->ev.fn == box_stopped || b->ev.fn == end_box_for_lease;
}

static uint64_t get_us_until(uint32_t boot_s)
{
    const uint64_t at_us = (uint64_t)boot_s * 1000000;

    return at_us > virtual_now_us() ? at_us - virtual_now_us() : 0;
}

/* The program ignores the stop signal, which is the worst case for its job's limits. So it runs
 * until its grace or its lease is over. */
static void on_lease_expired(struct virtual_event *ev)
{
    struct box *b = CONTAINER_OF(ev, struct box, expiry);
    const uint64_t left_us = get_us_until(b->lease.kill_s);

    if (!is_box_stopping(b)) {
        virtual_in(&b->ev, NULL, left_us < b->grace_us ? left_us : b->grace_us, end_box_for_lease);
    }
}

static void watch_lease(struct box *b)
{
    virtual_cancel(&b->expiry);
    if (b->state == BOX_RUNS && b->lease.stop_s != 0) {
        virtual_in(&b->expiry, NULL, get_us_until(b->lease.stop_s), on_lease_expired);
    }
}

static void set_lease(struct box *b, struct sandbox_lease lease)
{
    b->lease = lease;
    b->is_renewed = lease.stop_s != 0;
    watch_lease(b);
}

int sandbox_client_set_lease(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                             struct sandbox_lease lease)
{
    struct box *b = box_find(c->host, run, attempt);

    if (b != NULL) {
        set_lease(b, lease);
    }
    return 0;
}

int sandbox_client_renew_leases(struct sandbox_client *c, struct sandbox_lease lease)
{
    LIST_EACH (pos, &c->host->boxes) {
        struct box *b = LIST_ITEM(pos, struct box, link);
        if (b->is_renewed) {
            set_lease(b, lease);
        }
    }
    return 0;
}

/* ---- the start of a sandbox, and what the world does to it ---- */

static void box_starts(struct virtual_event *ev)
{
    struct box *b = CONTAINER_OF(ev, struct box, ev);
    uint64_t us = virtual_between(virtual_jobs.run_min_us, virtual_jobs.run_max_us);

    (void)virtual_be(b->host);
    b->state = BOX_RUNS;
    b->seen.began_us = virtual_now_us();
    b->seen.prepared_us = b->seen.prepared_us != 0 ? b->seen.prepared_us : b->seen.began_us;
    b->result.started_wall_us = sys_wall_us();
    b->result.started_mono_us = sys_mono_us();
    if (virtual_box_began != NULL) {
        virtual_box_began(b->host, b->run, b->attempt);
    }
    if (virtual_program != NULL) {
        b->result.exit_code = virtual_program(&b->seen, buf_str(&b->payload), &b->output);
    }
    say_of(b, SAY_STARTED, false);
    watch_lease(b);
    virtual_in(&b->ev, NULL, virtual_chance(virtual_jobs.long_permille) ? 30 * us : us, box_done);
}

void virtual_boxes_prolong(struct virtual_host *h, uint64_t us)
{
    LIST_EACH (pos, &h->boxes) {
        struct box *b = LIST_ITEM(pos, struct box, link);
        if (b->state == BOX_RUNS && b->ev.fn == box_done) {
            virtual_in(&b->ev, NULL, us, box_done);
        }
    }
}

void virtual_boxes_kill(struct virtual_host *h)
{
    LIST_EACH (pos, &h->boxes) {
        struct box *b = LIST_ITEM(pos, struct box, link);
        if (b->state != BOX_ENDED) {
            box_ends(b, SANDBOX_LOST, -1);
        }
    }
}

static void box_free(struct box *b)
{
    list_remove(&b->link);
    buf_release(&b->payload);
    buf_release(&b->output);
    mem_free(b);
}

void virtual_boxes_forget(struct virtual_host *h)
{
    while (!list_empty(&h->boxes)) {
        struct box *b = LIST_ITEM(h->boxes.next, struct box, link);
        virtual_cancel(&b->ev);
        virtual_cancel(&b->expiry);
        box_free(b);
    }
}

/* ---- what the agent asks for ---- */

int sandbox_client_start(struct loop *l, int fd, const struct sandbox_client_events *events,
                         void *arg, struct sandbox_client **ret, struct err *e)
{
    struct virtual_host *h = virtual_host_of(l);

    *ret = h->client = mem_zalloc(sizeof **ret);
    INSIST(h->client != NULL);
    *h->client = (struct sandbox_client){ .host = h, .events = events, .arg = arg };
    LIST_EACH (pos, &h->boxes) {
        LIST_ITEM(pos, struct box, link)->is_renewed = false;
    }
    say(h, &(struct message){ .word = SAY_HELLO });
    return 0;
}

static void client_closed(struct virtual_event *ev)
{
    struct sandbox_client *c = CONTAINER_OF(ev, struct sandbox_client, close);
    void (*fn)(void *arg) = c->on_closed;
    void *arg = c->closed_arg;

    c->host->client = NULL;
    mem_free(c);
    fn(arg);
}

void sandbox_client_close(struct sandbox_client *c, void (*on_closed)(void *arg), void *arg)
{
    c->closing = true;
    c->on_closed = on_closed;
    c->closed_arg = arg;
    virtual_in(&c->close, c->host, 2 * MESSAGE_US, client_closed); /* behind what was said */
}

static void check_payload(const struct virtual_host *h, struct ulid run, const struct body *given)
{
    char path[64] = "spool/";
    struct stat st = { .st_size = 0 };

    ulid_format(run, path + strlen(path));
    (void)fstatat(h->dir, path, &st, 0);
    st.st_size = given != NULL ? (off_t)body_size(given) : st.st_size;
    virtual_check(st.st_size == VIRTUAL_PAYLOAD_SMALL || st.st_size == VIRTUAL_PAYLOAD_LARGE,
                  "a run begins on %s, and %s has %llu bytes", h->name, path,
                  (unsigned long long)st.st_size);
}

static void read_payload(struct box *b, const struct body *given)
{
    AUTO_BODY struct body file = { .form = BODY_NONE };
    char path[64] = "spool/";

    ulid_format(b->run, path + strlen(path));
    (void)body_of_file(b->host->dir, path, &file);
    virtual_check(body_read(given != NULL ? given : &file, PROGRAM_BYTES_MAX, &b->payload) == 0,
                  "a run begins on %s without %s", b->host->name, path);
}

static int64_t find_planned_us(const struct sandbox_spec *spec)
{
    static const char name[] = "AGENT_SCHEDULED_AT=";
    int64_t us = 0;

    for (size_t i = 0; i < spec->env_len; i++) {
        if (str_starts(str_of(spec->env[i]), name)) {
            INSIST(time_parse(str_of(spec->env[i] + strlen(name)), &us) == 0);
        }
    }
    return us;
}

int sandbox_client_run(struct sandbox_client *c, const struct sandbox_spec *spec,
                       struct str secrets, const struct body *payload, struct sandbox_lease lease,
                       struct err *e)
{
    struct virtual_host *h = c->host;
    char dir[SANDBOX_DIR_CAP];
    char path[64];
    int rc = sandbox_spec_check(spec, e);

    if (rc != 0 || box_find(h, spec->run, spec->attempt) != NULL) {
        return rc != 0 ? rc : err_say(e, -EEXIST, "the attempt has a directory already");
    }
    if (virtual_boxes_len(h, true) >= virtual_jobs.slots) {
        say(h, &(struct message){
                   .word = SAY_FAILED, .run = spec->run, .attempt = spec->attempt, .rc = -EAGAIN });
        return 0;
    }
    struct box *b = mem_zalloc(sizeof *b);
    INSIST(b != NULL);
    b->host = h;
    b->run = spec->run;
    b->attempt = spec->attempt;
    b->grace_us = spec->limits.grace_ms * 1000;
    set_lease(b, lease);
    buf_init(&b->payload, PROGRAM_BYTES_MAX);
    buf_init(&b->output, 2 * PROGRAM_BYTES_MAX);
    if (spec->payload && virtual_program != NULL) {
        read_payload(b, payload);
    } else if (spec->payload) {
        check_payload(h, spec->run, payload);
    }
    b->seen = (struct virtual_execution){ .host = h, .run = b->run, .attempt = b->attempt };
    (void)snprintf(b->seen.argument, sizeof b->seen.argument, "%s", spec->argv[spec->argv_len - 1]);
    b->seen.prepared_us = virtual_now_us() - h->unpack_us[1] < MESSAGE_US ? h->unpack_us[0] : 0;
    b->seen.planned_us = find_planned_us(spec);
    list_push_back(&h->boxes, &b->link);
    sandbox_dir_name(b->run, b->attempt, dir);
    (void)snprintf(path, sizeof path, "runs/%s", dir);
    INSIST(mkdirat(h->dir, path, 0700) == 0);
    virtual_in(&b->ev, NULL, virtual_between(1000, SETUP_MAX_US), box_starts);
    return 0;
}

int sandbox_client_stop(struct sandbox_client *c, struct ulid run, uint32_t attempt)
{
    struct box *b = box_find(c->host, run, attempt);

    if (b != NULL && b->state != BOX_ENDED && !is_box_stopping(b)) {
        virtual_in(&b->ev, NULL, virtual_between(1000, STOP_MAX_US), box_stopped);
    }
    return 0;
}

int sandbox_client_unpack(struct sandbox_client *c, const struct digest *diff_id, int blob_fd,
                          bool is_verified)
{
    c->host->unpack_us[0] = virtual_now_us();
    say(c->host, &(struct message){ .word = SAY_UNPACKED, .layer = *diff_id });
    return 0;
}

int sandbox_client_remove_run(struct sandbox_client *c, struct ulid run, uint32_t attempt)
{
    struct virtual_host *h = c->host;
    struct box *b = box_find(h, run, attempt);
    char name[SANDBOX_DIR_CAP];
    int rc = b == NULL ? -ENOENT : b->state != BOX_ENDED ? -EBUSY : 0;

    if (h->defers_removals) {
        return -ENOBUFS;
    }
    if (rc == 0) {
        AUTO_FD int runs = sys_open_dir(h->dir, "runs", false);
        sandbox_dir_name(run, attempt, name);
        INSIST(sys_remove_tree(runs, name, NULL) == 0);
        box_free(b);
    }
    say(h, &(struct message){ .word = SAY_REMOVED, .run = run, .attempt = attempt, .rc = rc });
    return 0;
}

int sandbox_client_adopt(struct sandbox_client *c, struct str names)
{
    LIST_EACH (pos, &c->host->boxes) {
        const struct box *b = LIST_ITEM(pos, struct box, link);
        char name[SANDBOX_DIR_CAP] = "";
        sandbox_dir_name(b->run, b->attempt, name);
        bool named = names.n != 0 && memmem(names.p, names.n, name, sizeof name) != NULL;
        if (b->state == BOX_RUNS || (b->state != BOX_SETUP && named)) {
            say_of(b, b->state == BOX_RUNS ? SAY_STARTED : SAY_ENDED, true);
        }
    }
    say(c->host, &(struct message){ .word = SAY_ADOPTED });
    return 0;
}

int sandbox_client_keep_layers(struct sandbox_client *c, const struct digest *diff_ids, size_t n)
{
    return 0;
}

int sandbox_client_forget_caches(struct sandbox_client *c, struct str which)
{
    return 0;
}

/* Virtual runs use no memory, so none grows or is killed for it. */
int sandbox_client_memory(struct sandbox_client *c, uint64_t room_bytes, uint64_t idle_bytes,
                          bool yields, uint64_t first_bytes)
{
    return 0;
}

int sandbox_client_kill_for_memory(struct sandbox_client *c, struct ulid run, uint32_t attempt)
{
    return 0;
}

int sandbox_client_set_weight(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                              uint64_t weight)
{
    return 0;
}

/* Virtual sandboxes have no file systems. */
int sandbox_client_ask_fullness(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                                bool on_disk, uint64_t since_mono_us)
{
    return -ENOTSUP;
}

int sandbox_client_ready(struct sandbox_client *c, const char *status)
{
    return 0;
}

int sandbox_client_ping(struct sandbox_client *c)
{
    return 0;
}

/* ---- no run is on network nat ---- */

struct sandbox_dns *sandbox_dns_start(struct loop *l, struct sandbox_client *client,
                                      const char *resolvers)
{
    return (void *)client;
}

void sandbox_dns_close(struct sandbox_dns *d, void (*on_closed)(void *arg), void *arg)
{
    on_closed(arg);
}

int sandbox_dns_serve(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int fd,
                      const struct egress_rule *rules, size_t n)
{
    return 0;
}

void sandbox_dns_serve_tcp(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int fd)
{
}

struct sandbox_refused sandbox_dns_refused(struct sandbox_dns *d, struct ulid run, uint32_t attempt)
{
    return (struct sandbox_refused){ .count = 0 };
}

void sandbox_dns_end(struct sandbox_dns *d, struct ulid run, uint32_t attempt)
{
}

void sandbox_dns_egress_set(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int rc)
{
}
