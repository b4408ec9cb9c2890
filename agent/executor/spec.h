/*
 * spec - from a run, its document and its image to what the launcher is asked for; and from what
 * the launcher says of its end to how the attempt ended. Pure.
 */
#ifndef AGENT_EXECUTOR_SPEC_H
#define AGENT_EXECUTOR_SPEC_H

#include "agent/hardware/hardware.h"
#include "agent/image/image.h"
#include "agent/jobs/jobs.h"
#include "agent/jobs/jobs_core.h"
#include "agent/sandbox/sandbox.h"
#include "agent/telemetry/telemetry.h"
#include "common/egress.h"
#include "common/settings.h"

/* Owns what the spec points to. */
struct spec {
    struct sandbox_spec spec;
    struct image_strv argv;
    struct image_strv env;
    struct digest *layers;
    struct egress_net *egress;
    char hostname[32];
    struct job_list secret_links;
};

struct spec_input {
    const struct run *run;
    const struct job *job;
    const struct image_config *config;
    const struct digest *layers; /* DiffIDs */
    size_t layers_len;
    const struct settings *settings;
    const struct hardware_caps *mask;
    int64_t now_us;
    uint64_t memory_ceiling_bytes;    /* how far a learned limit may grow */
    const char *devices;              /* that the room holds for it; NULL: none */
    const struct json_doc *inventory; /* which describes them */
    const char *token;                /* for the API on its loopback; NULL: it gets no API */
    bool decrypted;                   /* a task's payload comes with its secrets */
};

/* -EINVAL, -E2BIG (the image or the job asks for what cannot be; e says what), -ENOMEM. */
int spec_make(const struct spec_input *in, struct spec *ret, struct err *e);
void spec_release(struct spec *s);

/* How a sandbox's end reads as the end of an attempt. detail: ERR_TEXT_MAX bytes that *ret points
 * into. */
void spec_result_of(const struct sandbox_result *r, const struct telemetry_totals *t,
                    struct job_result *ret);

/* Appends the variables that a worker is told with the run's payload, each "NAME=value" with its
 * NUL. -ENOMEM. */
int spec_context(const struct run *run, const struct job *job, struct buf *out);

/* ---- spec_worker.c: for a job with a worker spec_make() makes the worker's sandbox; in->run has
 * the worker's id then ---- */

/* Room is given to others a second after a worker was told to end. */
enum { SPEC_WORKER_GRACE_MAX_MS = 1000 };

/* Runs with the same key can share a worker. secrets: a number that changes with them. -ENOMEM. */
int spec_worker_key(const struct run *run, const struct job *job, uint64_t secrets,
                    struct str devices, struct digest *ret);
/* Appends its variables, each with its NUL. */
void spec_worker_env(const struct spec_input *in, const struct image_strv *argv, struct buf *out);
void spec_worker_make(const struct spec_input *in, struct sandbox_spec *s);
/* How the runs end that waited for a worker which ended as *r before it was ready. said: the error
 * that it posted, or "". */
void spec_worker_failure(const struct sandbox_result *r, const char *said,
                         const struct job_worker *wishes, struct sandbox_result *ret);
/* Why a worker's sandbox ended, for people; "": we stopped it. */
void spec_worker_end_text(const struct sandbox_result *r, char dst[ERR_TEXT_MAX]);

/* ---- spec_task.c: for a job with "iron" ---- */

/* Does the task get /2 on its own loopback? */
bool spec_task_has_socket(const struct spec_input *in);
/* Appends its variables, each with its NUL. -ENOMEM. */
int spec_task_env(const struct spec_input *in, struct buf *out);

/* spec_cipher.c: appends the plain text of an encrypted payload. pem: the private key. -EINVAL:
 * that is none. -EBADMSG: the payload does not open, for whatever reason. -ENOMEM. */
int spec_task_decrypt(struct str pem, struct str payload, struct buf *out);

/* ---- spec_loopback.c: "submits" and "services" ---- */

/* -EINVAL: this node does not offer one of the services to the job. */
int spec_loopback_ports(const struct spec_input *in, struct sandbox_spec *s, struct err *e);
/* Appends the variables that name those ports, each with its NUL. */
void spec_loopback_env(const struct spec_input *in, struct buf *out);

/* ---- spec_explain.c: r->detail may point into dst afterwards ---- */

void spec_refused_add(struct run_refused *to, const struct sandbox_refused *more);
/* A failure without a detail gets a sentence about the first refused connection. */
void spec_refused_explain(struct job_result *r, char dst[ERR_TEXT_MAX]);
/* A debug run whose command has run counts as a success, so that no alarm counts its exit code. */
void spec_debug_result(struct job_result *r, char dst[ERR_TEXT_MAX]);

/* ---- spec_data.c ---- */

/* Fills in the spec's mounts, devices and files; they point into what `in` points to. */
void spec_data_make(const struct spec_input *in, struct sandbox_spec *s);
/* Appends the variables that its devices and files add, each with its NUL. */
void spec_data_env(const struct spec_input *in, struct buf *out);
/* Are these the limits of a document that says nothing of its disk? */
bool spec_disk_is_unsaid(const struct run_limits *l, const struct settings *s);
struct spec_data_end {
    uint64_t in_memory_max; /* the largest disk that is a tmpfs */
    uint64_t shared_bytes;  /* what the kernel counted in the run's tmpfs and shared memory */
    bool job_learns_disk;   /* after a kill for files, the job's next runs get a disk */
};
/* Where the run's files explain its end, r->detail becomes dst and says so. */
void spec_data_explain(const struct run_limits *l, const struct spec_data_end *end,
                       struct job_result *r, char dst[ERR_TEXT_MAX]);

#endif
