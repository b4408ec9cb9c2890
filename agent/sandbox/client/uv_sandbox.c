/* The agent's side of the launcher's socket. While the socket is full, messages wait in a queue. */
#include "agent/sandbox/uv_sandbox.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "agent/sandbox/sandbox_msg.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_body.h"

enum { WAITING_MAX = 4096, MESSAGES_PER_TURN = 64, CLIENT_MAGIC = 0x53434c49 };
enum { FDS = SANDBOX_MSG_REQUEST_FDS };

struct waiting {
    struct list link;
    int fd[FDS]; /* -1: none */
    uint8_t bytes[SANDBOX_MSG_SIZE];
};

struct sandbox_client {
    unsigned magic;
    struct loop_owner owner;
    uv_poll_t poll;
    struct loop_defer hang_up; /* defers lost(), so that it never fires inside a call */
    int fd;
    bool gone; /* disconnected: nothing more is sent or reported */
    bool is_rootless;
    const char *why;
    struct list waiting;
    size_t waiting_len;
    const struct sandbox_client_events *events;
    void *arg;
    void (*on_closed)(void *arg);
    void *closed_arg;
};

/* ---- sending ---- */

static void client_on_poll(uv_poll_t *poll, int status, int events);

static void waiting_free(struct sandbox_client *c, struct waiting *w)
{
    list_remove(&w->link);
    for (size_t i = 0; i < FDS; i++) {
        fd_close(w->fd[i]);
    }
    mem_free(w);
    c->waiting_len--;
}

static void client_hang_up(struct sandbox_client *c, const char *why)
{
    if (c->gone) {
        return;
    }
    c->gone = true;
    c->why = why;
    (void)uv_poll_stop(&c->poll);
    loop_defer_post(c->owner.loop, &c->hang_up);
}

static void client_hung_up(struct loop_defer *d)
{
    struct sandbox_client *c = CONTAINER_OF(d, struct sandbox_client, hang_up);
    c->events->lost(c->arg, c->why);
}

static int client_queue(struct sandbox_client *c, const uint8_t *bytes, const int fd[FDS])
{
    if (c->waiting_len >= WAITING_MAX) {
        return -ENOBUFS;
    }
    struct waiting *w = mem_zalloc(sizeof(*w));
    for (size_t i = 0; i < FDS; i++) {
        w->fd[i] = fd[i] < 0 ? -1 : fd_dup(fd[i], 3);
        if (fd[i] >= 0 && w->fd[i] < 0) {
            int rc = w->fd[i];
            while (i > 0) {
                fd_close(w->fd[--i]);
            }
            mem_free(w);
            return rc;
        }
    }
    memcpy(w->bytes, bytes, SANDBOX_MSG_SIZE);
    list_push_back(&c->waiting, &w->link);
    c->waiting_len++;
    return uv_poll_start(&c->poll, UV_READABLE | UV_WRITABLE | UV_DISCONNECT, client_on_poll);
}

/* Counts the descriptors in fd, whose unused entries are -1 and come last. */
static size_t fds_of(const int fd[FDS])
{
    size_t n = 0;
    while (n < FDS && fd[n] >= 0) {
        n++;
    }
    return n;
}

/* Sends or queues a message. Returns 0 even if the launcher is gone: the `lost` event follows, and
 * the next agent process repeats the request. */
static int client_send_fds(struct sandbox_client *c, const struct sandbox_msg *m, const int fd[FDS])
{
    uint8_t bytes[SANDBOX_MSG_SIZE];
    REQUIRE(c->magic == CLIENT_MAGIC);
    if (c->gone) {
        return 0;
    }
    sandbox_msg_encode(m, bytes);
    if (!list_empty(&c->waiting)) {
        return client_queue(c, bytes, fd);
    }
    int rc = sys_send_fds(c->fd, bytes, sizeof(bytes), fd, fds_of(fd));
    if (rc == -EAGAIN) {
        return client_queue(c, bytes, fd);
    }
    if (rc < 0) {
        client_hang_up(c, "the launcher's socket fails");
    }
    return 0;
}

static int client_send(struct sandbox_client *c, const struct sandbox_msg *m, int fd)
{
    const int fds[FDS] = { fd, -1, -1 };
    return client_send_fds(c, m, fds);
}

