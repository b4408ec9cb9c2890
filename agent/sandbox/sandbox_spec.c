/*
 * Checks, encodes and decodes specs. The blob has "AGSP", a version, the fixed fields, the layers,
 * the strings and the egress destinations. Optional sections follow, each announced by a flag:
 * volumes, newer limits, data (mounts, devices, results), memory reservation, links and ports.
 * A string is a 32-bit length and its bytes, both including the NUL, so that a decoded spec can
 * point into the blob.
 */
#include <errno.h>
#include <string.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/cur.h"
#include "common/insist.h"
#include "common/mem.h"

_Static_assert(SANDBOX_NETWORK_HOST == 1 && SANDBOX_NETWORK_NAT == 2 &&
                   (int)SETTINGS_NETWORK_HOST == (int)SANDBOX_NETWORK_HOST &&
                   (int)SETTINGS_NETWORK_NAT == (int)SANDBOX_NETWORK_NAT,
               "networks");

enum { SPEC_MAGIC = 0x50534741, SPEC_VERSION = 3, SPEC_PATH_MAX = 4096, SPEC_USER_MAX = 256 };
enum {
    SPEC_PAYLOAD = 1,
    SPEC_SECRETS = 2,
    SPEC_ISOLATE = 4,
    SPEC_VOLUMES = 8,
    SPEC_PROCESS_ONE = 16,
    SPEC_NEWER_LIMITS = 32,
    SPEC_DATA = 64,
    SPEC_DOOR = 128, /* two bits: this times the spec's enum sandbox_door value */
    /* limits.memory_learned is set; memory_reserve_bytes follows the data section */
    SPEC_GROWS = 512,
    SPEC_LINKS = 4096,
    SPEC_PORTS = 8192,
    SPEC_PTY = 16384,
    SPEC_TENANT = 65536, /* eight bits: this times tenant_len */
    SPEC_GUARD = 1 << 24,
    SPEC_NO_RETRY = 1 << 25,
    SPEC_KNOWN = SPEC_NO_RETRY | SPEC_GUARD | (2 * SPEC_GROWS - 1) | SPEC_LINKS | SPEC_PORTS |
                 SPEC_PTY | 255 * SPEC_TENANT,
};

static const char *text_of(const char *s)
{
    return s != NULL ? s : "";
}

static bool hostname_ok(const char *s)
{
    size_t n = strlen(s);
    if (n < 1 || n > 63 || s[0] == '-' || s[0] == '.') {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        char c = s[i];
        if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
              c == '-' || c == '.')) {
            return false;
        }
    }
    return true;
}

#define WORD(member, least, most) \
    { \
        .record = #member, .at = offsetof(struct sandbox_limits, member), \
        .size = sizeof(((struct sandbox_limits *)NULL)->member), .min = (least), .max = (most) \
    }
/* The limits in their encoded order, with the ranges that the launcher enforces on any spec from
 * the agent process. `record` is the name used in error messages. Limits that were added to
 * common/limits.h later are not listed here: see newer_limits(). */
static const struct limits_row words[] = {
    WORD(memory_bytes, 1u << 20, UINT64_C(1) << 50),
    WORD(cpus_milli, 0, 10000000),
    WORD(cpu_weight, 0, SANDBOX_WEIGHT_MAX),
    WORD(pids, 2, 4194304),
    WORD(disk_bytes, 1u << 16, UINT64_C(1) << 50),
    WORD(disk_inodes, 64, UINT64_C(1) << 40),
    WORD(shm_bytes, 4096, UINT64_C(1) << 50),
    WORD(nofile, 16, 1u << 30),
    WORD(core_bytes, 0, UINT64_C(1) << 50),
    WORD(timeout_ms, 0, UINT64_C(1) << 40),
    WORD(grace_ms, 0, UINT64_C(1) << 40),
    WORD(output_bytes, 0, UINT64_C(1) << 50),
    WORD(log_bytes, 1024, UINT64_C(1) << 40),
    WORD(output_truncate, 0, 1),
    WORD(network, 0, SANDBOX_NETWORK_NAT),
    WORD(cache, 0, SANDBOX_CACHE_CLASSES - 1),
    { .size = 0 },
};

