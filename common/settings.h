/*
 * settings - everything that agent.conf says, as one struct of plain values.
 *
 * Pure. common/sys/sys_settings.h reads the file. A settings struct owns no memory: copy it freely.
 * Sizes are bytes (uint64_t), durations milliseconds (…_ms), CPUs thousandths (…_milli). Text is
 * NUL-terminated; "" means not set. Lists are comma-separated without blanks: take pieces with
 * str_split().
 */
#ifndef COMMON_SETTINGS_H
#define COMMON_SETTINGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/conf.h"
#include "common/err.h"
#include "common/outbound.h"

enum {
    SETTINGS_TEXT_MAX = 256,  /* names, addresses, labels of a group */
    SETTINGS_PATH_MAX = 1024, /* paths, URLs */
    SETTINGS_LIST_MAX = 4096, /* comma lists */
};

enum settings_role { SETTINGS_ROLE_FULL, SETTINGS_ROLE_RUNNER };
enum settings_network { SETTINGS_NETWORK_NONE, SETTINGS_NETWORK_HOST, SETTINGS_NETWORK_NAT };
enum settings_profile { SETTINGS_PROFILE_LAN, SETTINGS_PROFILE_WAN, SETTINGS_PROFILE_LOCAL };
enum settings_policy {
    SETTINGS_POLICY_LEARNED,
    SETTINGS_POLICY_LEAST_LOADED,
    SETTINGS_POLICY_POWER_OF_TWO,
    SETTINGS_POLICY_RANDOM,
};

#define SETTINGS_PRICE_MAX_MILLI UINT64_C(1000000000000)

struct settings_node {
    char name[SETTINGS_TEXT_MAX]; /* "": the host name; sys_settings_load fills it in */
    char data_dir[SETTINGS_PATH_MAX];
    char user[SETTINGS_TEXT_MAX];
    unsigned role;                             /* enum settings_role */
    uint64_t slots;                            /* runs at a time; 0: auto */
    uint64_t memory;                           /* bytes for runs; 0: auto */
    uint64_t disk;                             /* bytes for runs' disks; UINT64_MAX: auto */
    uint64_t price_milli;                      /* of an hour, in thousandths; 0: not said */
    char labels[SETTINGS_LIST_MAX];            /* key=value,… */
    char capabilities_mask[SETTINGS_LIST_MAX]; /* capabilities that this node hides */
};

struct settings_http {
    char listen[SETTINGS_TEXT_MAX];
    char advertise[SETTINGS_TEXT_MAX];       /* "": listen */
    char dashboard_url[SETTINGS_TEXT_MAX];   /* "": this node's own address */
    char names[SETTINGS_LIST_MAX];           /* other names of the cluster, "a,b" */
    char trusted_proxies[SETTINGS_LIST_MAX]; /* networks whose X-Forwarded-For counts */
    char tls_cert[SETTINGS_PATH_MAX];
    char tls_key[SETTINGS_PATH_MAX];
    char tls_client_ca[SETTINGS_PATH_MAX];
    char tls_crl[SETTINGS_PATH_MAX];
    uint64_t max_body_bytes;
    uint64_t max_event_bytes;
    uint64_t max_connections;
    uint64_t header_timeout_ms;
    uint64_t body_timeout_ms; /* without a byte */
    uint64_t body_rate;       /* bytes per second, at least */
    uint64_t idle_timeout_ms;
    uint64_t wait_max_ms; /* the longest Prefer: wait */
};

struct settings_gossip {
    char listen[SETTINGS_TEXT_MAX];
    char advertise[SETTINGS_TEXT_MAX];
    char join[SETTINGS_LIST_MAX];
    char key_file[SETTINGS_PATH_MAX];
    char label[SETTINGS_TEXT_MAX];
    unsigned profile;            /* enum settings_profile */
    char vsn[SETTINGS_TEXT_MAX]; /* six numbers */
};