static void client_flush(struct sandbox_client *c)
{
    while (!list_empty(&c->waiting)) {
        struct waiting *w = LIST_ITEM(c->waiting.next, struct waiting, link);
        int rc = sys_send_fds(c->fd, w->bytes, sizeof(w->bytes), w->fd, fds_of(w->fd));
        if (rc == -EAGAIN) {
            return;
        }
        waiting_free(c, w);
        if (rc < 0) {
            client_hang_up(c, "the launcher's socket fails");
            return;
        }
    }
    (void)uv_poll_start(&c->poll, UV_READABLE | UV_DISCONNECT, client_on_poll);
}

/* ---- receiving ---- */

static void report_hello(struct sandbox_client *c, const struct sandbox_msg *m)
{
    uint64_t flags = m->number[SANDBOX_H_FLAGS];
    const struct sandbox_hello h = {
        .slots = (uint32_t)m->number[SANDBOX_H_SLOTS],
        .worker_slots = (uint32_t)m->number[SANDBOX_H_WORKER_SLOTS],
        .extra_slots = (uint32_t)m->number[SANDBOX_H_EXTRA_SLOTS],
        .cgroup_version = (uint32_t)m->number[SANDBOX_H_CGROUP_VERSION],
        .cgroup_memory = (flags & SANDBOX_HELLO_MEMORY) != 0,
        .cgroup_cpu = (flags & SANDBOX_HELLO_CPU) != 0,
        .cgroup_pids = (flags & SANDBOX_HELLO_PIDS) != 0,
        .cgroup_io = (flags & SANDBOX_HELLO_IO) != 0,
        .shared_ids = (flags & SANDBOX_HELLO_SHARED_IDS) != 0,
        .memory_bytes = m->number[SANDBOX_H_MEMORY],
        .memory_left_bytes = m->number[SANDBOX_H_MEMORY_LEFT],
        .cpus_milli = (uint32_t)m->number[SANDBOX_H_CPUS_MILLI],
        .uid_base = m->number[SANDBOX_H_UID_BASE],
        .boot_hash = (uint32_t)m->number[SANDBOX_H_BOOT_HASH],
    };
    c->is_rootless = (flags & SANDBOX_HELLO_ROOTLESS) != 0;
    c->events->hello(c->arg, &h);
}

/* Reports the `started` event. Ownership of the message's descriptors passes to the callback. */
static void tell_started(struct sandbox_client *c, const struct sandbox_msg *m, int *fds, size_t n)
{
    struct sandbox_started s = {
        .run = m->run,
        .attempt = m->attempt,
        .slot = (uint32_t)m->number[SANDBOX_N_SLOT],
        .pid = (int64_t)m->number[SANDBOX_N_PID],
        .kind = m->number[SANDBOX_N_KIND] <= SANDBOX_WARM
                    ? (enum sandbox_start_kind)m->number[SANDBOX_N_KIND]
                    : SANDBOX_COLD,
        .setup_us = m->number[SANDBOX_N_SETUP_US],
        .started_wall_us = (int64_t)m->number[SANDBOX_N_WALL_US],
        .adopted = m->number[SANDBOX_N_ADOPTED] == 1,
        .peak_was_reset = m->number[SANDBOX_N_PEAK_RESET] == 1,
        .rdt_free = (uint32_t)m->number[SANDBOX_N_RDT],
        .cache = m->number[SANDBOX_N_CACHE] < SANDBOX_CACHE_CLASSES
                     ? (enum sandbox_cache_class)m->number[SANDBOX_N_CACHE]
                     : SANDBOX_CACHE_DEFAULT,
        .base = m->base,
    };
    const bool door = m->number[SANDBOX_N_DOOR] == 1 && n >= 2;
    s.log_fd = door ? fd_take(&fds[--n]) : -1;
    s.door_fd = door ? fd_take(&fds[--n]) : -1;
    while (s.ports_len < m->number[SANDBOX_N_PORTS] && s.ports_len < SANDBOX_PORTS_MAX && n > 0) {
        s.port_fds[s.ports_len++] = fd_take(&fds[--n]);
    }
    size_t next = 0;
    for (size_t i = 0; i < TELEMETRY_FILE_COUNT; i++) {
        bool there = (m->number[SANDBOX_N_FILES] & (UINT64_C(1) << i)) != 0 && next < n;
        s.fds.fd[i] = there ? fd_take(&fds[next]) : -1;
        next += there ? 1 : 0;
    }
    s.dns_fd = m->number[SANDBOX_N_DNS] >= 1 && next < n ? fd_take(&fds[next]) : -1;
    s.dns_tcp_fd = m->number[SANDBOX_N_DNS] == 2 && next + 1 < n ? fd_take(&fds[next + 1]) : -1;
    c->events->started(c->arg, &s);
}

