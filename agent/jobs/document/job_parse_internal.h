/* job_parse_internal - declarations shared by the files that parse a job document. job_fields.c has
 * the table of fields, job_parse.c calls each field's reader, and job_parse_values.c parses single
 * values. The other files hold the readers, grouped by subject. */
#ifndef AGENT_JOBS_DOCUMENT_JOB_PARSE_INTERNAL_H
#define AGENT_JOBS_DOCUMENT_JOB_PARSE_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/job_fields.h"
#include "agent/jobs/jobs.h"
#include "common/json.h"

struct job_parse {
    struct job *j; /* the job that is being filled in */
    enum job_mode mode;
    struct str name; /* the job's name from the request path */
    struct str text; /* the document as it was received; empty for a stored document */
    struct job_problems *problems;
    const char *within; /* prefix for field names in problems, such as "retries.", or "" */
    /* The document was accepted earlier. It is parsed without upper bounds, because the node's
     * limits may have changed since. */
    bool stored;
    bool host_network, nat;  /* whether this node allows these two network modes */
    uint64_t memory_default; /* sandbox.memory */
    struct run_limits most;  /* the upper bounds from this node's settings; 0: no bound is set */
    const char *bound;   /* names the setting that bounds the value being read; NULL: none does */
    uint64_t disk_max;   /* sandbox.disk_max; most.disk_bytes is the bound for a disk in memory */
    uint64_t cache_max;  /* caches.max_bytes */
    bool is_step;        /* the document has "step", perhaps after the field that is being read */
    bool disk_in_memory; /* the document explicitly says "on": "memory" */
    /* an override's "args"; appended to the command after all fields are read */
    struct job_list args;
};