/* Returns the first row of limits_table after the one for `isolate`. The limits from that row on
 * are encoded in an optional section, which is present only if one of them is not 0. */
static const struct limits_row *newer_limits(void)
{
    const struct limits_row *r = limits_table;
    while (r->size != 0 && r->at <= offsetof(struct sandbox_limits, isolate)) {
        r++;
    }
    return r;
}

static bool has_newer(const struct sandbox_limits *l)
{
    bool has = false;
    for (const struct limits_row *r = newer_limits(); r->size != 0; r++) {
        has = has || limits_get(l, r) != 0;
    }
    return has;
}

static int limits_check(const struct limits_row *r, const struct sandbox_limits *l, struct err *e)
{
    for (; r->size != 0; r++) {
        uint64_t value = limits_get(l, r);
        if (value < r->min || value > r->max) {
            return err_say(e, -EINVAL,
                           "the sandbox's setting '%s' is %llu; it must be %llu to %llu", r->record,
                           (unsigned long long)value, (unsigned long long)r->min,
                           (unsigned long long)r->max);
        }
    }
    return 0;
}

static int env_check(const struct sandbox_spec *s, struct err *e)
{
    for (size_t i = 0; i < s->env_len; i++) {
        const char *eq = strchr(s->env[i], '=');
        if (eq == NULL || eq == s->env[i] || eq - s->env[i] > SANDBOX_ENV_NAME_MAX) {
            return err_say(e, -EINVAL, "environment entry %zu is not NAME=value", i + 1);
        }
    }
    return 0;
}

bool sandbox_spec_has_outfit(const struct sandbox_spec *s)
{
    return s->limits.on_disk || s->mounts_len != 0 || text_of(s->devices)[0] != '\0';
}

bool sandbox_spec_makes_layer(const struct sandbox_spec *s)
{
    return str_eqs(str_of(s->files), NEEDS_FILES_LAYER);
}

static bool has_data(const struct sandbox_spec *s)
{
    return s->mounts_len != 0 || text_of(s->devices)[0] != '\0' || text_of(s->files)[0] != '\0';
}

static bool mount_ok(const struct sandbox_spec *s, const struct needs_mount *m)
{
    const bool cache_ok = m->cache_bytes >= NEEDS_DISK_MIN && m->cache_bytes <= NEEDS_DISK_MAX &&
                          text_of(s->job)[0] != '\0';
    return str_is_name(str_of(m->name)) && needs_place_problem(str_of(m->at)) == NULL &&
           (m->path[0] == '\0' || needs_is_below(str_of(m->path))) &&
           (m->cache_bytes == 0 || cache_ok);
}

static int data_check(const struct sandbox_spec *s, struct err *e)
{
    const struct str job = str_of(s->job);
    const struct str files = str_of(s->files);
    if ((job.n != 0 && !str_is_name(job)) || s->mounts_len > NEEDS_MOUNTS_MAX ||
        str_of(s->devices).n > SANDBOX_DEVICES_MAX ||
        (files.n != 0 && !sandbox_spec_makes_layer(s) && needs_place_problem(files) != NULL)) {
        return err_say(
            e, -EINVAL,
            "internal error: the sandbox's job, mounts, devices or files are out of range");
    }
    for (size_t i = 0; i < s->mounts_len; i++) {
        if (!mount_ok(s, &s->mounts[i])) {
            return err_say(e, -EINVAL, "mount %zu has an invalid name, path or size", i + 1);
        }
    }
    return 0;
}

const char *sandbox_spec_named_payload(const struct sandbox_spec *s)
{
    static const char start[] = "PAYLOAD_FILE=" SANDBOX_PAYLOAD_DIR;

    for (size_t i = 0; i < s->env_len; i++) {
        const struct str entry = str_of(s->env[i]);
        const struct str name = str_slice(entry, strlen(start), SIZE_MAX);
        if (str_starts(entry, start) && str_find(name, '/') < 0 && needs_is_below(name)) {
            return strchr(entry.p, '/');
        }
    }
    return NULL;
}

