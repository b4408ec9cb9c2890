/* The table of agent.conf: one row per key. */
#include "common/insist.h"
#include "common/settings.h"

#define KIB(n) (UINT64_C(n) << 10)
#define MIB(n) (UINT64_C(n) << 20)
#define GIB(n) (UINT64_C(n) << 30)
#define TIB(n) (UINT64_C(n) << 40)
#define SECONDS(n) (UINT64_C(n) * 1000)
#define HOURS(n) (UINT64_C(n) * 3600000)
#define DAYS(n) (UINT64_C(n) * 86400000)

/* NOLINTBEGIN(bugprone-macro-parentheses): names of members */
#define AT(section_, member_) \
    .section = #section_, .offset = offsetof(struct settings, section_.member_), \
    .size = sizeof(((struct settings *)NULL)->section_.member_)
/* NOLINTEND(bugprone-macro-parentheses) */

/* The names of the enum values in settings.h and log.h, in the same order. */
static const char *const roles[] = { "full", "runner", NULL };
static const char *const networks[] = { "none", "host", "nat", NULL };
static const char *const hub_uses[] = { "no", "yes", "auto", NULL };
static const char *const demands[] = { "required", "optional", NULL };
static const char *const profiles[] = { "lan", "wan", "local", NULL };
static const char *const policies[] = { "learned", "least-loaded", "power-of-two", "random", NULL };
static const char *const levels[] = { "error", "warn", "info", "debug", NULL };
static const char *const formats[] = { "text", "json", NULL };

static const struct conf_section sections[] = {
    { "node", "This machine." },
    { "http", "The API, the registry, the dashboard and node-to-node traffic: one TCP port." },
    { "gossip", "Membership: one UDP and TCP port." },
    { "cluster", "Which nodes belong together, and when a missing node is replaced." },
    { "table",
      "The table that all nodes share: job documents, and the hardware and load of each node." },
    { "auth", "Who may do what." },
    { "issuers", "Whose JWTs are accepted in place of tokens: the company's login, or CI." },
    { "logins", "Which rights the claims of a JWT give." },
    { "store", "Runs and their output on disk." },
    { "secrets", "Secrets of jobs and web hooks." },
    { "image", "The image store of this node." },
    { "registry", "Other registries that images come from." },
    { "routing", "How the processor for a run is chosen." },
    { "sandbox", "Default and maximum limits of runs. A job's own limits must be within these." },
    { "volumes", "Directories of this machine that jobs may mount, by name." },
    { "services", "TCP servers that jobs may reach on their own loopback, by name." },
    { "caches", "What is kept for a job from run to run on this node." },
    { "devices", "GPUs and other devices that jobs may ask for, described by CDI files." },
    { "telemetry", "What is measured while runs run." },
    { "mqtt", "Sensors: the broker whose topics trigger jobs." },
    { "callbacks", "Call-backs: HTTP requests that report the end of a run." },
    { "otlp", "Traces and logs of runs, for an OpenTelemetry collector." },
    { "iron", "IronWorker's API, under /2." },
    { "audit", "The audit trail: who did what ('agent audit')." },
    { "log", "The agent's own log, on stderr." },
};