struct settings_cluster {
    char id[SETTINGS_TEXT_MAX]; /* "": not set */
    bool managed;               /* also true whenever join is set */
    char join[SETTINGS_LIST_MAX];
    char token[SETTINGS_TEXT_MAX];
    uint64_t certificate_ms;
    uint64_t lease_ms;
    uint64_t start_alone_after_ms; /* UINT64_MAX: never */
    uint64_t minority_wait_ms;     /* 0: no wait; UINT64_MAX: no limit */
    uint64_t repair_after_ms;
    uint64_t repair_bytes_per_s;
    bool leave_on_stop;
    uint64_t leave_when_idle_ms; /* UINT64_MAX: never */
    uint64_t scale_horizon_ms;
    uint64_t order_timeout_ms;
};

struct settings_shared_table {
    uint64_t tombstone_ms; /* how long the table keeps what says that a row was deleted */
    uint64_t bytes_per_s;  /* sent for small changes, at most */
};

struct settings_auth {
    char tokens_file[SETTINGS_PATH_MAX];
    char local_users[SETTINGS_LIST_MAX]; /* user ids, with commas between */
    bool insecure;
};

struct settings_issuers {
    char lines[SETTINGS_LIST_MAX]; /* common/login.h reads them */
};

struct settings_logins {
    char lines[4 * SETTINGS_LIST_MAX]; /* common/login.h reads them */
};

struct settings_store {
    uint64_t replicas;
    uint64_t replicas_min;
    uint64_t replicate_output_bytes;
    uint64_t retention_ms;
    uint64_t retention_failed_ms;
    uint64_t retention_bytes;
    uint64_t max_queued;     /* runs waiting on this node */
    uint64_t min_free_bytes; /* less free disk: 507 */
};

struct settings_secrets {
    char key_file[SETTINGS_PATH_MAX]; /* "": a key of this node's own */
};

struct settings_image {
    uint64_t max_bytes;   /* the blob store; beyond it unused images go, then pushes get 507 */
    uint64_t layer_bytes; /* one layer, unpacked */
    uint64_t layer_entries;
    uint64_t layers;
    uint64_t manifest_bytes;
    uint64_t upload_timeout_ms; /* an unfinished upload is dropped */
};

enum settings_hub { SETTINGS_HUB_NO, SETTINGS_HUB_YES, SETTINGS_HUB_AUTO };

struct settings_registry {
    unsigned docker_hub; /* enum settings_hub */
    char official_images[SETTINGS_LIST_MAX];
    char upstreams[SETTINGS_LIST_MAX];
    char credentials_file[SETTINGS_PATH_MAX];
    char ca_file[SETTINGS_PATH_MAX]; /* "": the system's */
    char shared[SETTINGS_LIST_MAX];  /* patterns of repositories that all tenants may run */
    bool proxy;
    uint64_t pull_timeout_ms;
};

enum settings_encrypted { SETTINGS_ENCRYPTED_REQUIRED, SETTINGS_ENCRYPTED_OPTIONAL };

struct settings_iron {
    unsigned network; /* enum settings_network */
    bool task_socket;
    unsigned encrypted; /* enum settings_encrypted */
    char stacks[SETTINGS_LIST_MAX];
};

struct settings_routing {
    unsigned policy; /* enum settings_policy */
};