static int links_check(const struct sandbox_spec *s, struct err *e)
{
    if (s->secret_links_len > (s->secrets ? SANDBOX_SECRETS_MAX : 0)) {
        return err_say(e, -EINVAL, "internal error: the sandbox has more links than secrets");
    }
    for (size_t i = 0; i < s->secret_links_len; i++) {
        struct str path = str_of(s->secret_links[i]);
        struct str file = STR("");
        (void)str_split(&path, '=', &file);
        if (!str_is_name(file) || needs_secret_place_problem(path) != NULL) {
            return err_say(e, -EINVAL, "the link to secret %zu has an invalid name or path", i + 1);
        }
    }
    return 0;
}

/* Checks the worker's socket, the ports and the pty. The first two need a private loopback, which a
 * sandbox on the host's network does not have. */
static int sockets_check(const struct sandbox_spec *s, struct err *e)
{
    const bool on_host = s->limits.network == SANDBOX_NETWORK_HOST;

    if (sandbox_door_is_workers(s->door) && on_host) {
        return err_say(e, -EINVAL, "a worker cannot have the host's network");
    }
    if (s->ports_len > (on_host ? 0 : SANDBOX_PORTS_MAX)) {
        return err_say(e, -EINVAL,
                       "the sandbox has too many ports: at most %d are allowed, and none on the "
                       "host's network",
                       SANDBOX_PORTS_MAX);
    }
    return s->pty && s->door != SANDBOX_DOOR_TERMINAL
               ? err_say(e, -EINVAL,
                         "a pseudo-terminal was requested, but only a debug run can have one")
               : 0;
}

int sandbox_spec_check(const struct sandbox_spec *s, struct err *e)
{
    if (ulid_is_zero(s->run) || s->attempt < 1 || s->attempt > SANDBOX_ATTEMPT_MAX) {
        return err_say(e, -EINVAL, "internal error: the sandbox's run or attempt is out of range");
    }
    if (s->argv_len < 1 || s->argv_len > SANDBOX_ARGS_MAX) {
        return err_say(e, -EINVAL, "no command, or more than %d arguments", SANDBOX_ARGS_MAX);
    }
    if (s->argv[0][0] == '\0') {
        return err_say(e, -EINVAL, "the command's name is empty");
    }
    if (s->env_len > SANDBOX_ENV_MAX) {
        return err_say(e, -EINVAL, "more than %d environment entries", SANDBOX_ENV_MAX);
    }
    if (s->layers_len < 1 || s->layers_len > SANDBOX_LAYERS_MAX) {
        return err_say(e, -EINVAL, "the image has %zu layers; expected 1 to %d", s->layers_len,
                       SANDBOX_LAYERS_MAX);
    }
    for (size_t i = 0; i < s->layers_len; i++) {
        if (digest_len(s->layers[i].algo) == 0) {
            return err_say(e, -EINVAL, "layer %zu has no digest", i + 1);
        }
    }
    const char *dir = text_of(s->workdir);
    if ((dir[0] != '\0' && dir[0] != '/') || strlen(dir) >= SPEC_PATH_MAX) {
        return err_say(e, -EINVAL, "the working directory is not an absolute path");
    }
    if (s->volumes_len > SANDBOX_VOLUMES_MAX) {
        return err_say(e, -EINVAL, "more than %d volumes", SANDBOX_VOLUMES_MAX);
    }
    for (size_t i = 0; i < s->volumes_len; i++) {
        if (s->volumes[i][0] != '/' || strlen(s->volumes[i]) >= SPEC_PATH_MAX) {
            return err_say(e, -EINVAL, "volume %zu is not an absolute path", i + 1);
        }
    }
    if (strlen(text_of(s->user)) >= SPEC_USER_MAX) {
        return err_say(e, -EINVAL, "the user's name is too long");
    }
    if (!hostname_ok(text_of(s->hostname))) {
        return err_say(e, -EINVAL, "the host name is not 1 to 63 letters, digits, '-' or '.'");
    }
    if (s->stop_signal < 1 || s->stop_signal > 64) {
        return err_say(e, -EINVAL, "stop signal %d is not 1 to 64", s->stop_signal);
    }
    int rc = env_check(s, e);
    rc = rc < 0 ? rc : data_check(s, e);
    rc = rc < 0 ? rc : links_check(s, e);
    rc = rc < 0 ? rc : sockets_check(s, e);
    rc = rc < 0 ? rc : limits_check(words, &s->limits, e);
    rc = rc < 0 ? rc : limits_check(newer_limits(), &s->limits, e);
    if (rc == 0 && s->limits.network != SANDBOX_NETWORK_NAT &&
        (s->egress.limited || s->egress.nets_len != 0)) {
        rc = err_say(e, -EINVAL, "egress rules need network \"nat\"");
    }
    return rc < 0 ? rc : sandbox_egress_check(&s->egress, e);
}

