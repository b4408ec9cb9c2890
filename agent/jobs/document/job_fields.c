/* The field table of a job's document. It drives the parser (job_parse.c), the writer, copying,
 * freeing, the initial record of a run, and the check for cluster members of older releases. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

/* --- writers --- */

static const void *member_of(const struct fields_row *f, const void *job)
{
    return (const char *)job + f->at;
}

static void w_string(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_kv_cstr(w, f->name.p, *(char *const *)member_of(f, s));
}

static void w_json(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_kv_raw(w, f->name.p, str_of(*(char *const *)member_of(f, s)));
}

static void w_list(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct job_list *l = member_of(f, s);

    json_kv_arr(w, f->name.p);
    for (size_t i = 0; i < l->n; i++) {
        json_w_cstr(w, l->v[i]);
    }
    json_w_end(w);
}

static void w_init(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_kv_bool(w, f->name.p, fields_get(f, s) == JOB_INIT_AGENT);
}

static void w_secrets(struct json_w *w, const struct fields_row *f, const void *s)
{
    job_w_secrets(w, s, (f->flags & FIELDS_EXTERNAL) != 0);
}

static void w_rates(struct json_w *w, const struct fields_row *f, const void *s)
{
    job_w_rates(w, s);
}

void job_w_size(struct json_w *w, const char *key, uint64_t bytes, bool is_said)
{
    enum { MIB = 1024 * 1024 };
    char text[32];

    if (bytes == 0) {
        return;
    }
    if (!is_said) {
        json_kv_u64(w, key, bytes);
    } else if (bytes % MIB == 0) {
        (void)snprintf(text, sizeof text, "%" PRIu64 "MiB", bytes / MIB);
        json_kv_cstr(w, key, text);
    } else {
        (void)snprintf(text, sizeof text, "%" PRIu64, bytes);
        json_kv_cstr(w, key, text);
    }
}

/* These three limits are written first, because equal documents must give equal text in all
 * releases. */
static const char *const first_limits[] = { "network", "timeout", "grace" };

static bool is_first(const char *field)
{
    bool first = false;

    for (size_t i = 0; i < ARRAY_LEN(first_limits); i++) {
        first = first || strcmp(field, first_limits[i]) == 0;
    }
    return first;
}

static void w_limits(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct run_limits *l = &((const struct job *)s)->limits;

    for (size_t i = 0; i < ARRAY_LEN(first_limits); i++) {
        job_w_limit(w, first_limits[i], limits_find(str_of(first_limits[i])), l);
    }
    for (const struct limits_row *r = limits_table; r->size != 0; r++) {
        if (r->document != NULL && strcmp(r->document, "memory") == 0) {
            job_w_size(w, "memory", l->memory_bytes, l->memory_said);
        } else if (r->document != NULL && strcmp(r->document, "disk") == 0) {
            job_w_disk(w, l);
        } else if (r->document != NULL && !is_first(r->document)) {
            job_w_limit(w, r->document, r, l);
        }
    }
}

/* --- the table --- */

#define JOB(...) FIELD(job, __VA_ARGS__)
#define STRING(member, key) \
    .owns = JOB_OWNS_STRING, \
    .row = JOB(member, key, CUSTOM, .flags = FIELDS_OMIT, .write = w_string)
#define JSON(member, key) \
    .owns = JOB_OWNS_STRING, .row = JOB(member, key, CUSTOM, .flags = FIELDS_OMIT, .write = w_json)
#define LIST(member, key, ...) .owns = JOB_OWNS_LIST, .row = JOB(member, key, CUSTOM, __VA_ARGS__)
#define LIST_IF(member, key, given) LIST(member, key, .write = w_list, FIELDS_IF(job, given, 1))
#define IN_RUN(member) .in_run = { FIELDS_AT(run, member) }

/* The fields of a job's document. Equal jobs must give equal JSON text in all releases, so rows
 * keep their order, and a new row has FIELDS_OMIT. A limit of common/limits.h needs no row. */