static void report_ended(struct sandbox_client *c, const struct sandbox_msg *m)
{
    struct sandbox_ended s = {
        .run = m->run,
        .attempt = m->attempt,
        .adopted = m->value == 1,
        .rdt_free = (uint32_t)m->number[SANDBOX_N_RDT],
        .usage = { .base = m->base,
                   .end = m->end,
                   .peak_was_reset = m->number[SANDBOX_N_PEAK_RESET] == 1 },
    };
    if (sandbox_record_decode(m->record, SANDBOX_RECORD_SIZE, &s.result) < 0) {
        client_hang_up(c, "the launcher sent a broken record");
        return;
    }
    s.usage.refused.count = (uint32_t)m->number[SANDBOX_N_REFUSED];
    s.usage.refused.why = (enum sandbox_refusal)(m->number[SANDBOX_N_REFUSED_WHY] & 3);
    (void)str_copy(s.usage.refused.first, sizeof(s.usage.refused.first), str_of(m->text));
    c->events->ended(c->arg, &s);
}

static void report_inventory(struct sandbox_client *c, int fd)
{
    struct json_doc *doc = NULL;
    struct err e = { 0 };
    if (c->events->inventory == NULL) {
        return;
    }
    if (sandbox_inventory_read(fd, &doc, &e) < 0) {
        log_warn("ignoring the node's unreadable inventory of volumes and devices: %s", e.text);
        return;
    }
    c->events->inventory(c->arg, doc);
}

static void report_fullness(struct sandbox_client *c, const struct sandbox_msg *m)
{
    struct sandbox_fullness f = {
        .hits = (uint8_t)m->number[SANDBOX_FILLS],
        .fullest_cache = { (uint8_t)m->number[SANDBOX_FILLS + 1],
                           (uint8_t)m->number[SANDBOX_FILLS + 2] },
        .disk_bytes = m->number[SANDBOX_FILLS + 3],
        .disk_files = m->number[SANDBOX_FILLS + 4],
        .disk_safe_us = m->number[SANDBOX_FILLS + 5],
    };
    for (size_t i = 0; i < SANDBOX_FILLS; i++) {
        f.percent[i] = (uint8_t)m->number[i];
    }
    c->events->fullness(c->arg, m->run, &f);
}

static void client_notify(struct sandbox_client *c, const struct sandbox_msg *m, int *fds, size_t n)
{
    const struct sandbox_client_events *ev = c->events;
    switch ((enum sandbox_msg_type)m->type) {
    case SANDBOX_MSG_HELLO:
        report_hello(c, m);
        break;
    case SANDBOX_MSG_STARTED:
        tell_started(c, m, fds, n);
        break;
    case SANDBOX_MSG_ENDED:
        report_ended(c, m);
        break;
    case SANDBOX_MSG_FAILED:
        ev->failed(c->arg, m->run, m->attempt, m->rc, m->text);
        break;
    case SANDBOX_MSG_UNPACKED:
        ev->unpacked(c->arg, &m->digest, m->rc, m->text, m->number[0], m->number[1],
                     n == 1 ? fd_take(&fds[0]) : -1);
        break;
    case SANDBOX_MSG_RUN_REMOVED:
        ev->run_removed(c->arg, m->run, m->attempt, m->rc, m->text);
        break;
    case SANDBOX_MSG_LAYER_REMOVED:
        ev->layer_removed(c->arg, &m->digest, m->rc, m->text);
        break;
    case SANDBOX_MSG_ADOPTED:
        ev->adopted(c->arg);
        break;
    case SANDBOX_MSG_EGRESS_SET:
        ev->egress_set(c->arg, m->run, m->attempt, m->rc, m->text);
        break;
    case SANDBOX_MSG_INVENTORY:
        report_inventory(c, n == 1 ? fds[0] : -1);
        break;
    case SANDBOX_MSG_FULLNESS:
        report_fullness(c, m);
        break;
    case SANDBOX_MSG_MEMORY_LEFT:
        ev->memory_left(c->arg, m->number[0]);
        break;
    case SANDBOX_MSG_ASK_FULLNESS:
    case SANDBOX_MSG_MEMORY:
    case SANDBOX_MSG_KILL_FOR_MEMORY:
    case SANDBOX_MSG_WEIGHT:
    case SANDBOX_MSG_SET_LEASE:
    case SANDBOX_MSG_RENEW_LEASES:
    case SANDBOX_MSG_FORGET_CACHES:
    case SANDBOX_MSG_EGRESS:
    case SANDBOX_MSG_READY:
    case SANDBOX_MSG_PING:
    case SANDBOX_MSG_RUN:
    case SANDBOX_MSG_STOP:
    case SANDBOX_MSG_UNPACK:
    case SANDBOX_MSG_REMOVE_RUN:
    case SANDBOX_MSG_ADOPT:
    case SANDBOX_MSG_KEEP_LAYERS:
    default:
        break; /* sandbox_msg_decode() has already rejected these types */
    }
}