static void add_text(struct buf *out, const char *s)
{
    size_t n = strlen(s) + 1;
    buf_add_le32(out, n < UINT32_MAX ? (uint32_t)n : UINT32_MAX);
    buf_add(out, s, n);
}

static void add_limits(struct buf *out, const struct limits_row *r, const struct sandbox_limits *l)
{
    for (; r->size != 0; r++) {
        buf_add_le64(out, limits_get(l, r));
    }
}

static void add_data(struct buf *out, const struct sandbox_spec *s)
{
    add_text(out, text_of(s->job));
    add_text(out, text_of(s->devices));
    add_text(out, text_of(s->files));
    buf_add_le32(out, (uint32_t)s->mounts_len);
    for (size_t i = 0; i < s->mounts_len; i++) {
        const struct needs_mount *m = &s->mounts[i];
        add_text(out, m->name);
        add_text(out, m->at);
        add_text(out, m->path);
        buf_add_le64(out, m->cache_bytes);
        buf_add_u8(out, (m->read_only ? 1 : 0) | (m->optional ? 2 : 0));
    }
}

/* Appends the blob's last two sections, secret links and ports. An empty list is omitted. */
static void add_links_and_ports(struct buf *out, const struct sandbox_spec *s)
{
    if (s->secret_links_len != 0) {
        buf_add_le32(out, (uint32_t)s->secret_links_len);
    }
    for (size_t i = 0; i < s->secret_links_len; i++) {
        add_text(out, s->secret_links[i]);
    }
    if (s->ports_len != 0) {
        buf_add_le32(out, (uint32_t)s->ports_len);
    }
    for (size_t i = 0; i < s->ports_len; i++) {
        buf_add_le32(out, s->ports[i]);
    }
}

static uint32_t flags_of(const struct sandbox_spec *s)
{
    return (s->payload ? SPEC_PAYLOAD : 0u) | (s->secrets ? SPEC_SECRETS : 0u) |
           (s->limits.isolate ? SPEC_ISOLATE : 0u) | (s->volumes_len != 0 ? SPEC_VOLUMES : 0u) |
           (s->process_one ? SPEC_PROCESS_ONE : 0u) |
           (has_newer(&s->limits) ? SPEC_NEWER_LIMITS : 0u) |
           (s->limits.memory_learned ? SPEC_GROWS : 0u) | (has_data(s) ? SPEC_DATA : 0u) |
           (s->secret_links_len != 0 ? SPEC_LINKS : 0u) | (s->ports_len != 0 ? SPEC_PORTS : 0u) |
           (s->pty ? SPEC_PTY : 0u) | SPEC_DOOR * (unsigned)s->door |
           SPEC_TENANT * (unsigned)s->tenant_len | (s->guards_disk ? SPEC_GUARD : 0u) |
           (s->has_no_retry ? SPEC_NO_RETRY : 0u);
}