const struct job_field job_fields[] = {
    { JOB(name, "name", TEXT, .flags = FIELDS_OMIT), M_ALL, .read = job_parse_name, IN_RUN(job) },
    { STRING(description, "description"), M_JOB, .read = job_parse_description },
    { JOB(image, "image", TEXT), M_DEFINES, .read = job_parse_image, IN_RUN(image) },
    { JOB(image_digest, "image_digest", DIGEST, .flags = FIELDS_OMIT), .modes = 0,
      .read = job_parse_image_digest },
    { LIST_IF(entrypoint, "entrypoint", has_entrypoint), M_DEFINES, .read = job_parse_entrypoint },
    { LIST_IF(command, "command", has_command), M_ALL, .read = job_parse_command },
    { LIST(env, "env", .write = job_w_env), M_ALL, .read = job_parse_env },
    { STRING(workdir, "workdir"), M_DEFINES, .read = job_parse_workdir },
    { STRING(user, "user"), M_DEFINES, .read = job_parse_user },
    { JOB(hostname, "hostname", TEXT, .flags = FIELDS_OMIT), M_DEFINES,
      .read = job_parse_hostname },
    { JOB(stop_signal, "stop_signal", CUSTOM, .flags = FIELDS_OMIT, .write = job_w_signal),
      M_DEFINES, .read = job_parse_stop_signal },
    { JOB(init, "init", CUSTOM, .flags = FIELDS_OMIT, .write = w_init), M_DEFINES,
      .read = job_parse_init },
    /* The resource limits. w_limits(), in the row "network", writes all of them; the other rows
     * only parse. */
    { JOB(limits.network, "network", CUSTOM, .write = w_limits), M_DEFINES,
      .read = job_parse_network },
    { JOB(limits.timeout_ms, "timeout", CUSTOM), M_ALL, .read = job_parse_limit },
    { JOB(limits.memory_bytes, "memory", CUSTOM), M_ALL, .read = job_parse_memory },
    { JOB(limits.cpus_milli, "cpus", CUSTOM), M_ALL, .read = job_parse_limit },
    { JOB(limits.disk_bytes, "disk", CUSTOM), M_DEFINES, .read = job_parse_disk },
    { JOB(needs, "mounts", CUSTOM, .flags = FIELDS_OMIT, .write = job_w_needs), M_DEFINES,
      .read = job_parse_mounts, .owns = JOB_OWNS_NEEDS },
    { FIELD_KEY("devices", CUSTOM), M_DEFINES, .read = job_parse_devices },
    { STRING(files, "files"), M_DEFINES, .read = job_parse_files },
    { JOB(worker.speaks, "worker", CUSTOM, .flags = FIELDS_OMIT), M_JOB, .read = job_parse_worker,
      .members = job_worker_fields },
    { LIST_IF(egress, "egress", has_egress), M_DEFINES, .read = job_parse_egress },
    { LIST(secrets, "secrets", .flags = FIELDS_OMIT | FIELDS_INTERNAL, .write = w_secrets), M_JOB,
      .read = job_parse_secrets },
    { JOB(secrets, "secrets", CUSTOM, .flags = FIELDS_OMIT | FIELDS_EXTERNAL, .write = w_secrets),
      .modes = 0 },
    /* Stored documents have these two fields next to "secrets". Users write the values inside
     * "secrets". */
    { LIST(secret_modes, "secrets.mode", .flags = FIELDS_OMIT | FIELDS_INTERNAL,
           .write = job_w_env),
      .modes = 0, .read = job_parse_secret_modes },
    { LIST(secret_places, "secrets.at", .flags = FIELDS_OMIT | FIELDS_INTERNAL, .write = job_w_env),
      .modes = 0, .read = job_parse_secret_places },
    { LIST(submits, "submits", .flags = FIELDS_OMIT, .write = w_list), M_JOB,
      .read = job_parse_submits },
    { LIST(services, "services", .flags = FIELDS_OMIT, .write = job_w_services), M_JOB,
      .read = job_parse_services },
    { FIELD_KEY("retries", CUSTOM), M_DEFINES, .read = job_parse_retries,
      .members = job_retries_fields },
    { JOB(policy.queue_timeout_ms, "queue_timeout", MILLI, .max = 30 * JOB_DAY_MS,
          .flags = FIELDS_OMIT),
      M_DEFINES, .is_duration = true },
    { JOB(policy.concurrency, "concurrency", UINT, .max = 100000, .flags = FIELDS_OMIT),
      .modes = M_JOB },
    { JOB(policy.concurrency_per_key, "concurrency_per_key", UINT, .max = 100000,
          .flags = FIELDS_OMIT),
      .modes = M_JOB },
    { JOB(rate.starts, "rate", CUSTOM, .write = w_rates), M_JOB, .read = job_parse_rate },
    { JOB(rate_per_key.starts, "rate_per_key", CUSTOM), M_JOB, .read = job_parse_rate_per_key },
    { JOB(output_type, "output_type", TEXT, .flags = FIELDS_OMIT), M_JOB,
      .read = job_parse_output_type },
    { JOB(policy.priority, "priority", UINT, .max = 100), .modes = M_ALL },
    { LIST(require, "require", .write = w_list), M_ALL, .read = job_parse_require },
    { LIST(prefer, "prefer", .flags = FIELDS_OMIT, .write = w_list), M_DEFINES,
      .read = job_parse_prefer },
    { JOB(wait_for_node, "wait_for_node", BOOL, .flags = FIELDS_OMIT), .modes = M_DEFINES },
    { JOB(labels, "labels", JSON_OBJECT), M_ALL, .read = job_parse_labels, IN_RUN(labels) },
    { STRING(profile_key, "profile_key"), M_JOB, .read = job_parse_profile },
    { JOB(step, "step", TEXT, .flags = FIELDS_OMIT), M_ONCE, IN_RUN(step), .since = PROTOCOL_0_7 },
    { JSON(triggers, "triggers"), M_JOB, .read = job_parse_triggers },
    { JSON(trigger_options, "trigger_options"), M_JOB, .read = job_parse_trigger_options },
    { LIST_IF(callers, "callers", has_callers), M_JOB, .read = job_parse_callers },
    { JSON(callbacks, "callbacks"), M_DEFINES, .read = job_parse_callbacks },
    { JSON(iron, "iron"), M_JOB, .read = job_parse_iron },
    { JOB(trigger_ids, "trigger_ids", CUSTOM, .flags = FIELDS_OMIT | FIELDS_INTERNAL,
          .write = w_json),
      .modes = 0, .read = job_parse_trigger_ids, .owns = JOB_OWNS_STRING },
    /* "delivery" describes the web hook request of one run, and appears only in stored documents.
     */
    { JOB(delivery, "delivery", CUSTOM, .flags = FIELDS_OMIT | FIELDS_INTERNAL, .write = w_json),
      .modes = 0, .read = job_parse_delivery, .owns = JOB_OWNS_STRING },
    { LIST(given, "given", .flags = FIELDS_OMIT | FIELDS_INTERNAL, .write = w_list), .modes = 0,
      .read = job_parse_given },
    /* These fields are options of one run, and are never written. */
    { FIELD_KEY("args", CUSTOM), M_OVER, .read = job_parse_args },
    { JOB(delay_ms, "delay", CUSTOM), M_RUN, .read = job_parse_delay },
    { JOB(at_us, "at", CUSTOM), M_RUN, .read = job_parse_at },
    { JOB(size, "size", CUSTOM), M_RUN, .read = job_parse_input_size, IN_RUN(size) },
    { JOB(payload, "payload", CUSTOM), M_RUN, .read = job_parse_payload, .owns = JOB_OWNS_STRING },
    { FIELD_KEY("payload_base64", CUSTOM), M_RUN, .read = job_parse_payload_base64 },
    { .modes = 0 },
};

