#include "tests/lib/virtual_cluster.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/gossip/uv_gossip.h"
#include "agent/node/uv_node.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "tests/lib/virtual_split.h"

uint8_t virtual_announced_level = PROTOCOL_CURRENT;

enum {
    START_MAX_US = 1000000, /* a start blocks the loop: what the launcher says meanwhile waits */
    DRAIN_MS = 2000,
    AFTER_US = 30 * 1000000, /* what is on its way at the end has arrived, or was given up */
};

/* What only the cluster knows of a host. */
struct seat {
    uint64_t life;                /* 0: it has never started */
    char join[SETTINGS_TEXT_MAX]; /* its gossip.join */
    bool ready, closing;
    unsigned open; /* of gossip and the node, while they close */
};

static struct {
    struct virtual_cluster opt;
    struct seat *seats;
    char dir[64];
} all;

void virtual_check(bool good, const char *fmt, ...)
{
    va_list ap;

    if (good) {
        return;
    }
    printf("FAIL seed %llu, at %llu ms: ", (unsigned long long)all.opt.seed,
           (unsigned long long)virtual_now_ms());
    va_start(ap, fmt);
    (void)vprintf(fmt, ap);
    va_end(ap);
    printf("\n");
    (void)fflush(stdout);
    (void)sys_remove_tree(AT_FDCWD, all.dir, NULL);
    exit(1);
}

/* ---- gossip, connected to the node as agent/daemon/uv_daemon.c does it ---- */

bool virtual_node_sees(const struct virtual_host *h, const struct virtual_host *other)
{
    struct gossip_view v;

    return h == other || (h->gossip != NULL &&
                          gossip_find(gossip_shell_core(h->gossip), str_of(other->name), &v) &&
                          (v.state == GOSSIP_ALIVE || v.state == GOSSIP_SUSPECT));
}

static void on_member(void *arg, enum gossip_change change, const struct gossip_view *m)
{
    const struct virtual_host *h = arg;

    cluster_on_member_changed(h->node, change, m);
}

static void on_message(void *arg, struct str from, uint8_t channel, struct str bytes)
{
    const struct virtual_host *h = arg;

    if (channel == GOSSIP_CHANNEL_TABLE) {
        cluster_on_table_message(h->node, from, bytes);
    }
}

static void announce_fitness(void *arg, const struct gossip_fitness *state)
{
    const struct virtual_host *h = arg;

    gossip_shell_set_fitness(h->gossip, state);
}

static void send_to_member(void *arg, struct str peer, struct str bytes, bool reliable)
{
    const struct virtual_host *h = arg;

    if (h->gossip != NULL) {
        (void)gossip_shell_send(h->gossip, peer, GOSSIP_CHANNEL_TABLE, bytes.p, bytes.n, reliable);
    }
}

/* A node joins the other hosts that have ever started, the newest first. */
static void list_join_addresses(const struct virtual_host *h, char dst[SETTINGS_TEXT_MAX])
{
    size_t len = 0;

    for (uint32_t i = all.opt.nodes; i-- > 0 && len + sizeof ",10.0.255.255" < SETTINGS_TEXT_MAX;) {
        if (i != h->i && all.seats[i].life != 0) {
            len += (size_t)snprintf(dst + len, SETTINGS_TEXT_MAX - len, "%s10.0.%u.%u",
                                    len != 0 ? "," : "", i >> 8, i & 0xff);
        }
    }
}

static void start_gossip(struct virtual_host *h)
{
    char dir[128];
    struct err e = { .code = 0 };
    const struct gossip_options opt = { .loop = &h->loop,
                                        .name = h->name,
                                        .settings = &h->node->settings.gossip,
                                        .data_dir = dir,
                                        .udp_fd = -1,
                                        .tcp_fd = -1,
                                        .meta = { .level = virtual_announced_level,
                                                  .is_runner = h->is_runner,
                                                  .http_port = 8080,
                                                  .cluster = roster_hash_cluster_id(h->node),
                                                  .fitness = cluster_set_fitness_callback(
                                                      h->node, announce_fitness, h),
                                                  .boot = all.seats[h->i].life },
                                        .on_member = on_member,
                                        .on_message = on_message,
                                        .arg = h };

    (void)snprintf(dir, sizeof dir, "%s/%s/db", all.dir, h->name);
    table_set_send(h->node->table, send_to_member, h);
    const int rc = gossip_shell_start(&opt, &h->gossip, &e);
    virtual_check(rc == 0, "%s does not gossip: %s", h->name, err_text(&e));
    cluster_set_gossip_state(h->node, gossip_shell_core(h->gossip));
}

/* ---- lives ---- */

static void on_ready(void *arg)
{
    struct virtual_host *h = arg;

    all.seats[h->i].ready = true;
}

