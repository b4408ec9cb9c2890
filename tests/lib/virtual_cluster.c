#include "tests/lib/virtual_cluster.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/gossip/gossip.h"
#include "agent/node/uv_node.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LOOK_US = 100000,
    HEARD_MAX_US = 1000000,   /* of one that is there */
    SUSPECT_MIN_US = 1500000, /* of one that is not */
    SUSPECT_MAX_US = 4000000,
    DEAD_MAX_US = 4000000,
    START_MAX_US = 1000000, /* a start blocks the loop: what the launcher says meanwhile waits */
    DRAIN_MS = 2000,
    AFTER_US = 30 * 1000000, /* what is on its way at the end has arrived, or was given up */
};

/* One node's view of another. */
struct view {
    bool known, there;
    enum gossip_state state;
    uint64_t life;
    uint64_t next_us; /* it changes its mind then */
};

/* What only the cluster knows of a host. */
struct seat {
    uint64_t life;
    bool ready, left, closing;
    struct view *sees;
};

static struct {
    struct virtual_cluster opt;
    struct seat *seats;
    struct virtual_event look;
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

/* ---- members ---- */

bool virtual_node_sees(const struct virtual_host *h, const struct virtual_host *other)
{
    const struct view *v = &all.seats[h->i].sees[other->i];

    return h == other || (v->known && (v->state == GOSSIP_ALIVE || v->state == GOSSIP_SUSPECT));
}

static void tell(struct virtual_host *h, const struct virtual_host *other, enum gossip_state state,
                 enum gossip_change change)
{
    struct view *v = &all.seats[h->i].sees[other->i];
    const struct gossip_meta meta = {
        .level = PROTOCOL_CURRENT,
        .http_port = 8080,
        .boot = v->life,
    };
    struct gossip_view m = {
        .name = str_of(other->name),
        .addr = { .ip = { 10, 0, (uint8_t)(other->i >> 8), (uint8_t)other->i }, .len = 4 },
        .state = state,
        .ours = true,
    };
    uint8_t text[GOSSIP_META_OWN_MAX];

