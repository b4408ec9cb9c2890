/*
 * problem - one entry of the list of problems (GET /v1/problems), and the table of their codes.
 * Pure. agent/node/problems/README.md says how to add a code.
 */
#ifndef AGENT_BASE_PROBLEM_H
#define AGENT_BASE_PROBLEM_H

#include "common/json.h"

/* ROW(constant, code, kind of subject, severity, help). A code never changes. In the help, "{}"
 * stands for the entry's id or, without one, for its subject (JOB/PART if a job's has a part).
 * A JOB_EVENT is a job's problem that happened at a fixed time, and so can be acknowledged. */
/* clang-format off */
#define PROBLEM_CODES(ROW) \
    ROW(NODE_CATCHING_UP, "node_catching_up", NODE, WARNING, \
        "reconnect or start the nodes that it awaits; if they are gone for good, agent nodes activate {}") \
    ROW(NODE_DISK, "node_disk", NODE, CRITICAL, PROBLEM_HELP_LOG) \
    ROW(NODE_CLOCK, "node_clock", NODE, CRITICAL, "timedatectl set-ntp true on {}") \
    ROW(NODE_UNREACHABLE, "node_unreachable", NODE, CRITICAL, \
        "open its ports, and check its address in agent nodes") \
    ROW(NODE_REFUSED, "node_refused", NODE, CRITICAL, "agent join ADDRESS --token TOKEN on {}") \
    ROW(NODE_CRASHING, "node_crashing", NODE, CRITICAL, PROBLEM_HELP_LOG) \
    ROW(NODE_MISSING, "node_missing", NODE, WARNING, "start it, or agent nodes rm {}") \
    ROW(NODE_ALONE, "node_alone", NODE, CRITICAL, \
        "start the others; if all addresses have changed, " \
        "agent join with its address on the others") \
    ROW(NODE_SECOND_HALF, "node_second_half", NODE, CRITICAL, \
        "reconnect or start the other nodes; if they are down, agent nodes activate {}") \
    ROW(NODE_SILENT, "node_silent", NODE, WARNING, "agent members") \
    ROW(NODE_NOT_JOINED, "node_not_joined", NODE, CRITICAL, PROBLEM_HELP_LOG) \
    ROW(NODE_TWIN, "node_twin", NODE, CRITICAL, "agent members") \
    ROW(NODE_OTHER_CLUSTER, "node_other_cluster", NODE, CRITICAL, PROBLEM_HELP_LOG) \
    ROW(NODE_FAILS_JOBS, "node_fails_jobs", NODE, WARNING, "agent drain {}") \
    ROW(MEMBER_MISMATCH, "member_mismatch", NODE, CRITICAL, "agent nodes {}") \
    ROW(MEMBER_OUTDATED, "member_outdated", NODE, WARNING, PROBLEM_HELP_LOG) \
    ROW(GOSSIP_MISMATCH, "gossip_mismatch", NODE, WARNING, PROBLEM_HELP_LOG) \
    ROW(SETTINGS_CONFLICT, "settings_conflict", NODE, CRITICAL, PROBLEM_HELP_DOCTOR) \
    ROW(RELOAD_REFUSED, "reload_refused", NODE, CRITICAL, \
        "mend the file, then systemctl reload agent on {}") \
    ROW(SECRETS_KEY, "secrets_key", NODE, CRITICAL, "agent secret ls") \
    ROW(DISK_FULL, "disk_full", NODE, CRITICAL, "agent images prune on {}") \
    ROW(EVICTION_FAILED, "eviction_failed", NODE, WARNING, PROBLEM_HELP_LOG) \
    ROW(MEMORY_TAKEN, "memory_taken", NODE, INFO, "top -o %MEM on {}") \
    ROW(PARENTS_FILL_NODE, "parents_fill_node", NODE, WARNING, "agent runs -s running") \
    ROW(REPLICAS_DO_NOT_FIT, "replicas_do_not_fit", NODE, WARNING, "agent nodes {}") \
    ROW(RETENTION_EXCEEDED, "retention_exceeded", NODE, WARNING, "agent runs") \
    ROW(CALLBACK_BACKLOG, "callback_backlog", NODE, WARNING, "agent callback ls") \
    ROW(KEYS_DROPPED, "keys_dropped", NODE, WARNING, "raise store.retention_bytes or store.retention") \
    ROW(CERTIFICATE_ENDS, "certificate_ends", NODE, WARNING, "agent ca issue") \
    ROW(CERTIFICATE_ENDED, "certificate_ended", NODE, CRITICAL, "agent ca issue") \
    ROW(BROKER_UNREACHABLE, "broker_unreachable", NODE, WARNING, "agent trigger ls") \
    ROW(PROXY_UNUSABLE, "proxy_unusable", NODE, WARNING, PROBLEM_HELP_DOCTOR) \
    ROW(ISSUER_KEYS, "issuer_keys", NODE, WARNING, "check the issuer, and its line in [issuers] on {}") \
    ROW(REGISTRY_LIMITED, "registry_limited", NODE, WARNING, \
        "give the node a login for that registry, or push the image to the cluster") \
    ROW(VOLUME_UNAVAILABLE, "volume_unavailable", NODE, WARNING, "agent nodes {}") \
    ROW(USER_REFUSED, "user_refused", NODE, WARNING, \
        "add a trusted user's id to auth.local_users on {}; let clients await the response") \
    ROW(INSECURE, "insecure", NODE, INFO, "agent init") \
    ROW(SANDBOX_LIMITED, "sandbox_limited", NODE, INFO, PROBLEM_HELP_DOCTOR) \
    ROW(COUNTS_INCOMPLETE, "counts_incomplete", NODE, INFO, "agent runs -j JOB") \
    ROW(REPLICAS_LACKING, "replicas_lacking", CLUSTER, CRITICAL, "agent nodes") \
    ROW(ROTATION_STALLED, "rotation_stalled", CLUSTER, WARNING, "agent key show") \
    ROW(VOLUME_DIFFERS, "volume_differs", CLUSTER, WARNING, \
        "keep one copy in [volumes], or add per-node to its line on each node") \
    ROW(IMAGE_OUTDATED, "image_outdated", CLUSTER, WARNING, \
        "check the registry and its login, then agent apply") \
    ROW(NOTIFY_REFUSED, "notify_refused", CLUSTER, WARNING, "agent notify test") \
    ROW(MEMBERS_DRAINING, "members_draining", CLUSTER, WARNING, "agent drain NODE --resume") \
    ROW(POOL_LATE, "pool_late", CLUSTER, WARNING, \
        "check the pool's program and machines; to try again at once, agent scale {} --clear-orders") \
    ROW(POOL_UNSERVED, "pool_unserved", CLUSTER, WARNING, "agent scale") \
    ROW(POOL_IGNORED, "pool_ignored", CLUSTER, WARNING, "agent scale") \
    ROW(TOKEN_EXPIRES, "token_expires", CLUSTER, WARNING, PROBLEM_HELP_TOKEN) \
    ROW(TOKEN_EXPIRED, "token_expired", CLUSTER, WARNING, PROBLEM_HELP_TOKEN) \
    ROW(LIST_INCOMPLETE, "list_incomplete", CLUSTER, WARNING, "agent nodes") \
    ROW(JOB_FAILED, "job_failed", JOB_EVENT, WARNING, "agent inspect {}") \
    ROW(RUN_ENDED_TWICE, "run_ended_twice", JOB_EVENT, WARNING, "agent inspect {}") \
    ROW(RESULTS_FILL_DISK, "results_fill_disk", JOB, CRITICAL, "agent runs -j {}") \
    ROW(QUEUE_PAUSED, "queue_paused", JOB, INFO, "agent resume {}") \
    ROW(TRIGGER_PAUSED, "trigger_paused", JOB, INFO, "agent trigger resume {}") \
    ROW(SCHEDULE_REFUSED, "schedule_refused", JOB, WARNING, "agent trigger ls") \
    ROW(SCHEDULE_SKIPPED, "schedule_skipped", JOB_EVENT, WARNING, "agent trigger fire {}") \
    ROW(SCHEDULE_REPLACED, "schedule_replaced", JOB_EVENT, WARNING, "agent inspect {}") \
    ROW(SCHEDULE_MISSED, "schedule_missed", JOB_EVENT, WARNING, "agent retry {}") \
    ROW(FIRING_WAITS, "firing_waits", JOB, WARNING, "agent nodes, or agent quota ls") \
    ROW(RUN_PREPARING, "run_preparing", JOB, WARNING, "agent inspect {}") \
    ROW(IMAGE_UNAVAILABLE, "image_unavailable", JOB, WARNING, "agent inspect {}") \
    ROW(PARENTS_FILL_LIMIT, "parents_fill_limit", JOB, WARNING, "agent inspect {}") \
    ROW(AFTER_UNKNOWN, "after_unknown", JOB, WARNING, "agent trigger ls") \
    ROW(AFTER_CIRCLE, "after_circle", JOB, WARNING, "agent trigger ls") \
    ROW(SENSOR_BLOCKED, "sensor_blocked", JOB, WARNING, "agent trigger ls") \
    ROW(TRIGGER_STATE_FULL, "trigger_state_full", JOB, WARNING, "agent trigger ls") \
    ROW(CALLBACK_REFUSED, "callback_refused", JOB_EVENT, WARNING, "agent callback retry {}") \
    ROW(CALLBACK_GIVEN_UP, "callback_given_up", JOB_EVENT, WARNING, "agent callback ls")