/* Records a problem with a field. */
void job_parse_bad(struct job_parse *p, const char *field, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* printf arguments for "%.*s" that shorten untrusted text in a message. */
#define SHORT_ARG(s) STR_ARG(str_slice((s), 0, 60))

/* ---- values (job_parse_values.c): after a problem, *ret is unchanged ---- */

/* Parses a text of 1 to max bytes without control characters. Returns false after recording a
 * problem. */
bool job_parse_text(struct job_parse *p, const char *field, const struct json *v, size_t max,
                    struct str *ret);
/* Replaces *ret with a copy of s, and frees the old value. */
void job_parse_copy(struct job_parse *p, struct str s, char **ret);
void job_parse_bool(struct job_parse *p, const char *field, const struct json *v, bool *ret);
void job_parse_count(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                     uint64_t max, uint64_t *ret);
/* Parses a decimal number and stores it in thousandths. */
void job_parse_milli(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                     uint64_t max, uint64_t *ret);
void job_parse_size(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                    uint64_t max, uint64_t *ret);
void job_parse_duration(struct job_parse *p, const char *field, const struct json *v,
                        uint64_t min_ms, uint64_t max_ms, uint64_t *ret);
/* Parses one of `words`, a NULL-terminated array, and stores its index. */
void job_parse_word(struct job_parse *p, const char *field, const struct json *v,
                    const char *const words[], uint64_t *ret);
/* Parses an array of strings and replaces *ret with it. Returns false after a problem. */
bool job_parse_list(struct job_parse *p, const char *field, const struct json *v, size_t n_max,
                    size_t bytes_max, struct job_list *ret);

/* ---- fields ---- */

typedef void job_parse_fn(struct job_parse *p, const struct json *v);

enum { M_JOB = BIT(JOB_REGISTERED), M_ONCE = BIT(JOB_ONE_OFF), M_OVER = BIT(JOB_OVERRIDE) };
enum { M_ALL = M_JOB | M_ONCE | M_OVER, M_DEFINES = M_JOB | M_ONCE, M_RUN = M_ONCE | M_OVER };

#define JOB_DAY_MS (24 * 3600 * UINT64_C(1000))

/* The kind of heap memory that a member of struct job owns, which job_free() frees and job_dup()
 * copies. */
enum job_owns { JOB_OWNS_NOTHING, JOB_OWNS_STRING, JOB_OWNS_LIST, JOB_OWNS_NEEDS };

struct job_field {
    struct fields_row row; /* the name, the member of struct job, and how it is written */
    /* the kinds of documents (M_…) that may have the field; 0: users cannot set it */
    unsigned modes;
    /* The field's parser. NULL: the field is parsed by row.type (TEXT, UINT, MILLI or BOOL), within
     * row.min to row.max. */
    job_parse_fn *read;
    bool is_duration;                /* for MILLI: also accept a duration such as "90s" */
    const struct job_field *members; /* if the field is an object: the table of its fields */
    enum job_owns owns;
    struct fields_place in_run; /* the member of struct run that gets a copy */
    /* the protocol level that all nodes need before a document may set it */
    enum protocol_level since;
};
/* The fields of a document, of its "retries" and of its "worker". Each table ends with a row
 * without a name. */
extern const struct job_field job_fields[], job_retries_fields[], job_worker_fields[];
#define JOB_FIELDS_EACH(f, table) \
    for (const struct job_field *f = (table); f->row.name.p != NULL; f++) /* NOLINT */

/* Like job_level_raise(), for the fields of `table`. */
void job_fields_raise_level(const struct job_field *table, struct job_level *l, const struct job *j,
                            const struct job *base);

/* Parses each member of the object o by its row in `table`. */
void job_parse_fields(struct job_parse *p, const struct json *o, const struct job_field *table);

/* Name, description, labels, profile key, triggers and call-backs (job_parse.c). */
job_parse_fn job_parse_name, job_parse_description;
job_parse_fn job_parse_labels, job_parse_profile, job_parse_trigger_ids;
job_parse_fn job_parse_triggers, job_parse_trigger_options, job_parse_callbacks, job_parse_delivery;
job_parse_fn job_parse_image_digest;
/* job_given.c: reads a stored "given", and adds the names of a run's options to it. */
job_parse_fn job_parse_given;
void job_note_given(struct job *j, const struct job *base, const struct json *options);
/* The program to run (job_parse_program.c). */
job_parse_fn job_parse_image, job_parse_entrypoint, job_parse_command, job_parse_env;
job_parse_fn job_parse_workdir, job_parse_user, job_parse_stop_signal, job_parse_init;
/* Parsers of resource limits and network access (job_parse_limits.c). job_parse_limit() parses any
 * field that has a row in common/limits.h; memory and network need extra handling. */
job_parse_fn job_parse_limit, job_parse_memory, job_parse_network, job_parse_egress;
/* Parsers of disk, mounts, devices and result files (job_data.c). Call job_parse_check_data() after
 * all fields are read. */
job_parse_fn job_parse_disk, job_parse_mounts, job_parse_devices, job_parse_files;
void job_parse_check_data(struct job_parse *p);
/* The parser of "worker" (job_worker.c). Call job_parse_check_worker() after all fields are read.
 */
job_parse_fn job_parse_worker;
void job_parse_check_worker(struct job_parse *p, const struct json *root);
/* Retries and node requirements (job_parse_policy.c). */
job_parse_fn job_parse_retries, job_parse_require, job_parse_prefer;
/* Secrets and the payload (job_parse_secrets.c, job_parse_payload.c). */
job_parse_fn job_parse_secrets, job_parse_payload, job_parse_payload_base64;
job_parse_fn job_parse_secret_modes, job_parse_secret_places;
/* Parsers of what a run can reach on its own loopback interface, and of its hostname
 * (job_parse_loopback.c). Call job_parse_check_loopback() after all fields are read. */
job_parse_fn job_parse_submits, job_parse_services, job_parse_hostname;
void job_parse_check_loopback(struct job_parse *p);
/* Options of a single run (job_parse_options.c). */
job_parse_fn job_parse_args, job_parse_delay, job_parse_at, job_parse_input_size;
job_parse_fn job_parse_callers;                      /* job_callers.c */
job_parse_fn job_parse_rate, job_parse_rate_per_key; /* job_rate.c */
job_parse_fn job_parse_output_type;                  /* job_parse_payload.c */
/* May a document set this environment variable? Returns false after recording a problem. */
bool job_parse_env_name(struct job_parse *p, const char *where, struct str name);
/* Appends "args" to the command. Call it after all fields are read. */
void job_parse_add_args(struct job_parse *p);

/* Parse "iron", the data for IronWorker's clients, and check that "secrets" leaves room for its two
 * files (job_iron.c). */
void job_parse_iron(struct job_parse *p, const struct json *v);
void job_parse_check_iron(struct job_parse *p);

#endif
