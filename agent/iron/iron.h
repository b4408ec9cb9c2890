/*
 * iron - the pure half of /2, the API for IronWorker's clients. It converts between IronWorker's
 * names, ids and objects and this product's. IronWorker's "code package" (in identifiers: "code")
 * is a job here, and its "task" is a run.
 *
 * Input is read leniently: unknown members are ignored, and null, "" and 0 mean "not set". Output
 * is strict, because the clients break on small differences (README.md). Errors are -EINVAL with a
 * message that names the member, or -ENOMEM from OpenSSL.
 */
#ifndef AGENT_IRON_IRON_H
#define AGENT_IRON_IRON_H

#include "agent/image/extend.h"
#include "agent/jobs/job_iron.h"
#include "common/token.h"

enum {
    IRON_ID_LEN = 24,
    IRON_ID_CAP = IRON_ID_LEN + 1,
    IRON_NAME_CAP = JOB_IRON_NAME_MAX + 1,
    IRON_LABEL_CAP = JOB_LABEL_TEXT_MAX + 1,
    IRON_PAYLOAD_MAX = 1024 * 1024,
    IRON_SCHEDULE_PAYLOAD_MAX = 64 * 1024,
    IRON_DELAY_MAX_S = 604800,
    IRON_EVERY_MIN_S = 60,
};

/* ---- iron_names.c ---- */

/* The project that a request is about. */
struct iron_project {
    char id[JOB_IRON_PROJECT_MAX + 1]; /* from the request's path */
    char prefix[TOKEN_PREFIX_CAP];     /* the token's prefix for job names */
    /* the caller is a task, which sees only jobs uploaded to its own project and prefix */
    bool of_task;
};

/* Does the job with this name belong to the project? job is its document, or NULL if it was
 * deleted. */
bool iron_project_has(const struct iron_project *p, const char *name, const struct job *job);
/* Converts the name of an IronWorker code package to the name of the job that represents it. */
int iron_job_name(const struct iron_project *p, struct str code, char dst[RUN_JOB_CAP],
                  struct err *e);
/* Converts a job's name back to the name of its IronWorker code package. job is its document, or
 * NULL if it was deleted. */
void iron_code_name(const struct iron_project *p, const char *name, const struct job *job,
                    char dst[IRON_NAME_CAP]);
/* iron_code_id() computes the id of an IronWorker code package (revision 0) or of one of its
 * revisions. The first IRON_ID_NAME_LEN digits depend on the name alone. */
enum { IRON_ID_NAME_LEN = 8 };
void iron_code_id(struct str name, int64_t created_us, uint32_t revision, char dst[IRON_ID_CAP]);
/* Writes a command line as a JSON array of words, or as a call of /bin/sh -c if it needs a shell.
 */
int iron_command_write(struct json_w *w, struct str command, struct err *e);

/* ---- iron_values.c ---- */

/* Reads a string member. *ret is unchanged if the member is not set. */
int iron_read_text(const struct json *o, const char *key, size_t max, struct str *ret,
                   struct err *e);
/* Reads a number or a numeric string, rounded up; a negative value gives 0. *ret is unchanged if
 * the member is not set. */
int iron_read_count(const struct json *o, const char *key, uint64_t max, uint64_t *ret,
                    struct err *e);
/* Reads a priority from 0 to 2. *ret is unchanged for any other value. */
void iron_read_priority(const struct json *o, const char *key, int *ret);
/* Reads a time as microseconds since 1970; times that mean "never" give 0. *ret_us is unchanged if
 * the member is not set. */
int iron_read_time(const struct json *o, const char *key, int64_t *ret_us, struct err *e);
/* Appends a string member as it is, and any other value as JSON. Returns -EINVAL if it exceeds the
 * buffer's limit. */
int iron_read_blob(const struct json *o, const char *key, struct buf *out, struct err *e);
/* Writes a time with milliseconds. 0 is written as the year 1, which means "not set". */
void iron_write_time(struct json_w *w, const char *key, int64_t us);

/* ---- iron_code.c ---- */