/* Receives and handles one message. Returns false if none is waiting or the connection has
 * ended. */
static bool client_receive(struct sandbox_client *c)
{
    uint8_t bytes[SANDBOX_MSG_SIZE + 1];
    int fds[SYS_FDS_MAX];
    size_t n = 0;
    struct sandbox_msg m;
    ssize_t len = sys_recv_fds(c->fd, bytes, sizeof(bytes), fds, SYS_FDS_MAX, &n);
    if (len == -EAGAIN) {
        return false;
    }
    if (len <= 0) {
        client_hang_up(c, "the launcher is gone");
        return false;
    }
    if (sandbox_msg_decode(bytes, (size_t)len, n, SANDBOX_FROM_LAUNCHER, &m) < 0) {
        client_hang_up(c, "the launcher sent a malformed message");
    } else {
        client_notify(c, &m, fds, n);
    }
    for (size_t i = 0; i < n; i++) {
        fd_close(fds[i]);
    }
    return true;
}

static void client_on_poll(uv_poll_t *poll, int status, int events)
{
    struct sandbox_client *c = CONTAINER_OF(poll, struct sandbox_client, poll);
    if (status < 0) {
        client_hang_up(c, "the launcher's socket fails");
        return;
    }
    if ((events & UV_WRITABLE) != 0) {
        client_flush(c);
    }
    for (int i = 0; i < MESSAGES_PER_TURN && !c->gone && !c->owner.closing; i++) {
        if (!client_receive(c)) {
            break;
        }
    }
}

/* ---- starting and closing ---- */

static void client_closed(struct loop_owner *o)
{
    struct sandbox_client *c = CONTAINER_OF(o, struct sandbox_client, owner);
    void (*on_closed)(void *) = c->on_closed;
    void *arg = c->closed_arg;
    while (!list_empty(&c->waiting)) {
        waiting_free(c, LIST_ITEM(c->waiting.next, struct waiting, link));
    }
    fd_close(c->fd);
    c->magic = 0;
    mem_free(c);
    if (on_closed != NULL) {
        on_closed(arg);
    }
}

int sandbox_client_start(struct loop *l, int fd, const struct sandbox_client_events *events,
                         void *arg, struct sandbox_client **ret, struct err *e)
{
    struct sandbox_client *c = mem_zalloc(sizeof(*c));
    int rc = fd_set_nonblock(fd, 1);
    if (rc == 0) {
        (void)fd_set_cloexec(fd, 1);
        rc = uv_poll_init(l->uv, &c->poll, fd);
    }
    if (rc < 0) {
        fd_close(fd);
        mem_free(c);
        return err_set(e, rc, "cannot connect to the launcher, the process that starts runs");
    }
    c->fd = fd;
    c->events = events;
    c->arg = arg;
    list_init(&c->waiting);
    loop_owner_init(&c->owner, l, client_closed);
    loop_hold(&c->owner);
    loop_defer_init(&c->hang_up, client_hung_up);
    (void)uv_poll_start(&c->poll, UV_READABLE | UV_DISCONNECT, client_on_poll);
    c->magic = CLIENT_MAGIC;
    *ret = c;
    return 0;
}

void sandbox_client_close(struct sandbox_client *c, void (*on_closed)(void *arg), void *arg)
{
    REQUIRE(c->magic == CLIENT_MAGIC);
    c->gone = true;
    c->on_closed = on_closed;
    c->closed_arg = arg;
    loop_defer_cancel(&c->hang_up);
    loop_owner_close(&c->owner);
    loop_handle_close(&c->owner, (uv_handle_t *)&c->poll);
}

/* ---- requests ---- */

/* Writes the spec to a sealed memory file, so that it cannot change after the launcher checks
 * it. */