/* --- freeing and copying --- */

static void release(const struct job_field *table, struct job *j)
{
    JOB_FIELDS_EACH (f, table) {
        void *at = (char *)j + f->row.at;
        if (f->members != NULL) {
            release(f->members, j);
        } else if (f->owns == JOB_OWNS_LIST) {
            job_list_release(at);
        } else if (f->owns != JOB_OWNS_NOTHING) {
            mem_free(*(void **)at);
        }
    }
}

struct job *job_free(struct job *j)
{
    if (j != NULL) {
        release(job_fields, j);
        mem_free(j);
    }
    return NULL;
}

/* Replaces the pointers that j shares with another job by copies. */
static void make_own(const struct job_field *table, struct job *j)
{
    JOB_FIELDS_EACH (f, table) {
        void *at = (char *)j + f->row.at;
        if (f->members != NULL) {
            make_own(f->members, j);
        } else if (f->owns == JOB_OWNS_LIST) {
            const struct job_list from = *(struct job_list *)at;
            *(struct job_list *)at = (struct job_list){ 0 };
            for (size_t i = 0; i < from.n; i++) {
                job_list_add(at, str_of(from.v[i]));
            }
        } else if (f->owns != JOB_OWNS_NOTHING && *(void **)at != NULL) {
            void **p = at;
            *p = f->owns == JOB_OWNS_NEEDS ? mem_dup(*p, sizeof *j->needs) : mem_strdup(*p);
        }
    }
}

