/*
 * virtual_script - the steps of which scenarios on whole nodes are written. Hosts are named by
 * their numbers. The cluster has one job, "job", whose program runs until script_finish().
 * A scenario ends with virtual_cluster_stop().
 */
#ifndef TESTS_LIB_VIRTUAL_SCRIPT_H
#define TESTS_LIB_VIRTUAL_SCRIPT_H

#include "agent/node/uv_node.h"
#include "tests/lib/virtual_cluster.h"

enum { SCRIPT_HOSTS = 5, SCRIPT_AWAIT_S = 120 };

struct script_cluster {
    uint64_t seed;
    uint32_t nodes; /* the first so many hosts are started */
    uint32_t replicas, replicas_min;
};

/* What a client was told. */
struct script_answer {
    bool came;
    enum answer_code code;
    struct run run; /* with ANSWER_OK */
};

struct script_seen {
    unsigned starts;   /* of programs, on all hosts */
    unsigned requests; /* that were sent while script_intercept() applied to them */
};
extern struct script_seen script_seen;

/* Starts a cluster, and waits until it has formed. cluster.repair_after is longer than any wait. */
void script_begin(const struct script_cluster *opt);
/* The same, with the hosts in so many zones, in turn. */
void script_begin_in_zones(const struct script_cluster *opt, uint32_t zones);
/* Starts that host as a runner, and waits until host 0 sees it active. `labels` may be NULL. */
void script_start_runner(size_t host, const char *labels);
void script_set_leave_when_idle(uint64_t seconds); /* of all runners */
void script_set_order_timeout(uint64_t seconds);
void script_set_repair_after(uint64_t seconds);
void script_set_minority_wait(uint64_t seconds);
/* Set store.retention and store.retention_bytes (0: no limit), table.tombstone and node.labels. */
void script_set_retention(uint64_t seconds, uint64_t bytes);
void script_set_table_tombstone(uint64_t seconds);
void script_set_labels(const char *labels);
void script_pass(uint64_t seconds);

/* Lets time pass until the condition holds. Ends the program after SCRIPT_AWAIT_S. */
#define SCRIPT_AWAIT(cond) \
    for (const uint64_t since_us = virtual_now_us(); !(cond);) \
    script_step(since_us, __FILE__ ": " #cond)
void script_step(uint64_t since_us, const char *awaited);

/* Registers the job. `more` has further members of its document, each after a comma. */
void script_apply(size_t host, const char *more);
void script_apply_named(size_t host, const char *name, const char *more); /* a further job */
void script_delete_job(size_t host);
void script_pause_triggers(size_t host, const char *name); /* "job", or "job/schedule/0" */
/* These fill *ret when the node responds. `key` is an idempotency key, or "". */
void script_submit(size_t host, const char *key, struct script_answer *ret);
/* As with a web hook's delivery, the key's next request may have another payload. */
void script_submit_payload(size_t host, const char *key, struct str payload,
                           struct script_answer *ret);
void script_cancel(size_t host, struct ulid id, struct script_answer *ret);
void script_retry(size_t host, struct ulid id, struct script_answer *ret);
/* Submits a run, and waits until it is accepted. */
struct run script_accept(size_t host, const char *key);
struct run script_accept_delayed(size_t host, unsigned seconds);
/* The same for a batch, with a document such as {"count": 4}. */
struct run script_accept_batch(size_t host, const char *document);
/* The programs that run on that host exit. */
void script_finish(size_t host);
/* Returns the run's record or replica in that host's store; its epoch is 0 if there is none. */
struct run script_record(size_t host, struct ulid id);
/* Does that host's store have the run as its own, and not as a replica? */
bool script_owns_run(size_t host, struct ulid id);
size_t script_host_of(uint32_t node_id);

/* The machine goes down, or starts again with an empty disk. */
void script_power_off(size_t host);
void script_replace_disk(size_t host);
/* That host takes over this single run, ahead of its scan for the runs of dead owners. A living
 * owner counts as having been away, so it does not reclaim the run. */
void script_take_over(size_t host, struct ulid id);
void script_begin_take_over(size_t host, struct ulid id); /* the same without waiting */
/* Decides the fate of requests to /v1/peer/`route` between two hosts, until the next call for them.
 * NULL stands for all routes. */
void script_intercept(size_t from, size_t to, const char *route, enum virtual_fate fate);

#endif