int sandbox_spec_encode(const struct sandbox_spec *s, struct buf *out, struct err *e)
{
    int rc = sandbox_spec_check(s, e);
    if (rc < 0) {
        return rc;
    }
    size_t before = out->len;
    buf_add_le32(out, SPEC_MAGIC);
    buf_add_le32(out, SPEC_VERSION);
    buf_add(out, s->run.b, sizeof(s->run.b));
    buf_add_le32(out, s->attempt);
    buf_add_le32(out, (uint32_t)s->argv_len);
    buf_add_le32(out, (uint32_t)s->env_len);
    buf_add_le32(out, (uint32_t)s->layers_len);
    buf_add_le32(out, (uint32_t)s->stop_signal);
    buf_add_le32(out, flags_of(s));
    add_limits(out, words, &s->limits);
    for (size_t i = 0; i < s->layers_len; i++) {
        buf_add_le32(out, (uint32_t)s->layers[i].algo);
        buf_add(out, s->layers[i].b, digest_len(s->layers[i].algo));
    }
    add_text(out, text_of(s->workdir));
    add_text(out, text_of(s->user));
    add_text(out, text_of(s->hostname));
    for (size_t i = 0; i < s->argv_len; i++) {
        add_text(out, s->argv[i]);
    }
    for (size_t i = 0; i < s->env_len; i++) {
        add_text(out, s->env[i]);
    }
    sandbox_egress_encode(&s->egress, out);
    if (s->volumes_len != 0) {
        buf_add_le32(out, (uint32_t)s->volumes_len);
    }
    for (size_t i = 0; i < s->volumes_len; i++) {
        add_text(out, s->volumes[i]);
    }
    if (has_newer(&s->limits)) {
        add_limits(out, newer_limits(), &s->limits);
    }
    if (has_data(s)) {
        add_data(out, s);
    }
    if (s->limits.memory_learned) {
        buf_add_le64(out, s->limits.memory_reserve_bytes);
    }
    add_links_and_ports(out, s);
    if (buf_error(out) < 0 || out->len - before > SANDBOX_SPEC_MAX) {
        return err_say(e, -E2BIG, "arguments and environment take more than %d KiB",
                       SANDBOX_SPEC_MAX / 1024);
    }
    return 0;
}

/* Reads a string that points into the blob. On malformed input, sets c->failed and returns NULL. */
static const char *get_text(struct cur *c)
{
    uint32_t n = cur_le32(c);
    struct str s = cur_bytes(c, n);
    if (!cur_ok(c) || n == 0 || memchr(s.p, '\0', n) != s.p + n - 1) {
        c->failed = true;
        return NULL;
    }
    return s.p;
}

static void get_limits(struct cur *c, const struct limits_row *r, struct sandbox_limits *l)
{
    for (; r->size != 0; r++) {
        uint64_t value = cur_le64(c);
        c->failed = c->failed || (r->size == 1 && value > r->max);
        limits_set(l, r, value);
    }
}

static void get_strings(struct cur *c, size_t n, const char *const **ret)
{
    /* One extra element, because execve() needs a terminating NULL. */
    const char **v = mem_calloc(n + 1, sizeof(*v));
    for (size_t i = 0; i < n; i++) {
        v[i] = get_text(c);
        if (v[i] == NULL) {
            break;
        }
    }
    *ret = v;
}

static void get_layers(struct cur *c, struct sandbox_spec *s)
{
    struct digest *layers = mem_calloc(s->layers_len, sizeof(*layers));
    s->layers = layers;
    for (size_t i = 0; i < s->layers_len; i++) {
        uint32_t algo = cur_le32(c);
        if (algo != DIGEST_SHA256 && algo != DIGEST_SHA512) {
            c->failed = true;
            break;
        }
        layers[i].algo = (enum digest_algo)algo;
        cur_copy(c, layers[i].b, digest_len(layers[i].algo));
    }
}

void sandbox_spec_release(struct sandbox_spec *s)
{
    /* sandbox_spec_decode() allocated these arrays. The unions only cast const away. */
    union {
        const void *in;
        void *out;
    } argv = { .in = s->argv }, env = { .in = s->env }, layers = { .in = s->layers },
      nets = { .in = s->egress.nets }, volumes = { .in = s->volumes }, mounts = { .in = s->mounts },
      links = { .in = s->secret_links };
    mem_free(links.out);
    mem_free(argv.out);
    mem_free(env.out);
    mem_free(layers.out);
    mem_free(nets.out);
    mem_free(volumes.out);
    mem_free(mounts.out);
    *s = (struct sandbox_spec){ 0 };
}