static const struct conf_key keys[] = {
    /* --- node --- */
    { AT(node, name), .key = "name", .type = CONF_TEXT, .def = "",
      .help =
          "This node's name, unique in the cluster; letters, digits, '-', '.' and '_'. Not set: the\n"
          "host name. To join with a token, the name may have at most 63 characters." },
    { AT(node, data_dir), .key = "data_dir", .type = CONF_PATH, .def = "/var/lib/agent",
      .help =
          "Where everything durable lives: records, payloads, output, images, run directories. It may be\n"
          "a symbolic link, and so may 'blobs' and 'layers' in it, where the images are, and 'disks',\n"
          "where runs' disks and caches are." },
    { AT(node, user), .key = "user", .type = CONF_TEXT, .def = "agent",
      .help =
          "The unprivileged account that the network-facing process runs as: a name, or uid:gid.\n"
          "On a machine without the user agent, the default is the id 60757." },
    { AT(node, role), .key = "role", .type = CONF_CHOICE, .def = "full", .choices = roles,
      .help =
          "full: the node keeps runs, images and keys, and executes. runner: it only executes, so its\n"
          "machine may go at any time. A cluster needs full members, all of this release or later.\n"
          "The variable AGENT_NODE_ROLE sets it too." },
    { AT(node, slots), .key = "slots", .type = CONF_INT, .def = "auto", .min = 1, .max = 4096,
      .zero = "auto",
      .help =
          "The most runs at a time. auto: one job's busy runs take turns on the CPUs, several jobs get\n"
          "four runs per CPU (at least 8), and runs that mostly wait up to eight times as many. Memory\n"
          "also limits the number. A restart with fewer slots kills the attempts in the slots that go." },
    { AT(node, memory), .key = "memory", .type = CONF_SIZE, .def = "auto", .min = MIB(16),
      .max = TIB(64), .zero = "auto", .reloadable = true,
      .help =
          "Memory that all runs together may use. auto: nine tenths of what the machine (or our\n"
          "cgroup) has, but at most what its other programs leave at the moment. A size is\n"
          "taken to be free. A job's default limit is never more." },
    { AT(node, disk), .key = "disk", .type = CONF_SIZE, .def = "auto", .max = TIB(1024),
      .most = "auto", .reloadable = true,
      .help =
          "Disk that all runs and caches together may reserve. auto: nine tenths of what is free\n"
          "beyond store.min_free_bytes. 0: no run has a disk or a cache here." },
    { AT(node, price_milli), .key = "price", .type = CONF_MILLI, .def = "none",
      .max = SETTINGS_PRICE_MAX_MILLI, .zero = "none", .reloadable = true,
      .help =
          "What an hour of this node costs, in money or in watts: the same unit on all nodes.\n"
          "'agent advise' compares node classes by it, and scaling chooses the cheaper pool by it." },
    { AT(node, labels), .key = "labels", .type = CONF_LIST, .def = "",
      .help = "key=value pairs that jobs can ask for." },
    { AT(node, capabilities_mask), .key = "capabilities_mask", .type = CONF_LIST, .def = "",
      .help = "CPU capabilities that this node hides from placement (cpu-cpuid.AESNI, …), for\n"
              "testing." },

    /* --- http --- */
    { AT(http, listen), .key = "listen", .type = CONF_ADDR, .def = "127.0.0.1:7575",
      .help = "Address and port to listen on. Any address but loopback requires TLS and tokens,\n"
              "unless auth.insecure is set." },
    { AT(http, advertise), .key = "advertise", .type = CONF_ADDR, .def = "",
      .help = "Address and port that other nodes reach this one by. Not set: http.listen." },
    { AT(http, names), .key = "names", .type = CONF_LIST, .def = "",
      .help =
          "Other host names that reach this cluster, such as hooks.example.com: requests and images may\n"
          "name them. Signed web hooks arrive at any name." },
    { AT(http, dashboard_url), .key = "dashboard_url", .type = CONF_TEXT, .def = "",
      .reloadable = true,
      .help =
          "Where people open the dashboard, such as https://jobs.example.com/, for the links in chat\n"
          "messages. Not set: the address of the node that sends the message." },
    { AT(http, trusted_proxies), .key = "trusted_proxies", .type = CONF_LIST, .def = "",
      .reloadable = true,
      .help =
          "Addresses or networks of reverse proxies, such as 10.0.0.0/24. A function URL takes its\n"
          "caller's address from their X-Forwarded-For, and ignores that header from anyone else." },
    { AT(http, tls_cert), .key = "tls_cert", .type = CONF_PATH, .def = "",
      .help =
          "PEM file with this node's certificate chain; its first name is the node's. Switches TLS on.\n"
          "root reads these files ('agent ca issue' makes them); a change is seen within seconds." },
    { AT(http, tls_key), .key = "tls_key", .type = CONF_PATH, .def = "",
      .help = "PEM file with the certificate's private key." },
    { AT(http, tls_client_ca), .key = "tls_client_ca", .type = CONF_PATH, .def = "",
      .help =
          "PEM file with the authorities that node and client certificates are checked against." },
    { AT(http, tls_crl), .key = "tls_crl", .type = CONF_PATH, .def = "",
      .help =
          "PEM file with revocation lists, one of each authority ('agent ca revoke' keeps it)." },
    { AT(http, max_body_bytes), .key = "max_body_bytes", .type = CONF_SIZE, .def = "1GiB",
      .min = KIB(1), .max = TIB(1), .reloadable = true,
      .help = "The longest payload of a run; it is streamed to disk. More is answered with 413." },
    { AT(http, max_event_bytes), .key = "max_event_bytes", .type = CONF_SIZE, .def = "25MiB",
      .min = KIB(1), .max = MIB(64), .reloadable = true,
      .help =
          "The largest body of a web hook or of a request with events. It is held in memory until\n"
          "it is verified. GitHub and GitLab send up to 25 MB." },
    { AT(http, max_connections), .key = "max_connections", .type = CONF_INT, .def = "12000",
      .min = 16, .max = 1000000, .help = "Connections at a time; more are closed at once." },
    { AT(http, header_timeout_ms), .key = "header_timeout", .type = CONF_DURATION, .def = "10s",
      .min = 100, .max = HOURS(1), .reloadable = true,
      .help = "A request's head must be complete within this time." },
    { AT(http, body_timeout_ms), .key = "body_timeout", .type = CONF_DURATION, .def = "30s",
      .min = 100, .max = HOURS(1), .reloadable = true,
      .help = "How long a client may stall while it sends a body or reads a response." },
    { AT(http, body_rate), .key = "body_rate", .type = CONF_SIZE, .def = "64", .max = MIB(1),
      .reloadable = true,
      .help = "The minimum rate of a request's body in bytes per second, averaged over\n"
              "http.body_timeout. Slower requests get 408. 0: no minimum." },
    { AT(http, idle_timeout_ms), .key = "idle_timeout", .type = CONF_DURATION, .def = "75s",
      .min = SECONDS(1), .max = DAYS(1), .reloadable = true,
      .help = "A connection without a request is closed after this time." },
    { AT(http, wait_max_ms), .key = "wait_max", .type = CONF_DURATION, .def = "5m",
      .min = SECONDS(1), .max = DAYS(1), .reloadable = true,
      .help = "The longest that 'Prefer: wait=N' waits." },

    /* --- gossip --- */
    { AT(gossip, listen), .key = "listen", .type = CONF_ADDR, .def = "127.0.0.1:7946",
      .help = "Address and port to listen on, UDP and TCP. Any address but loopback requires\n"
              "gossip.key_file, unless auth.insecure is set." },
    { AT(gossip, advertise), .key = "advertise", .type = CONF_ADDR, .def = "",
      .help = "Address and port that other nodes reach this one by. Not set: gossip.listen." },
    { AT(gossip, join), .key = "join", .type = CONF_LIST, .def = "",
      .help =
          "Members to join: host or host:port, …; one that answers is enough. All addresses of a\n"
          "name are tried. exec:/PATH runs a program as node.user every 30 seconds, which prints\n"
          "such places." },
    { AT(gossip, key_file), .key = "key_file", .type = CONF_PATH, .def = "",
      .help =
          "File with the cluster's keys, base64, one per line; the first one encrypts ('agent keygen').\n"
          "root reads it; a change is seen within seconds." },
    { AT(gossip, label), .key = "label", .type = CONF_TEXT, .def = "", .max = 255,
      .help =
          "Packets with another label are dropped: keeps clusters apart that share addresses." },
    { AT(gossip, profile), .key = "profile", .type = CONF_CHOICE, .def = "lan", .choices = profiles,
      .help = "Timing of probes and gossip." },
    { AT(gossip, vsn), .key = "vsn", .type = CONF_LIST, .def = "1,5,2,0,0,0",
      .help =
          "The gossip protocol versions to announce: minimum, maximum and current, then the same\n"
          "three for memberlist's delegate." },

    /* --- cluster --- */
    { AT(cluster, id), .key = "id", .type = CONF_TEXT, .def = "", .max = 64,
      .help =
          "A name for the cluster. Nodes with different ids refuse each other, and a data directory\n"
          "keeps the first id that it was used with. A node without an id works with any node." },
    { AT(cluster, managed), .key = "managed", .type = CONF_BOOL, .def = "no",
      .help =
          "The cluster makes and renews its own certificates and keys, and asks for tokens.\n"
          "'agent init' sets it. http.listen and gossip.listen are then 0.0.0.0 by default, or [::]\n"
          "if gossip.advertise is an IPv6 address." },
    { AT(cluster, join), .key = "join", .type = CONF_LIST, .def = "",
      .help =
          "Where a managed node gets the cluster's keys: the host, or host:port of http.listen, of\n"
          "any member, or exec:PROGRAM as in gossip.join. It implies managed = yes, and its hosts\n"
          "are the default of gossip.join. The variable AGENT_JOIN sets it too." },
    { AT(cluster, token), .key = "token", .type = CONF_TEXT, .def = "",
      .help =
          "The join token, which a node needs at its first start only. node.user has to read this\n"
          "file; the variable AGENT_JOIN_TOKEN in /etc/agent/agent.env can be root's alone." },
    { AT(cluster, certificate_ms), .key = "certificate_lifetime", .type = CONF_DURATION,
      .def = "90d", .min = SECONDS(10), .max = SECONDS(UINT64_C(397) * 86400),
      .help =
          "How long a managed node's certificate is valid. The node renews it after half of that\n"
          "time." },
    { AT(cluster, lease_ms), .key = "lease", .type = CONF_DURATION, .def = "1m", .min = SECONDS(1),
      .max = DAYS(1), .reloadable = true,
      .help =
          "How long attempts on an unreachable node still count against their jobs' limits. After\n"
          "a crash such jobs wait this long; after a longer stall their runs can overlap. Use the\n"
          "same value on all nodes." },
    { AT(cluster, start_alone_after_ms), .key = "start_alone_after", .type = CONF_DURATION,
      .def = "5m", .min = SECONDS(1), .max = DAYS(365), .most = "never", .reloadable = true,
      .help = "How long a starting node waits for nodes that may have newer data. It then goes on\n"
              "alone, and may repeat runs that those nodes have ended." },
    { AT(cluster, minority_wait_ms), .key = "minority_wait", .type = CONF_DURATION, .def = "never",
      .max = DAYS(365), .most = "never", .also_most = "auto", .reloadable = true,
      .help =
          "When a node that is cut off goes on without 'agent nodes activate', and may repeat the\n"
          "other nodes' runs. Until then a minority starts no runs, and the second of two equal halves\n"
          "none with a limit. 0s: at once. 'auto' is the same as 'never'." },
    { AT(cluster, repair_after_ms), .key = "repair_after", .type = CONF_DURATION, .def = "5m",
      .min = SECONDS(1), .max = DAYS(365), .reloadable = true,
      .help =
          "How long a node may be missing before its ended runs get new replicas.\n"
          "Longer than a reboot takes. Unfinished runs and images do not wait. The same on all nodes." },
    { AT(cluster, repair_bytes_per_s), .key = "repair_bytes_per_s", .type = CONF_SIZE,
      .def = "32MiB", .min = 1000, .max = MIB(102400), .reloadable = true,
      .help =
          "Bytes per second that this node may send to replicate ended runs and keys, and may\n"
          "fetch on average to replicate images. A node that leaves hands over at full speed." },
    { AT(cluster, leave_on_stop), .key = "leave_on_stop", .type = CONF_BOOL, .def = "no",
      .reloadable = true,
      .help = "yes: stopping the service is an 'agent leave', for machines that never come back.\n"
              "A restart does not make the node leave." },
    { AT(cluster, leave_when_idle_ms), .key = "leave_when_idle", .type = CONF_DURATION,
      .def = "never", .min = SECONDS(1), .max = DAYS(365), .most = "never", .reloadable = true,
      .help = "A runner that has had no work for this long leaves the cluster, and exits with\n"
              "status 10. Only with node.role = runner." },
    { AT(cluster, scale_horizon_ms), .key = "scale_horizon", .type = CONF_DURATION, .def = "1m",
      .min = SECONDS(1), .max = DAYS(1), .reloadable = true,
      .help = "'agent scale' wants no machine for the runs that the present machines will start\n"
              "within this time. The same on all full members." },
    { AT(cluster, order_timeout_ms), .key = "order_timeout", .type = CONF_DURATION, .def = "10m",
      .min = SECONDS(1), .max = DAYS(1), .reloadable = true,
      .help =
          "A machine that has not joined this long after its order is a problem, and its pool's\n"
          "demand goes to the next pool. The same on all full members." },

    /* --- table --- */
    { AT(table, tombstone_ms), .key = "tombstone", .type = CONF_DURATION, .def = "7d",
      .min = SECONDS(600), .max = DAYS(365), .reloadable = true,
      .help =
          "How long deletions are remembered. Choose a time longer than any node is offline: a\n"
          "node that was offline longer takes no part until it has caught up with the others. Use\n"
          "the same value on all nodes." },
    { AT(table, bytes_per_s), .key = "bytes_per_s", .type = CONF_SIZE, .def = "20000", .min = 1000,
      .max = MIB(100), .reloadable = true,
      .help =
          "The most bytes per second that this node sends for the table while little changes." },

    /* --- auth --- */
    { AT(auth, tokens_file), .key = "tokens_file", .type = CONF_PATH, .def = "", .reloadable = true,
      .help =
          "File with hashed API tokens, one line each ('agent token new' prints it). node.user must be\n"
          "able to read it (root:agent, mode 640); SIGHUP reads it again. Not set: no token is asked\n"
          "for, which is allowed on loopback only." },
    { AT(auth, local_users), .key = "local_users", .type = CONF_LIST, .def = "", .reloadable = true,
      .help =
          "The ids of this machine's users ('id -u NAME') who may use a node that asks for no token,\n"
          "or gossips without a key. Each is its administrator, as are root, node.user and the user\n"
          "who started it through sudo. Web hooks, health checks and /metrics are open to all." },
    { AT(auth, insecure), .key = "insecure", .type = CONF_BOOL, .def = "no",
      .help =
          "yes: listen beyond loopback without TLS, tokens or gossip key. Anyone who reaches the ports,\n"
          "and every local user, can then run programs on this machine." },

    /* --- issuers --- */
    { AT(issuers, lines), .key = "NAME", .type = CONF_NAMED, .def = "", .reloadable = true,
      .unit = "the issuer's https:// address, then words behind commas",
      .help =
          "One line for each OpenID Connect issuer, under a name of your choice:\n"
          "company = https://login.example.com, audience=agent\n"
          "audience= is required. name=CLAIM: callers are named by this claim, and not by sub.\n"
          "ca_file=PATH: the authorities of the issuer's certificate, and not the system's." },

    /* --- logins --- */
    { AT(logins, lines), .key = "NAME", .type = CONF_NAMED, .def = "", .reloadable = true,
      .unit = "a name from [issuers], then words behind commas",
      .help =
          "One line for each rule, under a name of your choice. The first rule that fits decides:\n"
          "developers = company, claim:groups=developers, scopes=read submit apply\n"
          "claim:NAME=VALUE: a condition, in which * stands for any text. A rule needs at least one,\n"
          "and all must hold. scopes=: any but join. tenant=PREFIX: the callers are that tenant." },

    /* --- store --- */
    { AT(store, replicas), .key = "replicas", .type = CONF_INT, .def = "2", .min = 1, .max = 7,
      .reloadable = true,
      .help =
          "The number of members that store each run's record and payload (including this node),\n"
          "and each image." },
    { AT(store, replicas_min), .key = "replicas_min", .type = CONF_INT, .def = "1", .min = 1,
      .max = 7, .reloadable = true,
      .help = "New runs are refused (503) while fewer than this many replica nodes are alive." },
    { AT(store, replicate_output_bytes), .key = "replicate_output_bytes", .type = CONF_SIZE,
      .def = "unlimited", .max = GIB(1), .most = "unlimited", .reloadable = true,
      .help = "A run's output, log and files are replicated up to this size. Larger ones are lost\n"
              "with their node's disk, unless an 'after' trigger reads them." },
    { AT(store, retention_ms), .key = "retention", .type = CONF_DURATION, .def = "7d", .min = 1000,
      .max = DAYS(3650), .reloadable = true,
      .help = "Ended runs, their payload and output are kept this long." },
    { AT(store, retention_failed_ms), .key = "retention_failed", .type = CONF_DURATION,
      .def = "30d", .min = 1000, .max = DAYS(3650), .reloadable = true,
      .help = "Runs that have failed finally are kept this long: 'agent failed' lists and retries\n"
              "them." },
    { AT(store, retention_bytes), .key = "retention_bytes", .type = CONF_SIZE, .def = "10GiB",
      .min = MIB(1), .max = TIB(64), .reloadable = true,
      .help =
          "Ended runs may take this much of the disk, with their records, or less if the disk is\n"
          "small. A bulky job's go first, then the oldest; unread results stay for an hour." },
    { AT(store, max_queued), .key = "max_queued", .type = CONF_INT, .def = "100000", .min = 1,
      .max = 10000000, .reloadable = true,
      .help =
          "The most runs that may be queued on this node; more get 503. One job may use 7/8 of\n"
          "this; its further runs get 429." },
    { AT(store, min_free_bytes), .key = "min_free_bytes", .type = CONF_SIZE, .def = "256MiB",
      .max = TIB(1), .reloadable = true,
      .help = "New work is refused (507) while the data directory's disk has less free space than\n"
              "this. Outputs, replicas, images and caches leave it to the databases." },

    /* --- secrets --- */
    { AT(secrets, key_file), .key = "key_file", .type = CONF_PATH, .def = "",
      .help =
          "File with the key that secrets are sealed with, the same on every node of a cluster:\n"
          "32 bytes in base64 ('agent keygen' makes one), readable by node.user. Not set: a key\n"
          "of this node's own, made at its first start. With several lines the first key seals,\n"
          "all open, and secrets are sealed anew with the first." },

    /* --- image --- */
    { AT(image, max_bytes), .key = "max_bytes", .type = CONF_SIZE, .def = "20GiB", .min = MIB(1),
      .max = TIB(64), .reloadable = true,
      .help = "Size limit of the image store, counting images as they were received, not their\n"
              "unpacked layers. When it is full, unused images are removed, least recently used\n"
              "first: replicas beyond store.replicas, images without a tag, and images from\n"
              "upstreams. If none can be removed, a push gets 507." },
    { AT(image, layer_bytes), .key = "layer_bytes", .type = CONF_SIZE, .def = "10GiB",
      .min = KIB(64), .max = TIB(1), .help = "The most that one layer may unpack to." },
    { AT(image, layer_entries), .key = "layer_entries", .type = CONF_INT, .def = "1000000",
      .min = 16, .max = 100000000, .help = "Files and directories in one layer." },
    { AT(image, layers), .key = "layers", .type = CONF_INT, .def = "127", .min = 1, .max = 500,
      .reloadable = true,
      .help =
          "The most layers that an image may have in order to run. The limit is never above 127." },
    { AT(image, manifest_bytes), .key = "manifest_bytes", .type = CONF_SIZE, .def = "4MiB",
      .min = KIB(4), .max = MIB(16), .reloadable = true,
      .help = "The largest manifest that may be pushed. The limit is never above 4MiB." },
    { AT(image, upload_timeout_ms), .key = "upload_timeout", .type = CONF_DURATION, .def = "1h",
      .min = SECONDS(10), .max = DAYS(7), .reloadable = true,
      .help = "An unfinished upload that nobody touches is dropped after this time." },

    /* --- registry --- */
    { AT(registry, upstreams), .key = "upstreams", .type = CONF_LIST, .def = "", .reloadable = true,
      .help =
          "NAME=URL pairs: a repository that begins with NAME/ and is not here is pulled from URL, as\n"
          "the rest of its name (after the URL's path). NAME * is every repository. Several URLs,\n"
          "with | between them, are tried in turn. hub=https://registry.example,*=http://cache:5000 is one." },
    { AT(registry, docker_hub), .key = "docker_hub", .type = CONF_CHOICE, .def = "no",
      .choices = hub_uses, .reloadable = true,
      .help =
          "Are official_images pulled from Docker Hub? Never for a repository that was pushed to the\n"
          "cluster, or that upstreams covers. auto: yes, unless the cluster has or had a member that\n"
          "does not use the Hub. A first installation writes auto into agent.conf." },
    { AT(registry, official_images), .key = "official_images", .type = CONF_LIST,
      .def =
          "almalinux, alpine, amazoncorretto, amazonlinux, bash, buildpack-deps, busybox, debian, "
          "eclipse-temurin, elixir, erlang, fedora, gcc, golang, gradle, haskell, hello-world, "
          "julia, mariadb, maven, mongo, mysql, nginx, node, perl, php, postgres, pypy, python, "
          "r-base, redis, rockylinux, ruby, rust, swift, ubuntu",
      .reloadable = true,
      .help =
          "The only repositories that docker_hub asks for, so that a private or mistyped name does\n"
          "not leave the cluster." },
    { AT(registry, credentials_file), .key = "credentials_file", .type = CONF_PATH, .def = "",
      .reloadable = true,
      .help =
          "Logins for the upstreams: a file in the format of Docker's config.json or podman's auth.json\n"
          "that node.user can read. It is read again when it has changed." },
    { AT(registry, ca_file), .key = "ca_file", .type = CONF_PATH, .def = "", .reloadable = true,
      .help =
          "PEM file with the authorities that upstreams' certificates are checked against. Not set:\n"
          "the system's." },
    { AT(registry, shared), .key = "shared", .type = CONF_LIST, .def = "public/*",
      .reloadable = true,
      .help =
          "Repositories that the jobs of every tenant may run, beside the tenant's own; * stands for any\n"
          "text, as in public/*,hub/*,busybox. A repository of another tenant is never among them." },
    { AT(registry, proxy), .key = "proxy", .type = CONF_BOOL, .def = "no", .reloadable = true,
      .help =
          "Whether a client that asks /v2 for an image of an upstream gets it pulled, and then served." },
    { AT(registry, pull_timeout_ms), .key = "pull_timeout", .type = CONF_DURATION, .def = "30m",
      .min = SECONDS(1), .max = DAYS(7), .reloadable = true,
      .help =
          "A pull that receives less than a MiB in this time is abandoned, and its partial data is deleted." },

    /* --- routing --- */
    { AT(routing, policy), .key = "policy", .type = CONF_CHOICE, .def = "learned",
      .choices = policies, .reloadable = true,
      .help = "How a node is chosen among those that can run a job." },

    /* --- sandbox --- */
    { AT(sandbox, strict), .key = "strict", .type = CONF_BOOL, .def = "no",
      .help =
          "Remove root's privileges inside jobs too: no changing of owners or users, no set-uid\n"
          "programs, no debuggers. Most official images then cannot set themselves up." },
    { AT(sandbox, allow_no_limits), .key = "allow_no_limits", .type = CONF_BOOL, .def = "no",
      .help =
          "Start in a container that may not make cgroups, although jobs' limits on memory and CPU\n"
          "are not enforced there." },
    { AT(sandbox, network), .key = "network", .type = CONF_CHOICE, .def = "none",
      .choices = networks, .reloadable = true, .help = "The default network of jobs." },
    { AT(sandbox, allow_host_network), .key = "allow_host_network", .type = CONF_BOOL, .def = "no",
      .help =
          "May a job ask for the machine's network? The API must then ask for tokens, because a job\n"
          "could otherwise call it." },
    { AT(sandbox, allow_nat), .key = "allow_nat", .type = CONF_BOOL, .def = "yes",
      .help =
          "May a job ask for a network of its own, from which it reaches others (network nat)? Needs\n"
          "nf_tables, veth and forwarding: see agent doctor." },
    { AT(sandbox, nat_forwarding), .key = "nat_forwarding", .type = CONF_BOOL, .def = "no",
      .help =
          "May the agent switch forwarding (net.ipv4.ip_forward, and of IPv6) on when a job wants the\n"
          "network and it is off? Then the agent's own jobs are forwarded, everything else is dropped\n"
          "as before, and it is switched off again at the end. no: such jobs then run only on other nodes." },
    { AT(sandbox, nat_pool4), .key = "nat_pool4", .type = CONF_TEXT, .def = "10.203.0.0/16",
      .help =
          "Private IPv4 network for the slots, two addresses each: a prefix of 8 to 31, used by nothing\n"
          "but agents. Agents on one machine may share it: a slot takes addresses that are free, and\n"
          "keeps them for a while after a run. A run that finds no free address fails." },
    { AT(sandbox, nat_pool6), .key = "nat_pool6", .type = CONF_TEXT, .def = "auto",
      .help =
          "Private IPv6 network for the slots: a prefix of 16 to 112. auto: a unique local /48 made from\n"
          "the machine's id. none: no IPv6." },
    { AT(sandbox, nat_resolvers), .key = "nat_resolvers", .type = CONF_LIST, .def = "",
      .help = "Addresses of the DNS resolvers to which the queries of jobs with network nat are\n"
              "forwarded. Not set: those of /etc/resolv.conf, which may be on this machine's\n"
              "loopback." },
    { AT(sandbox, nat_closed), .key = "nat_closed", .type = CONF_LIST, .def = "",
      .help =
          "Networks that jobs never reach, such as 10.0.0.0/8,2001:db8::/32, beside what is always closed:\n"
          "this machine, other jobs, link-local and multicast addresses, the clouds' metadata services." },
    { AT(sandbox, nat_open), .key = "nat_open", .type = CONF_LIST, .def = "",
      .help =
          "Destinations that jobs may reach although they are closed or this machine's own, such as\n"
          "192.0.2.7:5432 (a job's own egress list still counts). Never the agent's own ports." },
    { AT(sandbox, uid_base), .key = "uid_base", .type = CONF_INT, .def = "1879048192", .min = 65536,
      .max = 4026531840,
      .help = "The first of the user and group ids that sandboxes are mapped to, 65536 per slot." },
    { AT(sandbox, cpus_milli), .key = "cpus", .type = CONF_MILLI, .def = "none", .min = 10,
      .max = 4096000, .zero = "none", .reloadable = true,
      .help = "The default CPU limit of jobs: 0.5 is half of one CPU's time." },
    { AT(sandbox, memory), .key = "memory", .type = CONF_SIZE, .def = "512MiB", .min = MIB(4),
      .max = TIB(64), .reloadable = true,
      .help = "The initial memory limit of jobs that set none. It grows from there." },
    { AT(sandbox, memory_max), .key = "memory_max", .type = CONF_SIZE, .def = "auto", .min = MIB(4),
      .max = TIB(64), .zero = "auto", .reloadable = true,
      .help = "The highest memory limit that a job may ask for, or grow to.\n"
              "auto: the memory of the largest node or pool." },
    { AT(sandbox, pids), .key = "pids", .type = CONF_INT, .def = "2048", .min = 4, .max = 1000000,
      .reloadable = true, .help = "The default limit on a run's processes and threads." },
    { AT(sandbox, timeout_ms), .key = "timeout", .type = CONF_DURATION, .def = "1h", .min = 100,
      .max = DAYS(30), .reloadable = true, .help = "The default timeout of jobs." },
    { AT(sandbox, timeout_max_ms), .key = "timeout_max", .type = CONF_DURATION, .def = "30d",
      .min = 100, .max = DAYS(30), .reloadable = true,
      .help = "The longest timeout that a job may ask for." },
    { AT(sandbox, grace_ms), .key = "grace", .type = CONF_DURATION, .def = "10s", .max = HOURS(1),
      .reloadable = true, .help = "Time between the stop signal and SIGKILL." },
    { AT(sandbox, disk_bytes), .key = "disk_bytes", .type = CONF_SIZE, .def = "1GiB", .min = MIB(1),
      .max = TIB(16), .reloadable = true,
      .help =
          "What a run may write to its file system, which is memory up to this size and a disk of\n"
          "its own beyond." },
    { AT(sandbox, disk_max), .key = "disk_max", .type = CONF_SIZE, .def = "auto", .min = MIB(1),
      .max = TIB(15), .zero = "auto", .reloadable = true,
      .help = "The largest disk that a job may ask for. auto: what a node has (node.disk)." },
    { AT(sandbox, disk_inodes), .key = "disk_inodes", .type = CONF_INT, .def = "100000", .min = 64,
      .max = 100000000, .reloadable = true,
      .help =
          "Files and directories that a run may make. On a disk: one for each 16 KiB, if that is more." },
    { AT(sandbox, output_bytes), .key = "output_bytes", .type = CONF_SIZE, .def = "1GiB",
      .min = KIB(4), .max = TIB(1), .reloadable = true,
      .help =
          "Size limit of a run's stdout. Beyond it the run fails with reason 'output', unless its\n"
          "job truncates the output." },
    { AT(sandbox, log_bytes), .key = "log_bytes", .type = CONF_SIZE, .def = "16MiB", .min = KIB(4),
      .max = GIB(16), .reloadable = true,
      .help = "Size limit of a run's stderr. Of a longer log, the beginning and the end are kept,\n"
              "each half of this size." },
    { AT(sandbox, shm_bytes), .key = "shm_bytes", .type = CONF_SIZE, .def = "auto", .min = KIB(64),
      .max = TIB(1), .zero = "auto", .reloadable = true,
      .help = "The default size of /dev/shm. auto: the most memory that the run may use." },
    { AT(sandbox, nofile), .key = "nofile", .type = CONF_INT, .def = "65536", .min = 16,
      .max = 1048576, .reloadable = true, .help = "Open files per process." },
    { AT(sandbox, core_bytes), .key = "core_bytes", .type = CONF_SIZE, .def = "0", .max = TIB(1),
      .reloadable = true,
      .help = "Size of core dumps, written to the run's own file system, or given to the program\n"
              "that the host's kernel.core_pattern names. 0: none." },
    { AT(sandbox, prepared), .key = "prepared", .type = CONF_INT, .def = "64", .min = 1,
      .max = 4096, .zero = "none",
      .help =
          "The most sandboxes that are prepared in advance for the next run of an active job, one\n"
          "per slot. Each takes about 1 MiB outside node.memory. None is kept while the machine\n"
          "is short of memory. none: each sandbox is built when its run starts." },
    { AT(sandbox, idle_workers), .key = "idle_workers", .type = CONF_INT, .def = "auto", .min = 1,
      .max = 4096, .zero = "auto",
      .help =
          "The most workers that wait for their job's next payload. They use memory of\n"
          "node.memory, and end when a run needs it. auto: four for each of node.slots (16 per\n"
          "CPU if that is auto), 256 at most." },

    /* --- volumes --- */
    { AT(volumes, lines), .key = "NAME", .type = CONF_NAMED, .def = "", .reloadable = true,
      .unit = "a path, then words behind commas",
      .help =
          "One line for each volume, under a name of your choice: data = /srv/data, read-only\n"
          "read-only: no job writes there. owner=UID:GID: the job's user is this one on disk; without\n"
          "it a writable volume keeps all ids, from sandbox.uid_base on, and must begin empty.\n"
          "jobs=render-* backup: only jobs of these names. ids=server: no ids are mapped, as the NFS\n"
          "server gives all writers one. ids=host, with read-only: owners 0 to 65535 show as they are,\n"
          "and root in a job reads all their files. shared: the directory is on a file server or\n"
          "another disk that outlives this machine; a runner offers no other writable volume.\n"
          "per-node: each node has its own data under this name. Without it, runs that name no node\n"
          "wait while the nodes' directories of a writable volume differ." },

    /* --- services --- */
    { AT(services, lines), .key = "NAME", .type = CONF_NAMED, .def = "", .reloadable = true,
      .unit = "ADDRESS:PORT, then words behind commas",
      .help =
          "One line for each service, under a name of your choice: postgres = 127.0.0.1:5432\n"
          "A job that lists it in \"services\" finds it at the same port of its own 127.0.0.1, or at\n"
          "port=NUMBER. The server sees connections of this machine. jobs=render-* backup: only jobs\n"
          "of these names." },

    /* --- caches --- */
    { AT(caches, max_bytes), .key = "max_bytes", .type = CONF_SIZE, .def = "20GiB", .max = TIB(15),
      .reloadable = true,
      .help =
          "Size limit of all caches on this node together; never more than a fifth of the disk.\n"
          "The least recently used caches are removed first." },
    { AT(caches, age_ms), .key = "age", .type = CONF_DURATION, .def = "14d", .min = SECONDS(1),
      .max = DAYS(3650), .reloadable = true,
      .help = "A cache that no run has used for this long is removed." },

    /* --- devices --- */
    { AT(devices, dirs), .key = "dirs", .type = CONF_LIST, .def = "/etc/cdi,/var/run/cdi",
      .reloadable = true,
      .help =
          "Directories with CDI files (*.json, *.yaml); a later one wins. A change in them is seen\n"
          "within seconds." },
    { AT(devices, unhealthy), .key = "unhealthy", .type = CONF_PATH,
      .def = "/run/agent/unhealthy-devices", .reloadable = true,
      .help =
          "A file with one device name per line, written by your hardware monitoring. New runs do\n"
          "not get these devices." },
    { AT(devices, left_out), .key = "not", .type = CONF_LIST, .def = "", .reloadable = true,
      .help = "Devices that jobs never get, such as nvidia.com/gpu=0." },

    /* --- telemetry --- */
    { AT(telemetry, interval_ms), .key = "interval", .type = CONF_DURATION, .def = "1s", .min = 100,
      .max = HOURS(1), .reloadable = true, .help = "Time between two samples of a run." },
    { AT(telemetry, resctrl_path), .key = "resctrl_path", .type = CONF_PATH,
      .def = SETTINGS_RESCTRL_PATH,
      .help =
          "Where resctrl is mounted (Intel RDT: cache use and memory bandwidth of runs). For any\n"
          "path but the default, the type of the file system is not checked." },
    { AT(telemetry, cgroup_path), .key = "cgroup_path", .type = CONF_PATH, .def = "",
      .help = "The control group that runs live under. Not set: the agent's own." },

    /* --- mqtt --- */
    { AT(mqtt, url), .key = "url", .type = CONF_TEXT, .def = "",
      .help = "mqtt://host:port or mqtts://host:port. Not set: no sensors." },
    { AT(mqtt, username), .key = "username", .type = CONF_TEXT, .def = "",
      .help = "Account at the broker." },
    { AT(mqtt, password_file), .key = "password_file", .type = CONF_PATH, .def = "",
      .help = "File whose first line is the account's password." },
    { AT(mqtt, ca_file), .key = "ca_file", .type = CONF_PATH, .def = "",
      .help =
          "PEM file with the authorities for the broker's certificate. Not set: the system's." },
    { AT(mqtt, cert_file), .key = "cert_file", .type = CONF_PATH, .def = "",
      .help = "The client certificate (PEM), for a broker that asks for one." },
    { AT(mqtt, key_file), .key = "key_file", .type = CONF_PATH, .def = "",
      .help = "Its private key (PEM, without a pass phrase). Not set: the key is in cert_file." },
    { AT(mqtt, session), .key = "session", .type = CONF_TEXT, .def = "agent",
      .help = "The prefix of the MQTT client ids. Use the same on all nodes of a cluster, because\n"
              "they hand sessions over to each other. A cluster that began as a copy of another\n"
              "needs a different prefix." },

    /* --- callbacks --- */
    { AT(callbacks, allow_private), .key = "allow_private", .type = CONF_BOOL, .def = "no",
      .reloadable = true,
      .help =
          "May call-backs go to this machine, to private and to link-local addresses? Whoever may\n"
          "submit a run can then make this node send requests into its own network." },
    { AT(callbacks, ca_file), .key = "ca_file", .type = CONF_PATH, .def = "",
      .help =
          "PEM file with the authorities for the certificates of https receivers. Not set: the\n"
          "system's." },
    { AT(callbacks, timeout_ms), .key = "timeout", .type = CONF_DURATION, .def = "20s", .min = 100,
      .max = UINT64_C(300000), .reloadable = true, .help = "A receiver has this long to answer." },

    /* --- otlp --- */
    { AT(otlp, endpoint), .key = "endpoint", .type = CONF_TEXT, .def = "",
      .help =
          "The collector's address for OTLP over HTTP, such as http://localhost:4318. The agent\n"
          "adds /v1/traces and /v1/logs. Not set: nothing is sent." },
    { AT(otlp, headers_file), .key = "headers_file", .type = CONF_PATH, .def = "",
      .help =
          "A file with headers for the collector, one 'Name: value' in each line. SIGHUP reads\n"
          "it again." },
    { AT(otlp, ca_file), .key = "ca_file", .type = CONF_PATH, .def = "",
      .help =
          "PEM file with the authorities for the collector's certificate. Not set: the system's." },
    { AT(otlp, service_name), .key = "service_name", .type = CONF_TEXT, .def = "agent",
      .reloadable = true, .help = "The name under which the collector shows this cluster." },
    { AT(otlp, logs), .key = "logs", .type = CONF_BOOL, .def = "no", .reloadable = true,
      .help = "Is the end of each attempt's log (stderr) sent, too? Only the run's own secrets\n"
              "are masked in it." },

    /* --- iron --- */
    { AT(iron, network), .key = "network", .type = CONF_CHOICE, .def = "nat", .choices = networks,
      .reloadable = true,
      .help = "The network of a code that is uploaded through /2 for the first time." },
    { AT(iron, task_socket), .key = "task_socket", .type = CONF_BOOL, .def = "yes",
      .reloadable = true,
      .help =
          "Whether tasks on this node find /2 on a socket inside their sandbox, where they can read\n"
          "their project, queue tasks and report progress." },
    { AT(iron, stacks), .key = "stacks", .type = CONF_LIST, .def = "", .reloadable = true,
      .help = "Default images for code packages that name no image, chosen by stack or else by\n"
              "runtime. Example: sh=team/base:1,php-5.6=team/php:5." },
    { AT(iron, encrypted), .key = "encrypted", .type = CONF_CHOICE, .def = "required",
      .choices = demands, .reloadable = true,
      .help =
          "In a project that has the secret iron-decryption-key, a task whose payload does not open\n"
          "with it fails (required), or gets the payload as it is (optional)." },

    /* --- audit --- */
    { AT(audit, max_bytes), .key = "max_bytes", .type = CONF_SIZE, .def = "256MiB", .min = MIB(1),
      .max = MIB(16384), .reloadable = true,
      .help =
          "The size of this node's audit trail, about 270 bytes for each record. Beyond it the\n"
          "oldest records of the prefix that has most are dropped." },

    /* --- log --- */
    { AT(log, level), .key = "level", .type = CONF_CHOICE, .def = "info", .choices = levels,
      .reloadable = true,
      .help = "How much is logged. The launcher, which builds sandboxes, takes a change only\n"
              "when it starts." },
    { AT(log, format), .key = "format", .type = CONF_CHOICE, .def = "text", .choices = formats,
      .help = "Lines for people, or one JSON object per line." },
};