static int seal_spec(const struct sandbox_spec *spec, int *ret, struct err *e)
{
    struct buf AUTO_BUF blob = BUF_INIT(SANDBOX_SPEC_MAX);
    int rc = sandbox_spec_encode(spec, &blob, e);
    if (rc < 0) {
        return rc;
    }
    AUTO_FD int fd = memfd_create("spec", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0) {
        return err_set(e, -errno, "cannot pass a run to its sandbox: cannot create a memory file");
    }
    rc = sys_write_full(fd, blob.data, blob.len);
    if (rc < 0 ||
        fcntl(fd, F_ADD_SEALS, F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE) < 0) {
        return err_set(e, rc < 0 ? rc : -errno, "cannot pass the run's settings to its sandbox");
    }
    *ret = fd_take(&fd);
    return 0;
}

/* Writes the secrets to a memory file. Only its size is sealed, because the launcher overwrites the
 * contents after copying them. */
static int seal_secrets(struct str secrets, int *ret, struct err *e)
{
    AUTO_FD int fd = memfd_create("secrets", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0) {
        return err_set(e, -errno, "cannot pass a run to its sandbox: cannot create a memory file");
    }
    int rc = sys_write_full(fd, secrets.p, secrets.n);
    if (rc < 0 || fcntl(fd, F_ADD_SEALS, F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW) < 0) {
        return err_set(e, rc < 0 ? rc : -errno, "cannot pass the run's secrets to its sandbox");
    }
    *ret = fd_take(&fd);
    return 0;
}

/* A rootless launcher cannot make the network nat. Such a run gets the host's network, unless it
 * needs a filter or a loopback of its own. */
static int replace_nat(struct sandbox_spec *spec, struct err *e)
{
    if (spec->limits.network != SANDBOX_NETWORK_NAT) {
        return 0;
    }
    if (spec->egress.limited || spec->ports_len != 0 || sandbox_door_is_workers(spec->door)) {
        return err_say(e, -EINVAL,
                       "under 'agent dev', a job with the network \"nat\" cannot have egress, "
                       "worker, submits or services: use 'sudo agent serve'");
    }
    spec->limits.network = SANDBOX_NETWORK_HOST;
    return 0;
}

int sandbox_client_run(struct sandbox_client *c, const struct sandbox_spec *spec,
                       struct str secrets, const struct body *payload, struct sandbox_lease lease,
                       struct err *e)
{
    AUTO_FD int fd = -1;
    AUTO_FD int secrets_fd = -1;
    const struct sandbox_msg m = { .type = SANDBOX_MSG_RUN,
                                   .run = spec->run,
                                   .attempt = spec->attempt,
                                   .value = payload != NULL ? 1 : 0,
                                   .number = { lease.stop_s, lease.kill_s } };
    struct sandbox_spec sent = *spec;
    int rc = c->is_rootless ? replace_nat(&sent, e) : 0;
    rc = rc == 0 ? seal_spec(&sent, &fd, e) : rc;
    if (rc < 0) {
        return rc;
    }
    if (secrets.n != 0 && (rc = seal_secrets(secrets, &secrets_fd, e)) < 0) {
        return rc;
    }
    AUTO_FD int payload_fd = payload != NULL ? body_open(payload) : -1;
    if (payload != NULL && payload_fd < 0) {
        return err_set(e, payload_fd, "cannot pass the run's payload to its sandbox");
    }
    const int fds[FDS] = { fd, payload != NULL ? payload_fd : secrets_fd,
                           payload != NULL ? secrets_fd : -1 };
    rc = client_send_fds(c, &m, fds);
    return rc < 0 ? err_set(e, rc,
                            "cannot send a request to the launcher, the process that starts runs")
                  : 0;
}

static int client_ask_run(struct sandbox_client *c, enum sandbox_msg_type type, struct ulid run,
                          uint32_t attempt)
{
    const struct sandbox_msg m = { .type = type, .run = run, .attempt = attempt };
    return client_send(c, &m, -1);
}

int sandbox_client_stop(struct sandbox_client *c, struct ulid run, uint32_t attempt)
{
    return client_ask_run(c, SANDBOX_MSG_STOP, run, attempt);
}

int sandbox_client_set_lease(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                             struct sandbox_lease lease)
{
    const struct sandbox_msg m = { .type = SANDBOX_MSG_SET_LEASE,
                                   .run = run,
                                   .attempt = attempt,
                                   .number = { lease.stop_s, lease.kill_s } };
    return client_send(c, &m, -1);
}