/* Reads a 32-bit value from 1 to max. If it is out of range, sets c->failed and returns 0. */
static size_t get_length(struct cur *c, size_t max)
{
    const uint32_t n = cur_le32(c);
    c->failed = c->failed || n < 1 || n > max;
    return cur_ok(c) ? n : 0;
}

static void get_volumes(struct cur *c, struct sandbox_spec *s)
{
    s->volumes_len = get_length(c, SANDBOX_VOLUMES_MAX);
    get_strings(c, s->volumes_len, &s->volumes);
}

static void get_links_and_ports(struct cur *c, uint32_t flags, struct sandbox_spec *s)
{
    if ((flags & SPEC_LINKS) != 0) {
        s->secret_links_len = get_length(c, SANDBOX_SECRETS_MAX);
        get_strings(c, s->secret_links_len, &s->secret_links);
    }
    s->ports_len = (flags & SPEC_PORTS) != 0 ? get_length(c, SANDBOX_PORTS_MAX) : 0;
    for (size_t i = 0; i < s->ports_len; i++) {
        s->ports[i] = (uint16_t)get_length(c, UINT16_MAX);
    }
}

static void get_text_into(struct cur *c, char *dst, size_t cap)
{
    c->failed = str_copy(dst, cap, str_of(get_text(c))) < 0 || c->failed;
}

static void get_data(struct cur *c, struct sandbox_spec *s)
{
    s->job = get_text(c);
    s->devices = get_text(c);
    s->files = get_text(c);
    const uint32_t n = cur_le32(c);
    c->failed = c->failed || n > NEEDS_MOUNTS_MAX;
    struct needs_mount *mounts = mem_calloc(cur_ok(c) ? n + 1 : 1, sizeof(*mounts));
    s->mounts = mounts;
    while (cur_ok(c) && s->mounts_len < n) {
        struct needs_mount *m = &mounts[s->mounts_len++];
        get_text_into(c, m->name, sizeof(m->name));
        get_text_into(c, m->at, sizeof(m->at));
        get_text_into(c, m->path, sizeof(m->path));
        m->cache_bytes = cur_le64(c);
        const uint8_t flags = cur_u8(c);
        m->read_only = (flags & 1) != 0;
        m->optional = (flags & 2) != 0;
        c->failed = c->failed || flags > 3;
    }
    c->failed = c->failed || !has_data(s);
}

static void decode_body(struct cur *c, uint32_t flags, struct sandbox_spec *s)
{
    get_layers(c, s);
    s->workdir = get_text(c);
    s->user = get_text(c);
    s->hostname = get_text(c);
    get_strings(c, s->argv_len, &s->argv);
    get_strings(c, s->env_len, &s->env);
    if (cur_ok(c)) {
        sandbox_egress_decode(c, &s->egress);
    }
    if (cur_ok(c) && (flags & SPEC_VOLUMES) != 0) {
        get_volumes(c, s);
    }
    if ((flags & SPEC_NEWER_LIMITS) != 0) {
        get_limits(c, newer_limits(), &s->limits);
        c->failed = c->failed || !has_newer(&s->limits);
    }
    if ((flags & SPEC_DATA) != 0) {
        get_data(c, s);
    }
    if ((flags & SPEC_GROWS) != 0) {
        s->limits.memory_learned = 1;
        s->limits.memory_reserve_bytes = cur_le64(c);
    }
    get_links_and_ports(c, flags, s);
}