static void on_broken(void *arg, const char *why)
{
    const struct virtual_host *h = arg;

    virtual_check(false, "%s leaves: %s", h->name, why);
}

static void on_idle(void *arg, bool is_replaced)
{
    virtual_node_hand_over(arg);
}

static void disk_make(struct virtual_host *h)
{
    INSIST(mkdirat(h->dir, "runs", 0700) == 0 && mkdirat(h->dir, "spool", 0700) == 0);
    virtual_image_note(h->dir);
}

void virtual_node_lose_disk(struct virtual_host *h)
{
    static const char *const parts[] = { "runs", "spool", "db" };

    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        INSIST(sys_remove_tree(h->dir, parts[i], NULL) == 0);
    }
    virtual_boxes_forget(h);
    virtual_split_note_lost_disk(h);
    disk_make(h);
}

static const struct settings *settings_of(const struct virtual_host *h, bool full)
{
    static struct settings s;

    s = all.opt.settings;
    s.store.min_free_bytes = full ? UINT64_MAX : 0;
    if (h->retention_bytes != 0) {
        s.store.retention_bytes = h->retention_bytes;
    }
    s.node.role = h->is_runner ? SETTINGS_ROLE_RUNNER : SETTINGS_ROLE_FULL;
    (void)str_copy(s.node.name, sizeof s.node.name, str_of(h->name));
    (void)snprintf(s.node.data_dir, sizeof s.node.data_dir, "%s/%s", all.dir, h->name);
    (void)str_copy(s.gossip.join, sizeof s.gossip.join, str_of(all.seats[h->i].join));
    (void)snprintf(s.gossip.advertise, sizeof s.gossip.advertise, "10.0.%u.%u:7946", h->i >> 8,
                   h->i & 0xff);
    s.node.price_milli = h->price_milli;
    if (h->labels != NULL) {
        (void)str_copy(s.node.labels, sizeof s.node.labels, str_of(h->labels));
    } else if (all.opt.zones != 0) {
        (void)snprintf(s.node.labels, sizeof s.node.labels, "zone=z%u", h->i % all.opt.zones);
    }
    return &s;
}

void virtual_node_fill_disk(struct virtual_host *h, bool full)
{
    struct virtual_host *was = virtual_be(h);

    if (h->node != NULL && !all.seats[h->i].closing) {
        node_reload(h->node, settings_of(h, full));
    }
    (void)virtual_be(was);
}

void virtual_cluster_reload(const struct settings *settings)
{
    all.opt.settings = *settings;
    for (uint32_t i = 0; i < all.opt.nodes; i++) {
        virtual_node_fill_disk(&virtual_hosts[i], false);
    }
}

void virtual_node_start(struct virtual_host *h)
{
    struct seat *m = &all.seats[h->i];
    struct err e = { .code = 0 };

    REQUIRE(virtual_node_is_down(h));
    h->off = h->has_left = false;
    memset(&h->recounted, 0, sizeof h->recounted);
    *m = (struct seat){ .ready = false };
    list_join_addresses(h, m->join);
    struct virtual_host *was = virtual_be(h);
    m->life = (uint64_t)(sys_wall_us() / 1000) << 20 | (sys_random_u64() & 0xfffff);
    (void)loop_init(&h->loop, NULL);
    const struct node_options opt = { .loop = &h->loop,
                                      .settings = settings_of(h, false),
                                      .launcher_fd = -1,
                                      .on_ready = on_ready,
                                      .on_broken = on_broken,
                                      .on_idle = on_idle,
                                      .arg = h };
    int rc = node_start(&opt, &h->node, &e);
    virtual_check(rc == 0, "%s does not start: %s", h->name, err_text(&e));
    start_gossip(h);
    all.opt.on_start(h);
    virtual_split_watch_node(h);
    h->hung_until_us = virtual_now_us() + virtual_between(1000, START_MAX_US);
    (void)virtual_be(was);
}

static void closed(void *arg)
{
    struct virtual_host *h = arg;

    if (--all.seats[h->i].open == 0) {
        loop_close(&h->loop);
        h->dying = false;
        all.seats[h->i].closing = false;
    }
}

static void on_node_closed(void *arg)
{
    struct virtual_host *h = arg;

    h->node = NULL;
    closed(h);
}

static void end(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    virtual_split_note_other_fault(0);
    all.seats[h->i].closing = true;
    all.seats[h->i].ready = false;
    all.seats[h->i].open = 2;
    virtual_wire_hang_up(h);
    cluster_set_gossip_state(h->node, NULL);
    gossip_shell_close(h->gossip, closed, h);
    h->gossip = NULL;
    node_close(h->node, on_node_closed, h);
    (void)virtual_be(was);
}

