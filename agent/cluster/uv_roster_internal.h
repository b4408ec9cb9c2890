/* uv_roster_internal - what the files of the roster share. */
#ifndef AGENT_CLUSTER_UV_ROSTER_INTERNAL_H
#define AGENT_CLUSTER_UV_ROSTER_INTERNAL_H

#include "agent/cluster/uv_cluster_internal.h"
#include "agent/cluster/uv_roster.h"

struct roster_node {
    uint32_t id;
    char name[RUN_NODE_CAP];
    struct roster_row row; /* all zero without has_row; of this node: what its row should say */
    bool has_row;
    bool alive;          /* as gossip says */
    bool said_goodbye;   /* its last word in gossip was that it stops */
    uint64_t missing_ms; /* how long this process has seen it not alive */
    /* As of the present version. */
    enum roster_state state;
    bool counts;
};

struct roster {
    struct roster_identity identity;
    bool found; /* this node has found its cluster, and no twin has its place there */
    struct roster_node *self;
    struct roster_node *nodes[ROSTER_NODES_MAX]; /* ordered by id; this node is among them */
    size_t len;
    uint64_t version;
    /* The nodes that count. */
    uint32_t ids[ROSTER_NODES_MAX];
    uint16_t zones[ROSTER_NODES_MAX];
    struct roster_nodes counted;
    struct {
        uint64_t version, lacking;
    } reports[ROSTER_ITEMS];
    uint64_t looked_ms, written_ms;
    uint64_t resumed_ms;    /* the first look after this process started or stalled */
    uint64_t stalled_ms;    /* the same, but not after a start; 0: never */
    uint64_t away_until_ms; /* resumed_ms, or when a new node met its first member */
    struct scope_timer ask;
};

struct roster_node *roster_find(const struct node *n, uint32_t id);
/* Call it after a change of the node's fields. */
void roster_update(struct node *n, struct roster_node *node);

/* uv_catch_up.c */
/* Returns the milliseconds since the last look; 0 after a start or a stall. */
uint64_t roster_catch_up_tick(struct node *n);
/* Call it for a live member, before the roster has that member. */
void roster_catch_up_member(struct node *n);

/* uv_roster_write.c */
void roster_write_tick(struct node *n);
int roster_remove_rows(struct node *n, const char *name, table_done_fn *done, void *arg,
                       struct err *e);
/* The value of the label `zone` in a list of labels. */
void roster_zone_of_labels(const char *labels, char ret[ROSTER_TEXT_CAP]);

/* uv_identity.c: reads db/identity, or makes it. */
int roster_identity_start(struct node *n, struct roster_identity *ret, struct err *e);
/* Sets roster.found when its time has come. */
void roster_identity_tick(struct node *n);

#endif