    v->known = true;
    v->state = state;
    v->next_us = 0;
    gossip_meta_write(&meta, text, &m.meta.n);
    m.meta.p = (const char *)text;
    struct virtual_host *was = virtual_be(h);
    cluster_on_member(h->node, change, &m);
    virtual_recount(h);
    (void)virtual_be(was);
}

static bool is_due(struct view *v, uint64_t least_us, uint64_t most_us)
{
    uint64_t now = virtual_now_us();

    if (v->next_us == 0) {
        v->next_us = now + virtual_between(least_us, most_us);
    }
    return now >= v->next_us;
}

static void look_at(struct virtual_host *h, const struct virtual_host *other)
{
    struct view *v = &all.seats[h->i].sees[other->i];
    const struct seat *m = &all.seats[other->i];
    bool there = other->node != NULL && !other->dying && !m->left &&
                 other->hung_until_us <= virtual_now_us() && other->group == h->group;
    bool alive = v->known && (v->state == GOSSIP_ALIVE || v->state == GOSSIP_SUSPECT);

    if (there != v->there) {
        v->there = there;
        v->next_us = 0;
    }
    if (there && !alive && is_due(v, 0, HEARD_MAX_US)) {
        v->life = m->life;
        tell(h, other, GOSSIP_ALIVE, GOSSIP_JOINED);
    } else if (there && alive && v->life != m->life && is_due(v, 0, HEARD_MAX_US)) {
        v->life = m->life;
        tell(h, other, GOSSIP_ALIVE, GOSSIP_UPDATED);
    } else if (there && alive && v->state == GOSSIP_SUSPECT) {
        tell(h, other, GOSSIP_ALIVE, GOSSIP_CLEARED);
    } else if (alive && m->left && other->group == h->group && is_due(v, 0, HEARD_MAX_US)) {
        tell(h, other, GOSSIP_LEFT, GOSSIP_WENT);
    } else if (!there && alive && v->state == GOSSIP_ALIVE &&
               is_due(v, SUSPECT_MIN_US, SUSPECT_MAX_US)) {
        tell(h, other, GOSSIP_SUSPECT, GOSSIP_SUSPECTED);
    } else if (!there && alive && v->state == GOSSIP_SUSPECT && is_due(v, 0, DEAD_MAX_US)) {
        tell(h, other, GOSSIP_DEAD, GOSSIP_DIED);
    }
}

static void look(struct virtual_event *ev)
{
    for (uint32_t i = 0; i < all.opt.nodes; i++) {
        struct virtual_host *h = &virtual_hosts[i];
        bool awake = h->node != NULL && !h->dying && !all.seats[i].closing &&
                     h->hung_until_us <= virtual_now_us();
        for (uint32_t j = 0; awake && j < all.opt.nodes; j++) {
            if (i != j) {
                look_at(h, &virtual_hosts[j]);
            }
        }
    }
    virtual_in(ev, NULL, LOOK_US, look);
}

/* ---- the table's messages ---- */

struct letter {
    struct virtual_event ev;
    const struct virtual_host *from;
    size_t n;
    char bytes[];
};

static void letter_comes(struct virtual_event *ev)
{
    struct letter *l = CONTAINER_OF(ev, struct letter, ev);
    struct virtual_host *h = ev->host;

    if (h->node != NULL && !h->dying && virtual_reaches(l->from, h)) {
        cluster_on_message(h->node, str_of(l->from->name), (struct str){ l->bytes, l->n });
    }
    mem_free(l);
}

static void send_letter(void *arg, struct str peer, struct str bytes, bool reliable)
{
    const struct virtual_host *h = arg;
    uint64_t to = 0;

    INSIST(str_u64(str_slice(peer, 1, SIZE_MAX), &to) == 0 && to < all.opt.nodes);
    struct virtual_host *other = &virtual_hosts[to];
    if (!virtual_reaches(h, other) ||
        (!reliable && virtual_chance(virtual_network.loss_permille))) {
        return;
    }
    struct letter *l = mem_zalloc(sizeof *l + bytes.n);
    INSIST(l != NULL);
    l->from = h;
    l->n = bytes.n;
    memcpy(l->bytes, bytes.p, bytes.n);
    virtual_in(&l->ev, other, virtual_delay_us(), letter_comes);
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
    disk_make(h);
}

static const struct settings *settings_of(const struct virtual_host *h, bool full)
{
    static struct settings s;

    s = all.opt.settings;
    s.store.min_free_bytes = full ? UINT64_MAX : 0;
    (void)str_copy(s.node.name, sizeof s.node.name, str_of(h->name));
    (void)snprintf(s.node.data_dir, sizeof s.node.data_dir, "%s/%s", all.dir, h->name);
    if (all.opt.zones != 0) {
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
    h->off = false;
    memset(&h->recounted, 0, sizeof h->recounted);
    *m = (struct seat){ .sees = m->sees };
    memset(m->sees, 0, all.opt.nodes * sizeof *m->sees);
    struct virtual_host *was = virtual_be(h);
    m->life = (uint64_t)(sys_wall_us() / 1000) << 20 | (sys_random_u64() & 0xfffff);
    (void)loop_init(&h->loop, NULL);
    const struct node_options opt = { .loop = &h->loop,
                                      .settings = settings_of(h, false),
                                      .launcher_fd = -1,
                                      .on_ready = on_ready,
                                      .on_broken = on_broken,
                                      .arg = h };
    int rc = node_start(&opt, &h->node, &e);
    virtual_check(rc == 0, "%s does not start: %s", h->name, err_text(&e));
    table_set_send(h->node->table, send_letter, h);
    all.opt.on_start(h);
    h->hung_until_us = virtual_now_us() + virtual_between(1000, START_MAX_US);
    (void)virtual_be(was);
}

static void closed(void *arg)
{
    struct virtual_host *h = arg;

    loop_close(&h->loop);
    h->node = NULL;
    h->dying = false;
    all.seats[h->i].closing = false;
}

static void end(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    all.seats[h->i].closing = true;
    all.seats[h->i].ready = false;
    virtual_wire_hang_up(h);
    node_close(h->node, closed, h);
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
        virtual_boxes_kill(h);
    }
    end(h);
}

static void drained(void *arg)
{
    struct virtual_host *h = arg;

    if (!all.seats[h->i].closing) {
        all.seats[h->i].left = true;
        end(h);
    }
}

void virtual_node_quit(struct virtual_host *h)
{
    end(h);
}

void virtual_node_leave(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    runs_drain(h->node, DRAIN_MS, drained, h);
    (void)virtual_be(was);
}

static void handed_over(void *arg)
{
    struct virtual_host *h = arg;
    struct runs_leave_progress p;

    runs_leave_progress(h->node, &p);
    virtual_check(p.safe, "%s ends, but something depends on it", h->name);
    drained(h);
}

void virtual_node_hand_over(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);

    runs_leave(h->node, UINT64_MAX, handed_over, h);
    (void)virtual_be(was);
}

bool virtual_node_is_ready(const struct virtual_host *h)
{
    return all.seats[h->i].ready;
}

bool virtual_node_is_down(const struct virtual_host *h)
{
    return h->node == NULL;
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
        all.seats[i].sees = mem_calloc(opt->nodes, sizeof *all.seats[i].sees);
        INSIST(all.seats[i].sees != NULL);
    }
    virtual_in(&all.look, NULL, LOOK_US, look);
}

void virtual_cluster_stop(void)
{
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
        mem_free(all.seats[i].sees);
    }
    virtual_end();
    memset(&all.look, 0, sizeof all.look);
    all.seats = mem_free(all.seats);
    virtual_hosts = mem_free(virtual_hosts);
    INSIST(sys_remove_tree(AT_FDCWD, all.dir, NULL) == 0);
}
