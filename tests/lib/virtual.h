/*
 * virtual - machines on one thread, for the real code of a node: a clock, loops, disks, launchers
 * and a network that a seed decides about.
 *
 * The node is linked as it is. These files define what it calls at its outer edges, so that the
 * archive's own members for them stay out of the program:
 *
 *   virtual_loop.c     common/loop/loop.h, clocks, entropy: everything happens at its virtual time
 *   virtual_store.c    agent/jobs/store/uv_store.c, with steps of the loop in place of its threads
 *   virtual_disk.c     syncs and SQLite's writes, which can fail; the disk's size
 *   virtual_wire.c     common/loop/http_client.h: calls arrive at the other node's node_peer_…(),
 *                      or at the receiver of call-backs
 *   virtual_gossip.c   gossip's datagrams and streams
 *   virtual_sandbox.c  the launcher's client: runs take a time, and outlive the agent process
 *   virtual_images.c   images (one, which every node has), hardware
 *   virtual_broker.c   the connections to an MQTT broker
 *
 * virtual_cluster.h makes nodes of these machines. One world at a time. Nothing asks the machine
 * below for time or chance, and whatever happens on the network goes into a hash: the trace.
 */
#ifndef TESTS_LIB_VIRTUAL_H
#define TESTS_LIB_VIRTUAL_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/node/node.h"
#include "common/heap.h"
#include "common/list.h"
#include "common/loop/loop.h"
#include "common/rng.h"

enum virtual_disk { VIRTUAL_DISK_WORKS, VIRTUAL_DISK_FAILS, VIRTUAL_DISK_HANGS };
enum virtual_port { VIRTUAL_API = 1, VIRTUAL_GOSSIP_UDP = 2, VIRTUAL_GOSSIP_TCP = 4 };

/* One machine. Its process is there while node is not NULL. */
struct virtual_host {
    uint32_t i;
    char name[16];        /* "n7" */
    bool is_runner;       /* node.role at its next start */
    const char *labels;   /* node.labels at its next start; NULL: those of the cluster's settings */
    uint64_t price_milli; /* node.price at its next start */
    uint64_t retention_bytes; /* store.retention_bytes; 0: that of the cluster's settings */
    struct node *node;
    struct gossip_shell *gossip; /* NULL once the process is ending */
    struct loop loop;
    struct rng rng;      /* its entropy */
    int64_t wall_off_us; /* its clock's error */
    int dir;             /* its disk; it outlives the process */
    uint64_t disk_us;    /* a write takes up to so long */
    enum virtual_disk disk;
    uint64_t disk_room_bytes; /* the room that disk_budget.h finds on it; 0: that of /dev/shm */
    /* The process is ending because it was killed: so many of its writes still reach the disk. */
    bool dying;
    unsigned writes_left;
    uint64_t hung_until_us; /* nothing of it happens before that */
    uint64_t loop_lag_us;   /* how far loop_now_ms() is behind, until loop_update_time() */
    /* The network: hosts of different groups do not reach each other; what is sent to the host
     * number cut_to - 1 does not arrive. */
    uint32_t group;
    uint32_t cut_to;
    bool is_offline; /* programs that end on this host fail, as without their database */
    /* Its firewall drops what comes in for these ports, or goes out to them (enum virtual_port). */
    struct virtual_firewall {
        unsigned in, out;
        const struct virtual_host *peer; /* the rules apply only to this host; NULL: to all */
    } firewall;
    struct list asked;             /* requests of others that it has not answered */
    struct list boxes;             /* the launcher's sandboxes */
    struct sandbox_client *client; /* the agent's end of the launcher's socket */
    uint64_t unpack_us[2];         /* when the last unpacking of an image began, and ended */
    uint64_t unpack_delay_us;      /* an unpacking takes so much longer */
    bool off;                      /* the machine, not only the process */
    uint32_t power_cuts;
    bool has_left;        /* it has handed everything over, and is no member now */
    bool defers_removals; /* the launcher is too busy to remove directories */
    struct {
        uint64_t queue, lease, table, hashes;
    } recounted; /* the steps of each core at its last recount */
};

/* Something that happens at a time, inside the struct of whoever wants it. */
struct virtual_event {
    struct heap_node node;
    struct virtual_host *host; /* whose process does it; NULL: nobody's */
    void (*fn)(struct virtual_event *ev);
};

void virtual_begin(uint64_t seed);
void virtual_end(void); /* what is still to happen is forgotten */
uint64_t virtual_now_us(void);
uint64_t virtual_now_ms(void);
int64_t virtual_wall_us(uint64_t at_us); /* what a right clock shows at that time */
struct rng *virtual_rng(void);
uint64_t virtual_between(uint64_t least, uint64_t most);
bool virtual_chance(uint32_t permille);
/* ev->fn(ev) after this time; replaces an earlier time of the same event. */
void virtual_in(struct virtual_event *ev, struct virtual_host *h, uint64_t delay_us,
                void (*fn)(struct virtual_event *ev));
void virtual_cancel(struct virtual_event *ev);
/* Everything up to that time happens. */
void virtual_run(uint64_t until_us);
/* Called after each event: ends the program if a core of that host has miscounted. h may be NULL.
 */
void virtual_recount(struct virtual_host *h);
/* Whose process runs now: its clock and its entropy are asked. For calls from outside of events:
 * returns who it was before. */
