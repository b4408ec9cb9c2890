/* uv_roster_internal - what the files of the roster share. */
#ifndef AGENT_CLUSTER_UV_ROSTER_INTERNAL_H
#define AGENT_CLUSTER_UV_ROSTER_INTERNAL_H

#include "agent/cluster/uv_cluster_internal.h"
#include "agent/cluster/uv_roster.h"

struct roster_node {
    uint32_t id;
    char name[RUN_NODE_CAP];
    /* all zero unless has_row; for this node: the row that it should publish */
    struct roster_row row;
    bool has_row;
    int64_t ahead_ms;    /* how far its clock was ahead when it was last alive */
    uint64_t first_disk; /* row.disk as this node's disk had it at the start; 0: unknown */
    bool alive;          /* as gossip says */
    bool is_runner;      /* as gossip says, or as the row says while the node is not alive */
    bool is_cut_off;     /* alive, but its replicas cannot be read, as if it were missing */
    bool said_goodbye;   /* the node has announced in gossip that it stops */
    bool is_replaced;    /* the node is missing, and a new machine has taken its place */
    uint64_t missing_ms; /* how long this process has seen the node not alive */
    uint64_t added_ms;   /* when this process first heard of the node */
    /* roster_update_node_state() derives the next two fields from those above. When either changes
     * for a full member, the roster gets a new version. */
    enum roster_state state;
    bool counts;
};

struct roster {
    struct roster_identity identity;
    bool has_new_disk_id; /* this process has drawn identity.disk */
    bool has_job_clock;   /* this process has set self->row.job_clock */
    bool has_stored; /* roster_note_store_change() was called since row.stored_us last changed */
    bool found;      /* this node has found its cluster, and no clone of this node is a member */
    struct roster_node *self;
    struct roster_node *nodes[ROSTER_NODES_MAX]; /* ordered by id; this node is among them */
    size_t len;
    uint64_t version;
    /* The nodes whose replicas count (roster_is_valid_replica_node()). */
    uint32_t ids[ROSTER_NODES_MAX];
    uint16_t zones[ROSTER_NODES_MAX];
    struct roster_nodes counted;
    struct {
        uint64_t version, lacking;
    } reports[ROSTER_ITEMS];
    uint64_t looked_ms, written_ms, stamped_ms;
};

struct roster_node *roster_find_node(const struct node *n, uint32_t id);
/* Recomputes the node's `state` and `counts`. Call it after changing the node's other fields. */
void roster_update_node_state(struct node *n, struct roster_node *node);

/* uv_roster_write.c */
void roster_refresh_rows(struct node *n);
int roster_remove_rows(struct node *n, const char *name, table_done_fn *done, void *arg,
                       struct err *e);
/* Copies the value of the label `zone` from a list of labels; "" if there is no such label. */
void roster_copy_zone_label(const char *labels, char ret[ROSTER_TEXT_CAP]);

/* uv_identity.c: reads the file db/identity, or creates it. */
int roster_load_or_create_identity(struct node *n, struct err *e);
/* Gives the data directory a new id if the table has found that it was reverted to a snapshot.
 * Returns true if it does. */
bool roster_renew_reverted_identity(struct node *n);
void roster_record_origin(struct node *n, uint64_t origin);
/* Does gossip.join name other nodes, and not this one? */
bool roster_joins_only_others(const struct node *n);
/* Sets roster.found once this node has found its cluster and no clone of itself. */
void roster_verify_identity(struct node *n);

#endif