void virtual_node_kill(struct virtual_host *h, bool power)
{
    REQUIRE(h->node != NULL && !all.seats[h->i].closing);
    h->dying = true;
    h->writes_left = (unsigned)virtual_between(0, 3);
    h->hung_until_us = 0;
    h->off = power;
    if (power) {
        h->power_cuts++;
        virtual_boxes_kill(h);
    }
    end(h);
}

static void on_left(void *arg)
{
    end(arg);
}

static void drained(void *arg)
{
    struct virtual_host *h = arg;

    if (!all.seats[h->i].closing) {
        gossip_shell_leave(h->gossip, on_left, h);
    }
}

void virtual_node_quit(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    fitness_announce_exit(h->node);
    (void)virtual_be(was);
    end(h);
}

void virtual_node_leave(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    virtual_split_note_other_fault(0);
    runs_drain_node(h->node, DRAIN_MS, drained, h);
    (void)virtual_be(was);
}

static void handed_over(void *arg)
{
    struct virtual_host *h = arg;
    struct runs_leave_progress p;

    runs_get_leave_progress(h->node, &p);
    virtual_check(p.safe, "%s ends, but something depends on it", h->name);
    h->has_left = true;
    drained(h);
}

void virtual_node_hand_over(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    virtual_split_note_other_fault(0);
    runs_leave_cluster(h->node, UINT64_MAX, handed_over, h);
    (void)virtual_be(was);
}

bool virtual_node_is_ready(const struct virtual_host *h)
{
    return all.seats[h->i].ready;
}

bool virtual_node_is_down(const struct virtual_host *h)
{
    return h->node == NULL && !all.seats[h->i].closing;
}

uint64_t virtual_node_life(const struct virtual_host *h)
{
    return all.seats[h->i].life;
}

/* ---- the world ---- */

static void host_make(uint32_t i)
{
    struct virtual_host *h = &virtual_hosts[i];
    char path[128];

    *h = (struct virtual_host){ .i = i, .disk_us = 1000 };
    (void)snprintf(h->name, sizeof h->name, "n%u", i);
    (void)snprintf(path, sizeof path, "%s/%s", all.dir, h->name);
    rng_init(&h->rng, rng_u64(virtual_rng()));
    uint64_t off_us = all.opt.seed % 3 == 0 ? 15000000 : 200000; /* some clusters' clocks are bad */
    h->wall_off_us = (int64_t)virtual_between(0, 2 * off_us) - (int64_t)off_us;
    if (virtual_get_clock_skew_us() != 0) {
        h->wall_off_us = (int64_t)virtual_get_clock_skew_us() / (i % 2 == 0 ? 2 : -2);
    }
    list_init(&h->asked);
    list_init(&h->boxes);
    INSIST(mkdir(path, 0700) == 0);
    h->dir = sys_open_dir(AT_FDCWD, path, false);
    INSIST(h->dir >= 0);
    disk_make(h);
}

void virtual_cluster_start(const struct virtual_cluster *opt)
{
    virtual_check(virtual_hosts == NULL, "the previous case has left its cluster running");
    all.opt = *opt;
    virtual_begin(opt->seed);
    (void)snprintf(all.dir, sizeof all.dir, "/dev/shm/agent-virtual-XXXXXX");
    INSIST(mkdtemp(all.dir) != NULL);
    virtual_hosts = mem_calloc(opt->nodes, sizeof *virtual_hosts);
    virtual_hosts_len = opt->nodes;
    all.seats = mem_calloc(opt->nodes, sizeof *all.seats);
    INSIST(virtual_hosts != NULL && all.seats != NULL);
    for (uint32_t i = 0; i < opt->nodes; i++) {
        host_make(i);
    }
    if (opt->has_splits) {
        virtual_split_start_checks();
    }
}

void virtual_cluster_stop(void)
{
    virtual_split_finish_checks();
    for (uint32_t i = 0; i < all.opt.nodes; i++) {
        struct virtual_host *h = &virtual_hosts[i];
        h->hung_until_us = 0;
        h->group = h->cut_to = 0;
        if (h->node != NULL && !all.seats[i].closing) {
            end(h);
        }
    }
    virtual_run(virtual_now_us() + AFTER_US);
    for (uint32_t i = 0; i < all.opt.nodes; i++) {
        virtual_check(virtual_hosts[i].node == NULL, "n%u does not end", i);
        virtual_boxes_forget(&virtual_hosts[i]);
        (void)fd_close(virtual_hosts[i].dir);
    }
    virtual_end();
    all.seats = mem_free(all.seats);
    virtual_hosts = mem_free(virtual_hosts);
    INSIST(sys_remove_tree(AT_FDCWD, all.dir, NULL) == 0);
}

uint64_t virtual_get_clock_skew_us(void)
{
    const char *seconds = getenv("CLOCK_SKEW");

    return seconds != NULL ? strtoull(seconds, NULL, 10) * 1000000 : 0;
}