struct job *job_dup(const struct job *j)
{
    struct job *d = mem_dup(j, sizeof *j);

    d->has_payload = false;
    d->payload = NULL;
    d->payload_len = 0;
    make_own(job_fields, d);
    return d;
}

/* --- as JSON --- */

static void w_fields(struct json_w *w, const struct job_field *table, const struct job *j,
                     unsigned view)
{
    JOB_FIELDS_EACH (f, table) {
        if (f->members == NULL) {
            fields_write_row(w, &f->row, j, view);
        } else if ((f->row.flags & FIELDS_OMIT) == 0 || fields_has(&f->row, j)) {
            json_kv_obj(w, f->row.name.p);
            w_fields(w, f->members, j, view);
            json_w_end(w);
        }
    }
}

void job_to_json(struct json_w *w, const struct job *j, const struct settings *defaults)
{
    struct job shown = *j;
    struct run_limits *l = &shown.limits;

    if (defaults != NULL && !l->memory_said && l->memory_bytes == defaults->sandbox.memory) {
        l->memory_bytes = 0;
    }
    if (defaults != NULL && l->disk_said == RUN_DISK_SAID_NOTHING && !l->on_disk &&
        l->disk_files == 0 && l->disk_bytes == defaults->sandbox.disk_bytes) {
        l->disk_bytes = 0;
    }
    w_fields(w, job_fields, &shown, FIELDS_EXTERNAL);
}

/* Is this member a "memory" or a "disk" that the document's author has left at its default? */
static bool is_default_size(const struct json *member, const struct settings *defaults)
{
    uint64_t bytes;

    if (!json_uint(member, INT64_MAX, &bytes)) {
        return false;
    }
    if (str_eqs(member->key, "memory")) {
        return bytes == defaults->sandbox.memory;
    }
    return str_eqs(member->key, "disk") && bytes == defaults->sandbox.disk_bytes;
}

void job_write_again(struct buf *out, const struct json *kept, const struct settings *defaults,
                     const char *image)
{
    struct json_w w;

    json_w_begin(&w, out);
    JSON_EACH (v, kept) {
        if (image != NULL && str_eqs(v->key, "image")) {
            json_kv_cstr(&w, "image", image);
        } else if (!is_default_size(v, defaults)) {
            json_w_keystr(&w, v->key);
            json_w_value(&w, v);
        }
    }
    json_w_end(&w);
}

void job_to_text(const struct job *j, struct buf *out)
{
    struct json_w w;

    json_w_begin(&w, out);
    w_fields(&w, job_fields, j, FIELDS_INTERNAL);
    json_w_end(&w);
}

/* --- the protocol level that a document needs --- */

void job_fields_raise_level(const struct job_field *table, struct job_level *l, const struct job *j,
                            const struct job *base)
{
    JOB_FIELDS_EACH (f, table) {
        if (f->since > l->level && fields_has(&f->row, j) &&
            (base == NULL || !fields_has(&f->row, base))) {
            *l = (struct job_level){ f->since, f->row.name.p };
        }
        if (f->members != NULL) {
            job_fields_raise_level(f->members, l, j, base);
        }
    }
}