int sandbox_client_renew_leases(struct sandbox_client *c, struct sandbox_lease lease)
{
    const struct sandbox_msg m = { .type = SANDBOX_MSG_RENEW_LEASES,
                                   .number = { lease.stop_s, lease.kill_s } };
    return client_send(c, &m, -1);
}

int sandbox_client_memory(struct sandbox_client *c, uint64_t room_bytes, uint64_t idle_bytes,
                          bool yields, uint64_t first_bytes)
{
    const struct sandbox_msg m = {
        .type = SANDBOX_MSG_MEMORY,
        .number = { [SANDBOX_M_ROOM] = room_bytes,
                    [SANDBOX_M_IDLE] = idle_bytes,
                    [SANDBOX_M_YIELDS] = yields,
                    [SANDBOX_M_FIRST] = first_bytes },
    };
    return client_send(c, &m, -1);
}

int sandbox_client_kill_for_memory(struct sandbox_client *c, struct ulid run, uint32_t attempt)
{
    return client_ask_run(c, SANDBOX_MSG_KILL_FOR_MEMORY, run, attempt);
}

int sandbox_client_set_weight(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                              uint64_t weight)
{
    const struct sandbox_msg m = {
        .type = SANDBOX_MSG_WEIGHT, .run = run, .attempt = attempt, .number = { weight }
    };
    return client_send(c, &m, -1);
}

int sandbox_client_ask_fullness(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                                bool on_disk, uint64_t since_mono_us)
{
    const struct sandbox_msg m = { .type = SANDBOX_MSG_ASK_FULLNESS,
                                   .run = run,
                                   .attempt = attempt,
                                   .number = { on_disk, since_mono_us } };
    return client_send(c, &m, -1);
}

int sandbox_client_egress(struct sandbox_client *c, struct ulid run, uint32_t attempt,
                          const struct egress_net *nets, size_t n)
{
    struct sandbox_msg m = { .type = SANDBOX_MSG_EGRESS, .run = run, .attempt = attempt };
    sandbox_msg_nets_put(&m, nets, n);
    return client_send(c, &m, -1);
}

int sandbox_client_unpack(struct sandbox_client *c, const struct digest *diff_id, int blob_fd,
                          bool is_verified)
{
    const struct sandbox_msg m = { .type = SANDBOX_MSG_UNPACK,
                                   .value = is_verified,
                                   .digest = *diff_id };
    return client_send(c, &m, blob_fd);
}

int sandbox_client_remove_run(struct sandbox_client *c, struct ulid run, uint32_t attempt)
{
    return client_ask_run(c, SANDBOX_MSG_REMOVE_RUN, run, attempt);
}

static int send_list(struct sandbox_client *c, enum sandbox_msg_type type, struct str list)
{
    const struct sandbox_msg m = { .type = type };
    AUTO_FD int fd = memfd_create("list", MFD_CLOEXEC);
    int rc = fd < 0 ? -errno : list.n > 0 ? sys_write_full(fd, list.p, list.n) : 0;
    return rc < 0 ? rc : client_send(c, &m, fd);
}

int sandbox_client_keep_layers(struct sandbox_client *c, const struct digest *diff_ids, size_t n)
{
    AUTO_BUF struct buf text = BUF_INIT(SANDBOX_KEEP_MAX);
    for (size_t i = 0; i < n; i++) {
        (void)buf_addf(&text, "%s\n", DIGEST_TEXT(&diff_ids[i]));
    }
    return buf_error(&text) != 0 ? buf_error(&text)
                                 : send_list(c, SANDBOX_MSG_KEEP_LAYERS, buf_str(&text));
}

int sandbox_client_adopt(struct sandbox_client *c, struct str names)
{
    return send_list(c, SANDBOX_MSG_ADOPT, names);
}

static int send_text(struct sandbox_client *c, enum sandbox_msg_type type, struct str text)
{
    struct sandbox_msg m = { .type = type };
    (void)str_copy(m.text, sizeof(m.text), str_slice(text, 0, SANDBOX_TEXT_MAX - 1));
    return client_send(c, &m, -1);
}

int sandbox_client_forget_caches(struct sandbox_client *c, struct str which)
{
    return send_text(c, SANDBOX_MSG_FORGET_CACHES, which);
}

int sandbox_client_ready(struct sandbox_client *c, const char *status)
{
    return send_text(c, SANDBOX_MSG_READY, str_of(status));
}

int sandbox_client_ping(struct sandbox_client *c)
{
    const struct sandbox_msg m = { .type = SANDBOX_MSG_PING };
    return client_send(c, &m, -1);
}
