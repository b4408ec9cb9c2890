/*
 * job_parse_internal - what the files that read a job document share: job_fields.c has the table of
 * the fields, job_parse.c calls their readers, job_parse_values.c reads one value; the others are
 * readers, by subject.
 */
#ifndef AGENT_JOBS_DOCUMENT_JOB_PARSE_INTERNAL_H
#define AGENT_JOBS_DOCUMENT_JOB_PARSE_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/job_fields.h"
#include "agent/jobs/jobs.h"
#include "common/json.h"

struct job_parse {
    struct job *j; /* what the document is read into */
    enum job_mode mode;
    struct str name; /* of the path */
    struct str text; /* the document as it came; empty for a stored one */
    struct job_problems *problems;
    const char *within; /* "retries." or "" */
    int r;              /* 0 or -ENOMEM */
    /* A document that was accepted once is read again without bounds: what the node allows may have
     * changed since. */
    bool stored;
    bool host_network, nat;  /* are they allowed? */
    uint64_t memory_default; /* sandbox.memory */
    struct run_limits most;  /* that this node's settings allow; 0: they say nothing */
    uint64_t disk_max;       /* sandbox.disk_max; most.disk_bytes is what fits into memory */
    uint64_t cache_max;      /* caches.max_bytes */
    bool disk_in_memory;     /* the document says so outright */
    struct job_list args;    /* of an override: they go behind whatever the command is in the end */
};

/* Adds a problem of a field. */
void job_parse_bad(struct job_parse *p, const char *field, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* For messages: outside text is shown short. */
#define SHORT_ARG(s) STR_ARG(str_slice((s), 0, 60))

/* ---- values (job_parse_values.c): *ret stays as it was when there is a problem ---- */

/* Text of 1 to max bytes without control characters. False: a problem. */
bool job_parse_text(struct job_parse *p, const char *field, const struct json *v, size_t max,
                    struct str *ret);
/* Keeps a copy in *ret, instead of what was there. */
void job_parse_copy(struct job_parse *p, struct str s, char **ret);
void job_parse_bool(struct job_parse *p, const char *field, const struct json *v, bool *ret);
void job_parse_count(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                     uint64_t max, uint64_t *ret);
/* A number in thousandths. */
void job_parse_milli(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                     uint64_t max, uint64_t *ret);
void job_parse_size(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                    uint64_t max, uint64_t *ret);
void job_parse_duration(struct job_parse *p, const char *field, const struct json *v,
                        uint64_t min_ms, uint64_t max_ms, uint64_t *ret);
/* The index of one of the words; NULL ends them. */
void job_parse_word(struct job_parse *p, const char *field, const struct json *v,
                    const char *const words[], uint64_t *ret);
/* Strings, instead of those of *ret. False: a problem. */
bool job_parse_list(struct job_parse *p, const char *field, const struct json *v, size_t n_max,
                    size_t bytes_max, struct job_list *ret);

/* ---- fields ---- */

typedef void job_parse_fn(struct job_parse *p, const struct json *v);

enum { M_JOB = BIT(JOB_REGISTERED), M_ONCE = BIT(JOB_ONE_OFF), M_OVER = BIT(JOB_OVERRIDE) };
enum { M_ALL = M_JOB | M_ONCE | M_OVER, M_DEFINES = M_JOB | M_ONCE, M_RUN = M_ONCE | M_OVER };

#define JOB_DAY_MS (24 * 3600 * UINT64_C(1000))

/* What job_free() and job_dup() do with a member. */
enum job_owns { JOB_OWNS_NOTHING, JOB_OWNS_STRING, JOB_OWNS_LIST, JOB_OWNS_NEEDS };

struct job_field {
    struct fields_row row; /* the name, the member of struct job, and how it is written */
    unsigned modes;        /* the documents that may have it; 0: the row only writes */
    /* NULL: it is read by row.type (TEXT, UINT, MILLI or BOOL), from row.min to row.max. */
    job_parse_fn *read;
    bool is_duration;                /* of MILLI: a text such as "90s" is read, too */
    const struct job_field *members; /* it is an object with these fields */
    enum job_owns owns;
    struct fields_place in_run; /* the member of struct run that gets a copy */
    enum protocol_level since;  /* a document that sets it needs members of this level */
};
/* A table ends with a row without a name. */
extern const struct job_field job_fields[], job_retries_fields[], job_worker_fields[];
#define JOB_FIELDS_EACH(f, table) \
    for (const struct job_field *f = (table); f->row.name.p != NULL; f++) /* NOLINT */

/* Reads the members of o, each by its row. */
void job_parse_fields(struct job_parse *p, const struct json *o, const struct job_field *table);

/* Its names, and what starts it (job_parse.c). */
job_parse_fn job_parse_name, job_parse_labels, job_parse_profile;
job_parse_fn job_parse_triggers, job_parse_trigger_options, job_parse_callbacks, job_parse_delivery;
/* What runs (job_parse_program.c). */
job_parse_fn job_parse_image, job_parse_entrypoint, job_parse_command, job_parse_env;
job_parse_fn job_parse_workdir, job_parse_user, job_parse_stop_signal, job_parse_init;
/* What it may use and reach (job_parse_limits.c). job_parse_limit() reads any field that
 * common/limits.h has a row for; memory and network say more than one number. */
job_parse_fn job_parse_limit, job_parse_memory, job_parse_network, job_parse_egress;
/* Its data (job_data.c). The check comes once all fields are read. */
job_parse_fn job_parse_disk, job_parse_mounts, job_parse_devices, job_parse_files;
void job_parse_check_data(struct job_parse *p);
/* Its worker (job_worker.c). The check comes once all fields are read. */
job_parse_fn job_parse_worker;
void job_parse_check_worker(struct job_parse *p, const struct json *root);
/* When, where and how often (job_parse_policy.c). */
job_parse_fn job_parse_retries, job_parse_require, job_parse_prefer;
/* What comes with it (job_parse_secrets.c, job_parse_payload.c). */
job_parse_fn job_parse_secrets, job_parse_payload, job_parse_payload_base64;
job_parse_fn job_parse_secret_modes, job_parse_secret_places;
/* What it finds on its own loopback, and its name there (job_parse_loopback.c). The check comes
 * once all fields are read. */
job_parse_fn job_parse_submits, job_parse_services, job_parse_hostname;
void job_parse_check_loopback(struct job_parse *p);
/* Of one run (job_parse_options.c). */
job_parse_fn job_parse_args, job_parse_delay, job_parse_at, job_parse_input_size;
job_parse_fn job_parse_callers;                      /* job_callers.c */
job_parse_fn job_parse_rate, job_parse_rate_per_key; /* job_rate.c */
job_parse_fn job_parse_output_type;                  /* job_parse_payload.c */
/* May a document set this variable? False: a problem. */
bool job_parse_env_name(struct job_parse *p, const char *where, struct str name);
/* Once all fields are read. */
void job_parse_add_args(struct job_parse *p);

/* job_iron.c */
void job_parse_iron(struct job_parse *p, const struct json *v);
void job_parse_check_iron(struct job_parse *p);

#endif