int sandbox_spec_decode(const void *p, size_t n, struct sandbox_spec *ret, struct err *e)
{
    struct cur c;
    struct sandbox_spec s = { 0 };
    cur_init(&c, p, n);
    if (n > SANDBOX_SPEC_MAX || cur_le32(&c) != SPEC_MAGIC || cur_le32(&c) != SPEC_VERSION) {
        return err_say(e, -EINVAL, "internal error: the sandbox's spec has an unknown format");
    }
    cur_copy(&c, s.run.b, sizeof(s.run.b));
    s.attempt = cur_le32(&c);
    s.argv_len = cur_le32(&c);
    s.env_len = cur_le32(&c);
    s.layers_len = cur_le32(&c);
    s.stop_signal = (int)(cur_le32(&c) & 0xffff);
    uint32_t flags = cur_le32(&c);
    s.payload = (flags & SPEC_PAYLOAD) != 0;
    s.secrets = (flags & SPEC_SECRETS) != 0;
    s.process_one = (flags & SPEC_PROCESS_ONE) != 0;
    s.tenant_len = (uint8_t)(flags / SPEC_TENANT);
    s.guards_disk = (flags & SPEC_GUARD) != 0;
    s.has_no_retry = (flags & SPEC_NO_RETRY) != 0;
    s.pty = (flags & SPEC_PTY) != 0;
    get_limits(&c, words, &s.limits);
    s.limits.isolate = (flags & SPEC_ISOLATE) != 0;
    if (!cur_ok(&c) || (flags & ~(uint32_t)SPEC_KNOWN) != 0 || s.argv_len < 1 ||
        s.argv_len > SANDBOX_ARGS_MAX || s.env_len > SANDBOX_ENV_MAX || s.layers_len < 1 ||
        s.layers_len > SANDBOX_LAYERS_MAX) {
        return err_say(e, -EINVAL, "internal error: the sandbox's spec is broken");
    }
    s.door = (enum sandbox_door)(flags % SPEC_GROWS / SPEC_DOOR);
    decode_body(&c, flags, &s);
    int rc = 0;
    if (!cur_done(&c)) {
        rc = err_say(e, -EINVAL, "internal error: the sandbox's spec is broken");
    } else {
        rc = sandbox_spec_check(&s, e);
    }
    if (rc < 0) {
        sandbox_spec_release(&s);
        return rc;
    }
    *ret = s;
    return 0;
}

void sandbox_limits_default(const struct settings_sandbox *s, struct sandbox_limits *ret)
{
    *ret = (struct sandbox_limits){
        .memory_bytes = s->memory,
        .cpus_milli = s->cpus_milli,
        .pids = s->pids,
        .disk_bytes = s->disk_bytes,
        .disk_inodes = s->disk_inodes,
        .shm_bytes = s->shm_bytes != 0 ? s->shm_bytes : s->memory,
        .nofile = s->nofile,
        .core_bytes = s->core_bytes,
        .timeout_ms = s->timeout_ms,
        .grace_ms = s->grace_ms,
        .output_bytes = s->output_bytes,
        .log_bytes = s->log_bytes,
        .network = (uint8_t)s->network,
    };
}

void sandbox_dir_name(struct ulid run, uint32_t attempt, char dst[SANDBOX_DIR_CAP])
{
    memcpy(dst, ULID_TEXT(run), ULID_TEXT_LEN);
    size_t at = ULID_TEXT_LEN;
    dst[at++] = '.';
    char digits[12];
    size_t n = 0;
    do {
        digits[n++] = (char)('0' + attempt % 10);
        attempt /= 10;
    } while (attempt != 0);
    while (n > 0) {
        dst[at++] = digits[--n];
    }
    dst[at] = '\0';
}

int sandbox_dir_parse(struct str name, struct ulid *ret_run, uint32_t *ret_attempt)
{
    struct ulid run;
    uint64_t attempt;
    if (name.n < ULID_TEXT_LEN + 2 || name.p[ULID_TEXT_LEN] != '.' ||
        ulid_parse(str_slice(name, 0, ULID_TEXT_LEN), &run) < 0 || ulid_is_zero(run) ||
        str_u64_in(str_slice(name, ULID_TEXT_LEN + 1, name.n), 1, SANDBOX_ATTEMPT_MAX, &attempt) <
            0) {
        return -EINVAL;
    }
    char again[SANDBOX_DIR_CAP];
    sandbox_dir_name(run, (uint32_t)attempt, again);
    if (!str_eqs(name, again)) {
        return -EINVAL; /* we never write lower case or leading zeroes */
    }
    *ret_run = run;
    *ret_attempt = (uint32_t)attempt;
    return 0;
}
