/*
 * iron - the pure half of /2: IronWorker's names, ids and objects in this product's, and back.
 *
 * What comes is read generously: unknown members are passed over, and null, "" and 0 mean "not
 * set". What goes out is strict, for the clients break on small things (README.md). Errors are
 * -EINVAL with a sentence that names the member, or -ENOMEM.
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

/* Whose codes a request is about. */
struct iron_project {
    char id[JOB_IRON_PROJECT_MAX + 1]; /* of the path */
    char prefix[TOKEN_PREFIX_CAP];     /* of the token */
    bool of_task;                      /* a task asks: it sees only what has "iron" like its own */
};

/* Is the job with this name one of the project's? job: its document; NULL when it was deleted. */
bool iron_project_has(const struct iron_project *p, const char *name, const struct job *job);
/* The job that a code's name means. */
int iron_job_name(const struct iron_project *p, struct str code, char dst[RUN_JOB_CAP],
                  struct err *e);
/* The other way; job as above. */
void iron_code_name(const struct iron_project *p, const char *name, const struct job *job,
                    char dst[IRON_NAME_CAP]);
/* The id of a code (revision 0) or of one of its revisions. The first IRON_ID_NAME_LEN digits
 * depend on the name alone. */
enum { IRON_ID_NAME_LEN = 8 };
void iron_code_id(struct str name, int64_t created_us, uint32_t revision, char dst[IRON_ID_CAP]);
/* Writes a command as an array of words. */
int iron_command_write(struct json_w *w, struct str command, struct err *e);
/* Appends s with all but unreserved characters as %XX. */
void iron_escape(struct buf *out, struct str s);

/* ---- iron_values.c ---- */

/* A member that is a text. *ret stays when it is not set. */
int iron_read_text(const struct json *o, const char *key, size_t max, struct str *ret,
                   struct err *e);
/* A number, or its text, rounded up. *ret stays when it is not there; below 0 it is 0. */
int iron_read_count(const struct json *o, const char *key, uint64_t max, uint64_t *ret,
                    struct err *e);
/* 0 to 2. *ret stays for anything else. */
void iron_read_priority(const struct json *o, const char *key, int *ret);
/* Microseconds since 1970; 0 for the times that mean "never". *ret stays when it is not there. */
int iron_read_time(const struct json *o, const char *key, int64_t *ret_us, struct err *e);
/* Appends a text as it is, and any other value as JSON. -EINVAL: over the buf's cap. */
int iron_read_blob(const struct json *o, const char *key, struct buf *out, struct err *e);
/* With milliseconds; 0 is the year 1. */
void iron_write_time(struct json_w *w, const char *key, int64_t us);

/* ---- iron_code.c ---- */

/* The name that an upload gives its code. */
int iron_upload_name(const struct json *data, struct str *ret, struct err *e);
/* Appends the job's document. old: the job as it is, or NULL; what an upload cannot say stays.
 * image: what runs in place of the upload's own; empty: that. */
int iron_upload_document(const struct iron_project *p, const struct json *data, struct str image,
                         const struct job *old, const struct settings *settings, struct buf *out,
                         struct err *e);
/* A code; with `newest`, one revision of that. -ENOMEM. */
int iron_code_write(struct json_w *w, const struct iron_project *p, const struct job *job,
                    const struct job *newest);

/* ---- iron_image.c: a code that comes as a zip ---- */

enum { IRON_LAYERS = 2 }; /* on top of its base: the files, and the zip itself */

/* The image under it: the upload's own, or the one that stacks (iron.stacks) has for it. */
int iron_package_base(const struct json *data, const char *stacks, struct str *ret, struct err *e);
/* image_extend() with what the upload's data says. */
int iron_package_image(const struct json *base_manifest, const struct json *base_config,
                       const struct json *data, const struct image_blob layers[IRON_LAYERS],
                       struct image_extended *ret, struct err *e);

/* ---- iron_task.c ---- */

/* What a request says of one task. */
struct iron_options {
    int priority; /* -1: the code's */
    uint64_t timeout_s, delay_s;
    char label[IRON_LABEL_CAP];
    char cluster[IRON_LABEL_CAP]; /* "": any node */
};

#define IRON_OPTIONS_INIT ((struct iron_options){ .priority = -1 })

/* Changes those that the object has. */
int iron_options_read(const struct json *o, struct iron_options *options, struct err *e);
/* Appends them as the options of a run of this job. schedule: its id, or NULL. */
void iron_options_spec(const struct iron_options *o, const struct job *job, const char *schedule,
                       struct buf *out);
const char *iron_task_status(const struct run *run);
/* A task's members, into an object that is open. job: NULL when it was deleted. -ENOMEM. */
int iron_task_write(struct json_w *w, const struct iron_project *p, const struct run *run,
                    const struct job *job);

/* ---- iron_schedule.c ---- */

struct iron_schedule {
    char id[IRON_ID_CAP];
    char job[RUN_JOB_CAP];
    char project[JOB_IRON_PROJECT_MAX + 1];
    char name[IRON_NAME_CAP];
    struct iron_options options; /* of its tasks; without a delay */
    int64_t start_us;            /* a whole second */
    int64_t end_us;              /* 0: never */
    uint64_t every_s;            /* 0: once */
    uint64_t times;              /* 0: no end */
    int64_t created_us, updated_us;
    bool cancelled;
    char deleted_code[IRON_NAME_CAP]; /* its code's name, once that code is deleted; else "" */
};

/* How far a schedule is. */
struct iron_firings {
    uint64_t count;
    int64_t last_us; /* when it last queued a task; 0: never */
    int64_t next_us; /* 0: never again */
};

/* Changes what the object says, but for the payload. A new schedule has start_us 0. */
int iron_schedule_read(const struct json *o, int64_t now_us, struct iron_schedule *s,
                       struct err *e);
/* Its row in the shared table, which has the id as its key; and back, without the payload. */
void iron_schedule_row(const struct iron_schedule *s, struct str payload, struct buf *out);
int iron_schedule_parse(struct str id, const struct json *row, struct iron_schedule *ret);
void iron_schedule_write(struct json_w *w, const struct iron_project *p,
                         const struct iron_schedule *s, const struct iron_firings *firings,
                         const struct job *job, struct str payload);

#endif