struct virtual_host *virtual_be(struct virtual_host *h);
struct virtual_host *virtual_host_of(struct loop *l);
/* Does a write that begins now reach the disk? */
bool virtual_disk_takes(struct virtual_host *h);
uint64_t virtual_disk_us(const struct virtual_host *h);
void virtual_disk_set(struct virtual_host *h, enum virtual_disk disk);
/* If the disk of the event's host hangs, repeats the event later and returns true. */
bool virtual_disk_postpones(struct virtual_event *ev);

void virtual_trace_add(const void *p, size_t n);
uint64_t virtual_trace(void);

/* -- the network (virtual_wire.c) -- */

/* A held request waits on its way until its fate changes; it is lost if its caller gives up. */
enum virtual_fate {
    VIRTUAL_DELIVERED,
    VIRTUAL_HELD,
    VIRTUAL_RESET,
    VIRTUAL_ANSWER_LOST,
    VIRTUAL_TLS_REFUSED
};

struct virtual_network {
    uint32_t delay_max_us;
    uint32_t late_permille;  /* of what is sent comes up to three seconds later */
    uint32_t reset_permille; /* of calls break off, before or after they were heard */
    uint32_t loss_permille;  /* of datagrams */
    /* Decides about each request between nodes. NULL: all are delivered. */
    enum virtual_fate (*fate)(const struct virtual_host *from, const struct virtual_host *to,
                              const char *target);
};
extern struct virtual_network virtual_network;
/* All hosts, by number; the cluster's. */
extern struct virtual_host *virtual_hosts;
extern uint32_t virtual_hosts_len;
bool virtual_reaches(const struct virtual_host *from, const struct virtual_host *to);
/* Does a firewall drop such a datagram or request? Responses over TCP always pass. */
bool virtual_blocks(const struct virtual_host *from, const struct virtual_host *to,
                    enum virtual_port port);
uint64_t virtual_delay_us(void);
/* The process is gone: those who wait for its answers hear of it, unless the machine is off. */
void virtual_wire_hang_up(struct virtual_host *h);
/* A node asks another one. May be NULL. */
extern void (*virtual_sent)(const struct virtual_host *from, const struct virtual_host *to,
                            const char *target, struct str body);
/* The server of this name is no node: it receives call-backs. The function returns the status of
 * its answer, or -Exxx for a connection that breaks after the request has arrived. */
#define VIRTUAL_RECEIVER "receiver.example"
extern int (*virtual_receive)(const char *webhook_id, struct str body);
struct virtual_wire_counts {
    uint64_t calls, refused, broken, silent;
    uint64_t gossip_bytes; /* of datagrams and streams */
};
extern struct virtual_wire_counts virtual_wire_counts;
/* Requests between nodes, with the bytes of their bodies and of their responses' bodies. */
struct virtual_traffic {
    uint64_t requests, bytes;
};
/* Returns the traffic of /v1/peer/`route` since the last reset. NULL stands for all routes. */
struct virtual_traffic virtual_get_traffic(const char *route);
void virtual_reset_traffic(void);

/* -- the launcher (virtual_sandbox.c) -- */

/* How runs go. */
struct virtual_jobs {
    uint64_t run_min_us, run_max_us;
    uint32_t long_permille;  /* take thirty times as long */
    uint32_t fail_permille;  /* end with exit code 1 */
    uint32_t write_permille; /* write something */
    uint32_t slots;
};
extern struct virtual_jobs virtual_jobs;
/* An attempt begins on that machine; each once. May be NULL. */
extern void (*virtual_box_began)(const struct virtual_host *h, struct ulid run, uint32_t attempt);
/* An execution as its launcher has seen it. */
struct virtual_execution {
    const struct virtual_host *host;
    struct ulid run;
    uint32_t attempt;
    char argument[32];  /* the last word of its command */
    int64_t planned_us; /* the time for which a schedule has fired it, or 0 */
    uint64_t began_us, ended_us;
    uint64_t prepared_us; /* when it began to wait for its image; began_us if it did not wait */
    bool completed;       /* the program was not stopped, offline, or lost with its machine */
};
/* Stands for every job's program, and returns its exit code. It is called when an attempt begins;
 * the output appears if the attempt completes. NULL: virtual_jobs decides. */
extern int (*virtual_program)(const struct virtual_execution *x, struct str payload,
                              struct buf *output);
/* An attempt that had begun has ended. May be NULL. */
extern void (*virtual_box_ended)(const struct virtual_execution *x);
/* The programs that run on that machine now go on for this time, unless they are stopped. */
void virtual_boxes_prolong(struct virtual_host *h, uint64_t us);
/* The machine goes down: what ran is over. Or its disk is a new one: nothing is known of it. */
void virtual_boxes_kill(struct virtual_host *h);
void virtual_boxes_forget(struct virtual_host *h);
/* Live ones; or all that have a directory. */
size_t virtual_boxes_len(const struct virtual_host *h, bool live);
bool virtual_boxes_have(const struct virtual_host *h, struct ulid run, bool live);
/* Payloads are of these sizes; the large ones go by a call of their own. */
enum { VIRTUAL_PAYLOAD_SMALL = 100, VIRTUAL_PAYLOAD_LARGE = 100000 };

/* -- images (virtual_images.c) -- */

/* Before a node's first start on this disk: what its image's programs need is known. */
void virtual_image_note(int data_dir);
#define VIRTUAL_IMAGE "img:1"
extern bool virtual_image_is_missing; /* on all nodes */
/* On this host, a lookup of the image does not end. NULL: none. */
extern const struct virtual_host *virtual_image_stalls_on;

#endif
