/*
 * virtual_cluster - nodes on virtual machines: they start, are killed, hang, leave and lose their
 * disks; they find each other by gossip, and share the table.
 */
#ifndef TESTS_LIB_VIRTUAL_CLUSTER_H
#define TESTS_LIB_VIRTUAL_CLUSTER_H

#include "common/settings.h"
#include "tests/lib/virtual.h"

struct virtual_cluster {
    uint64_t seed;
    uint32_t nodes;
    uint32_t zones;  /* the hosts are in so many zones, in turn; 0: no labels */
    bool has_splits; /* the checks of virtual_split.h apply */
    /* Of every node; name and data_dir are filled in. */
    struct settings settings;
    void (*on_start)(struct virtual_host *h); /* before anything happens there */
};

/* A world with all its machines; no node has started. */
void virtual_cluster_start(const struct virtual_cluster *opt);
/* The protocol level that nodes announce when they start. */
extern uint8_t virtual_announced_level;
void virtual_cluster_stop(void);
/* The nodes that run reload these settings, and later starts use them. */
void virtual_cluster_reload(const struct settings *settings);

void virtual_node_start(struct virtual_host *h);
/* The process is killed; power: the machine goes down, with what runs on it. */
void virtual_node_kill(struct virtual_host *h, bool power);
/* As SIGQUIT: the process ends in order but without a good-bye, and what runs goes on. */
void virtual_node_quit(struct virtual_host *h);
/* It drains, says good-bye and ends. */
void virtual_node_leave(struct virtual_host *h);
/* As `agent leave --wait`: the node must end with nothing depending on it. */
void virtual_node_hand_over(struct virtual_host *h);
/* Of one that is down. */
void virtual_node_lose_disk(struct virtual_host *h);
/* Its disk has less room than it may use up, or has it again. */
void virtual_node_fill_disk(struct virtual_host *h, bool full);
bool virtual_node_is_ready(const struct virtual_host *h);
bool virtual_node_is_down(const struct virtual_host *h);  /* it may be started */
uint64_t virtual_node_life(const struct virtual_host *h); /* another one after each start */
/* Does that node take the other one for alive? */
bool virtual_node_sees(const struct virtual_host *h, const struct virtual_host *other);

/* Ends the program when a check fails, naming the seed. */
void virtual_check(bool good, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Returns how far apart CLOCK_SKEW in the environment sets the hosts' clocks; 0 without it. */
uint64_t virtual_get_clock_skew_us(void);

#endif