_Static_assert(ARRAY_LEN(keys) <= CONF_KEYS_MAX, "struct conf_seen");

const struct conf_table settings_table = {
    .about =
        "agent.conf - configuration of the agent.\n"
        "\n"
        "A node needs no settings to start, and 'agent init' or 'agent join' writes those of a cluster.\n"
        "These are the ones that most people change:\n"
        "\n"
        "  node.data_dir, node.memory, node.labels: where data is kept, and what this machine offers.\n"
        "  http.listen, http.names: the address and the host names of the API.\n"
        "  registry.upstreams: where images are pulled from.\n"
        "  sandbox.memory, sandbox.timeout, sandbox.network: the defaults of jobs.\n"
        "  volumes, services: the directories and local servers that jobs may use.\n"
        "  store.retention: how long finished runs are kept.\n"
        "\n"
        "Below is every key with its default. Uncomment a line to change it; every key can also be\n"
        "given as --section.key=value. Unknown keys and bad values are errors. Sizes: k, M, G, T and\n"
        "KiB to TiB count in 1024s, kB to TB in 1000s. Behind a value \" # \" begins a comment; quotes\n"
        "round a value are not part of it.\n"
        "\n"
        "When this file is named agent.conf and lies in a directory named agent, as in /etc/agent, the\n"
        "files conf.d/*.conf beside it are read after it, in byte order of their names. A later file\n"
        "wins over an earlier one, and the command line wins over all.",
    .sections = sections,
    .sections_len = ARRAY_LEN(sections),
    .keys = keys,
    .keys_len = ARRAY_LEN(keys),
    .object_size = sizeof(struct settings),
};