/* clang-format on */
#define PROBLEM_HELP_LOG "journalctl -u agent on {}"
#define PROBLEM_HELP_TOKEN "give its users a new token, then agent token revoke {}"
#define PROBLEM_HELP_DOCTOR "agent doctor on {}"

#define ROW(constant, code, kind, severity, help) PROBLEM_##constant,
enum problem_code { PROBLEM_CODES(ROW) };
#undef ROW

enum { PROBLEMS_MAX = 1000 }; /* a longer list is cut, and gets PROBLEM_LIST_INCOMPLETE */

/* Code, subject and part identify an entry. All texts are borrowed. */
struct problem {
    enum problem_code code;
    struct str subject; /* a node's or a job's name; empty for the cluster and for one-off runs */
    struct str part;    /* such as a schedule's name; may be empty */
    /* What the problem is about: a run's or call-back's id, or a token's name. May be empty. */
    struct str id;
    int64_t at_us;      /* when it began or last happened; 0: use the sink's now_us */
    const char *detail; /* a sentence that names the subject; problem_report() sets it */
    /* The prefix of a tenant that may see this problem of the cluster, or NULL. */
    const char *tenant;
    bool is_acknowledged;
};

typedef void problem_fn(void *arg, const struct problem *p);
struct problem_sink {
    problem_fn *fn;
    void *arg;
    int64_t now_us;
};
/* Formats the entry's sentence, and passes the entry to the sink. */
void problem_report(const struct problem_sink *sink, struct problem p, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Reports PROBLEM_LIST_INCOMPLETE without a part, which says that the list was cut. */
void problem_report_cut(const struct problem_sink *sink);

const char *problem_code_name(enum problem_code code);
/* Returns false if no code has this name. */
bool problem_find_code(struct str name, enum problem_code *ret);
const char *problem_severity_name(const struct problem *p); /* "info" if it is acknowledged */
bool problem_can_be_acknowledged(enum problem_code code);
bool problem_is_of_job(enum problem_code code);
/* Appends the entry to an open JSON array. It is a problem_fn whose argument is a struct json_w. */
void problem_write(void *writer, const struct problem *p);

#endif