void job_level_raise(struct job_level *l, const struct job *j, const struct job *base)
{
    job_fields_raise_level(job_fields, l, j, base);
}

/* --- creating a run of the job --- */

/* Writes the arguments as a JSON array of less than RUN_COMMAND_CAP bytes. If they do not all fit,
 * the array ends with "…". */
static void make_command(const struct job_list *command, char dst[RUN_COMMAND_CAP])
{
    static const char more[] = ",\"\xe2\x80\xa6\"]";
    char memory[RUN_COMMAND_CAP];
    size_t n = 0;

    dst[0] = '\0';
    for (size_t i = 0; i < command->n; i++) {
        /* An argument that does not fit after escaping is left out completely. */
        AUTO_BUF struct buf b = BUF_INIT(RUN_COMMAND_CAP);
        struct json_w w;
        json_w_init(&w, &b, false);
        json_w_cstr(&w, command->v[i]);
        if (buf_error(&b) != 0 || n + 1 + b.len + sizeof more > sizeof memory) {
            break;
        }
        memory[n] = n == 0 ? '[' : ',';
        n++;
        memcpy(memory + n, b.data, b.len);
        n += b.len;
        if (i + 1 == command->n) {
            memcpy(memory + n, "]", 2);
            memcpy(dst, memory, n + 2);
            return;
        }
    }
    if (command->n != 0) {
        bool none = n == 0;
        if (none) {
            memory[n++] = '[';
        }
        memcpy(memory + n, more + none, sizeof more - none);
        memcpy(dst, memory, n + sizeof more - none);
    }
}

/* Returns the smallest requirement that sorts after `after`, or NULL. */
static const char *next_requirement(const struct job_list *require, const char *after)
{
    const char *next = NULL;

    for (size_t i = 0; i < require->n; i++) {
        if (strcmp(require->v[i], after) > 0 && (next == NULL || strcmp(require->v[i], next) < 0)) {
            next = require->v[i];
        }
    }
    return next;
}

/* Joins `require` in sorted order, the services and the kinds of devices with commas. The result is
 * truncated to fit. */
static void make_requirement(const struct job *j, char dst[RUN_REQUIREMENT_CAP])
{
    char text[2 * RUN_REQUIREMENT_CAP] = ""; /* larger than dst, so that no character is split */
    size_t n = 0;

    for (const char *r = next_requirement(&j->require, ""); r != NULL;
         r = next_requirement(&j->require, r)) {
        (void)snprintf(text + n, sizeof text - n, "%s%s", n != 0 ? "," : "", r);
        n = strlen(text);
    }
    for (size_t i = 0; i < j->services.n; i++) {
        (void)snprintf(text + n, sizeof text - n, "%s%s", n != 0 ? "," : "", j->services.v[i]);
        n = strlen(text);
    }
    for (size_t i = 0; j->needs != NULL && i < j->needs->devices_len; i++) {
        (void)snprintf(text + n, sizeof text - n, "%sdevice.%s", n != 0 ? "," : "",
                       j->needs->devices[i].kind);
        n = strlen(text);
    }
    run_set_text(dst, RUN_REQUIREMENT_CAP, str_of(text));
}

void job_make_run(const struct job *j, struct ulid id, int64_t now_us, struct run *ret)
{
    run_init(ret, id, now_us);
    ret->revision = j->revision;
    ret->variant = j->variant;
    ret->incarnation = job_get_incarnation(j);
    ret->limits = j->limits;
    ret->policy = j->policy;
    JOB_FIELDS_EACH (f, job_fields) {
        if (f->in_run.size != 0) {
            INSIST(f->in_run.size == f->row.size);
            memcpy((char *)ret + f->in_run.at, member_of(&f->row, j), f->row.size);
        }
    }
    make_command(&j->command, ret->command);
    make_requirement(j, ret->requirement);
}