/* Gets the name of the code package from an upload's JSON: its "name", or else its image without
 * tag and digest. */
int iron_upload_name(const struct json *data, struct str *ret, struct err *e);
/* Appends the job document for an upload. old is the existing job, or NULL; its members that an
 * upload cannot set are kept. image replaces the upload's own image, unless it is empty. */
int iron_upload_document(const struct iron_project *p, const struct json *data, struct str image,
                         const struct job *old, const struct settings *settings, struct buf *out,
                         struct err *e);
/* Writes a job as IronWorker's JSON object for a code package. If `newest` (the job's newest
 * revision) is given, writes `job` as a revision object instead. */
void iron_code_write(struct json_w *w, const struct iron_project *p, const struct job *job,
                     const struct job *newest);

/* ---- iron_image.c: the image of a code package that is uploaded as a zip ---- */

enum { IRON_LAYERS = 2 }; /* layers added to the base: the files, and the zip itself */

/* Finds the base image for a zip: the upload's "image", or the entry for its stack or runtime in
 * stacks (the setting iron.stacks). */
int iron_package_base(const struct json *data, const char *stacks, struct str *ret, struct err *e);
/* Builds the manifest and configuration of the base image plus `layers`, with the working
 * directory, environment and command for this upload. See image_extend(). */
int iron_package_image(const struct json *base_manifest, const struct json *base_config,
                       const struct json *data, const struct image_blob layers[IRON_LAYERS],
                       struct image_extended *ret, struct err *e);

/* ---- iron_task.c ---- */

/* The options that a request sets for one task. */
struct iron_options {
    int priority; /* -1: use the job's priority */
    uint64_t timeout_s, delay_s;
    char label[IRON_LABEL_CAP];
    char cluster[IRON_LABEL_CAP]; /* "": any node */
};

#define IRON_OPTIONS_INIT ((struct iron_options){ .priority = -1 })

/* Updates the options that the JSON object o has, and leaves the others. */
int iron_options_read(const struct json *o, struct iron_options *options, struct err *e);
/* Appends the options as the JSON overrides for a run of this job. schedule is the id of the
 * schedule that fires, or NULL. */
void iron_options_spec(const struct iron_options *o, const struct job *job, const char *schedule,
                       struct buf *out);
const char *iron_task_status(const struct run *run);
/* Writes a task's members into an open JSON object. job is NULL if it was deleted. */
int iron_task_write(struct json_w *w, const struct iron_project *p, const struct run *run,
                    const struct job *job);

/* ---- iron_schedule.c ---- */

struct iron_schedule {
    char id[IRON_ID_CAP];
    char job[RUN_JOB_CAP];
    char project[JOB_IRON_PROJECT_MAX + 1];
    char name[IRON_NAME_CAP];
    struct iron_options options; /* for its tasks; delay_s is always 0 */
    int64_t start_us;            /* a whole second */
    int64_t end_us;              /* 0: never */
    uint64_t every_s;            /* 0: once */
    uint64_t times;              /* number of firings; 0: no limit */
    int64_t created_us, updated_us;
    bool cancelled;
    /* the name of its IronWorker code package, once that package is deleted; else "" */
    char deleted_code[IRON_NAME_CAP];
};

/* A schedule's progress. */
struct iron_firings {
    uint64_t count;
    int64_t last_us; /* when it last queued a task; 0: never */
    int64_t next_us; /* 0: never again */
};

/* Updates the schedule from the members of o, except "payload". For a new schedule, s->start_us
 * must be 0. */
int iron_schedule_read(const struct json *o, int64_t now_us, struct iron_schedule *s,
                       struct err *e);
/* Convert a schedule to and from its row in the shared table, whose key is the id. Parsing leaves
 * the payload out. */
void iron_schedule_row(const struct iron_schedule *s, struct str payload, struct buf *out);
int iron_schedule_parse(struct str id, const struct json *row, struct iron_schedule *ret);
void iron_schedule_write(struct json_w *w, const struct iron_project *p,
                         const struct iron_schedule *s, const struct iron_firings *firings,
                         const struct job *job, struct str payload);

#endif