struct settings_sandbox {
    bool strict;      /* root in a job may do nothing that root is for */
    unsigned network; /* enum settings_network: the default of a job */
    bool allow_host_network;
    bool allow_no_limits;
    bool allow_nat;
    bool nat_forwarding;                   /* may the agent make this machine forward packets? */
    char nat_pool4[SETTINGS_TEXT_MAX];     /* network of the slots */
    char nat_pool6[SETTINGS_TEXT_MAX];     /* network, "auto" or "none" */
    char nat_resolvers[SETTINGS_LIST_MAX]; /* addresses; "": /etc/resolv.conf's */
    char nat_closed[SETTINGS_LIST_MAX];    /* networks: closed beside the built-in list */
    char nat_open[SETTINGS_LIST_MAX];      /* destinations: open though closed, or this machine's */
    uint64_t uid_base;
    uint64_t cpus_milli; /* default limit of a job; 0: none */
    uint64_t memory;     /* default limit of a job */
    uint64_t memory_max; /* most that a job may ask for; 0: node.memory */
    uint64_t pids;       /* default limit of a job */
    uint64_t timeout_ms; /* default of a job */
    uint64_t timeout_max_ms;
    uint64_t grace_ms;
    uint64_t disk_bytes; /* writable layer: the default, and the most that is kept in memory */
    uint64_t disk_max;   /* most that a job may ask for; 0: what a node has */
    uint64_t disk_inodes;
    uint64_t output_bytes;
    uint64_t log_bytes;
    uint64_t shm_bytes;
    uint64_t nofile;
    uint64_t core_bytes;   /* RLIMIT_CORE */
    uint64_t prepared;     /* sandboxes kept ready; 0: none */
    uint64_t idle_workers; /* 0: four for each slot */
};

struct settings_services {
    char lines[2 * SETTINGS_LIST_MAX]; /* common/service.h reads them */
};

struct settings_volumes {
    char lines[2 * SETTINGS_LIST_MAX]; /* common/volume.h reads them */
};

struct settings_caches {
    uint64_t max_bytes;
    uint64_t age_ms;
};

struct settings_devices {
    char dirs[SETTINGS_PATH_MAX]; /* a list */
    char unhealthy[SETTINGS_PATH_MAX];
    char left_out[SETTINGS_PATH_MAX]; /* a list */
};

#define SETTINGS_RESCTRL_PATH "/sys/fs/resctrl"

struct settings_telemetry {
    uint64_t interval_ms;
    char resctrl_path[SETTINGS_PATH_MAX];
    char cgroup_path[SETTINGS_PATH_MAX]; /* "": found */
};

struct settings_mqtt {
    char url[SETTINGS_PATH_MAX];
    char username[SETTINGS_TEXT_MAX];
    char password_file[SETTINGS_PATH_MAX];
    char ca_file[SETTINGS_PATH_MAX]; /* "": the system's */
    char cert_file[SETTINGS_PATH_MAX];
    char key_file[SETTINGS_PATH_MAX]; /* "": the key is in cert_file */
    char session[SETTINGS_TEXT_MAX];
};

struct settings_callbacks {
    bool allow_private;
    char ca_file[SETTINGS_PATH_MAX]; /* "": the system's */
    uint64_t timeout_ms;
};

struct settings_otlp {
    char endpoint[SETTINGS_PATH_MAX]; /* "": nothing is sent */
    char headers_file[SETTINGS_PATH_MAX];
    char ca_file[SETTINGS_PATH_MAX]; /* "": the system's */
    char service_name[SETTINGS_TEXT_MAX];
    bool logs;
};

struct settings_audit {
    uint64_t max_bytes;
};

struct settings_log {
    unsigned level;  /* enum log_level */
    unsigned format; /* enum log_format */
};

struct settings {
    struct settings_node node;
    struct settings_http http;
    struct settings_gossip gossip;
    struct settings_cluster cluster;
    struct settings_shared_table table;
    struct settings_auth auth;
    struct settings_issuers issuers;
    struct settings_logins logins;
    struct settings_store store;
    struct settings_secrets secrets;
    struct settings_image image;
    struct settings_registry registry;
    struct settings_routing routing;
    struct settings_sandbox sandbox;
    struct settings_services services;
    struct settings_volumes volumes;
    struct settings_caches caches;
    struct settings_devices devices;
    struct settings_telemetry telemetry;
    struct settings_mqtt mqtt;
    struct settings_callbacks callbacks;
    struct settings_otlp otlp;
    struct settings_iron iron;
    struct settings_audit audit;
    struct settings_log log;
    struct outbound outbound; /* no keys: sys_settings_load() takes it from the environment */
    /* No key: only `agent dev` sets it. The node runs in a user namespace whose only id is its
     * user's (agent/sandbox/ROOTLESS.md). */
    bool is_rootless;
};

extern const struct conf_table settings_table;

void settings_defaults(struct settings *s);

struct settings_file {
    const char *name; /* for messages */
    struct str text;
};

/* Defaults, then the files, then the overrides ("--section.key=value"), then settings_check(). *ret
 * is untouched on failure. -EINVAL. A later file wins over an earlier one, and only the result of
 * all has to pass settings_check(). */
int settings_parse_files(const struct settings_file *files, size_t files_len,
                         const char *const *overrides, size_t overrides_len, struct settings *ret,
                         struct err *e);
/* What holds between keys: TLS key with certificate, replicas_min <= replicas, host network needs
 * tokens, no open API or gossip beyond loopback unless auth.insecure, … -EINVAL. */
int settings_check(const struct settings *s, struct err *e);

bool settings_has_local_user(const struct settings *s, uint32_t uid); /* in auth.local_users */

/* Settings that settings_check() lets pass, but with which a node cannot work with other nodes. */
enum settings_obstacle {
    SETTINGS_TOKENS_WITHOUT_TLS,
    SETTINGS_TLS_WITHOUT_CA,
    SETTINGS_HTTP_ON_LOOPBACK,
    SETTINGS_GOSSIP_ON_LOOPBACK,
    SETTINGS_OWN_SECRETS_KEY,
    SETTINGS_OBSTACLES
};
/* has_members: other nodes are known. Without them, only a node that joins others or takes gossip
 * from other machines has obstacles. */
bool settings_has_obstacle(const struct settings *s, enum settings_obstacle o, bool has_members);
/* A sentence that names the settings and says what to do. */
const char *settings_obstacle_text(enum settings_obstacle o);
/* Calls fn with the sentence of each obstacle of a node that knows no members yet. */
void settings_obstacles_each(const struct settings *s, void (*fn)(const char *sentence));

/* Takes the reloadable keys of next over into *s, all or none, and sets *ret_taken to how many
 * changed. Appends to `kept` (may be NULL) the names of the keys that differ but need a restart:
 * "node.slots, http.listen". -EINVAL: what would result contradicts itself (settings_check()); *s
 * is as before. */
int settings_reload(struct settings *s, const struct settings *next, size_t *ret_taken,
                    struct buf *kept, struct err *e);

/* The text of agent.conf.example. */
void settings_example(struct buf *out);

/* Is the host part of host:port a loopback address ("localhost", 127.…, [::1])? */
bool settings_addr_is_loopback(const char *addr);
/* Host (without brackets) and port of a checked address. -EINVAL, -ENAMETOOLONG. */
int settings_addr_split(const char *addr, char *host, size_t host_cap, uint16_t *ret_port);

/* ---- places to join: HOST, HOST:PORT or exec:PROGRAM ---- */

#define SETTINGS_JOIN_VARIABLE "AGENT_JOIN"
#define SETTINGS_TOKEN_VARIABLE "AGENT_JOIN_TOKEN"
enum {
    SETTINGS_HTTP_PORT = 7575,
    SETTINGS_FOUND_MAX = 256 * 1024, /* bytes that a program may print */
    SETTINGS_FIND_S = 30,            /* it may take so long */
};
/* Takes the next of the places in what a program printed, between commas and white space. */
bool settings_place_next(struct str *rest, struct str *ret);
/* Is it exec:PROGRAM, with an absolute path? */
bool settings_place_program(struct str place, char dst[SETTINGS_PATH_MAX]);

/* Does the node speak TLS? Does it ask for tokens? */
bool settings_has_tls(const struct settings *s);
bool settings_has_tokens(const struct settings *s);

/* How many workers may wait idle on a node with so many slots. */
uint64_t settings_idle_workers(const struct settings *s, uint64_t slots);

#endif
