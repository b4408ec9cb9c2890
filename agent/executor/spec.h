/*
 * spec - builds the sandbox specification for the launcher from a run, its job document and its
 * image, and converts the launcher's report of the sandbox's end into the attempt's result. Pure.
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

/* A sandbox specification, together with the memory that it points to. */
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
    const struct digest *layers; /* the digests of the image's uncompressed layers (DiffIDs) */
    size_t layers_len;
    const struct settings *settings;
    const struct hardware_caps *mask;
    int64_t now_us;
    /* how far the memory limit of a job without a "memory" field may grow */
    uint64_t memory_ceiling_bytes;
    uint32_t threads;      /* the run's share of the processors; 0: it has the machine to itself */
    uint32_t weight_times; /* capacity_get_weight_times(); 0 counts as 1 */
    const char *devices;   /* the devices reserved for the run; NULL: none */
    const struct json_doc *inventory; /* describes those devices */
    const char *token;                /* for the API on the sandbox's loopback; NULL: no API */
    const char *tenant;               /* the prefix of the job's tenant; NULL or "": none */
    bool decrypted; /* an IronWorker task's decrypted payload is passed as a secret */
};

/* Builds the specification. -EINVAL or -E2BIG: the image or the job asks for something impossible,
 * and e says what. */
int spec_make(const struct spec_input *in, struct spec *ret, struct err *e);
void spec_release(struct spec *s);

/* Converts a sandbox's result and measurements into an attempt's result. ret->detail may point into
 * r. */
void spec_result_of(const struct sandbox_result *r, const struct telemetry_totals *t,
                    struct job_result *ret);

/* Appends the per-run variables that a worker receives with each payload, each as "NAME=value" with
 * a NUL. */
int spec_context(const struct run *run, const struct job *job, struct buf *out);

/* Returns the cgroup weight by which a sandbox competes for processors; 0: the usual weight. */
uint64_t spec_compute_weight(const struct run_limits *l, uint32_t times);
/* Appends the environment variables that tell a program how many threads to use, such as
 * OMP_NUM_THREADS. Each is NAME=VALUE and a NUL (spec_threads.c). */
void spec_add_thread_variables(const struct spec_input *in, struct buf *out);

/* ---- spec_worker.c: for a job with a worker, spec_make() specifies the worker's sandbox, and
 * in->run carries the worker's id ---- */

/* Returns the time from telling a worker to stop until it is killed: the job's grace, but a second
 * at most, because others may need the worker's capacity. */
uint64_t spec_worker_grace_ms(uint64_t job_grace_ms);

/* Computes the hash that selects a run's pool of workers: runs with the same hash can share a
 * worker. `secrets` is a number that changes whenever the job's secrets do. -ENOMEM. */
int spec_worker_key(const struct run *run, const struct job *job, uint64_t secrets,
                    struct str devices, struct digest *ret);
/* Appends the worker's environment variables, each with a NUL. */
void spec_worker_env(const struct spec_input *in, const struct image_strv *argv, struct buf *out);
void spec_worker_make(const struct spec_input *in, struct sandbox_spec *s);
/* Computes the result for runs that waited for a worker which ended, with *r, before it was ready.
 * `said` is the error that the worker posted, or "". */
void spec_worker_failure(const struct sandbox_result *r, const char *said,
                         const struct job_worker *wishes, struct sandbox_result *ret);
/* Writes why a worker's sandbox ended, for users. The text is "" if the agent stopped the
 * worker. */
void spec_worker_end_text(const struct sandbox_result *r, char dst[ERR_TEXT_MAX]);

/* ---- spec_task.c: IronWorker tasks (jobs with "iron") ---- */

/* Returns true if the task gets IronWorker's API (/2) on its own loopback. */
bool spec_task_has_socket(const struct spec_input *in);
/* Appends the task's environment variables, each with a NUL. */
int spec_task_env(const struct spec_input *in, struct buf *out);

/* In spec_cipher.c: appends the plain text of an encrypted payload. -EINVAL: `pem` is not a usable
 * RSA private key. -EBADMSG: decryption failed, for whatever reason. */
int spec_task_decrypt(struct str pem, struct str payload, struct buf *out);

/* ---- spec_loopback.c: "submits" and "services" ---- */

/* Adds the loopback ports for the API and the job's services to s. -EINVAL: this node does not
 * offer one of the services to the job. */
int spec_loopback_ports(const struct spec_input *in, struct sandbox_spec *s, struct err *e);
/* Appends the variables that name those ports, each with its NUL. */
void spec_loopback_env(const struct spec_input *in, struct buf *out);

/* ---- spec_explain.c: these may write a text into dst, and point r->detail at it ---- */

void spec_refused_add(struct run_refused *to, const struct sandbox_refused *more);
/* If the run failed and has no detail, describes the first refused connection in the detail. */
void spec_refused_explain(struct job_result *r, char dst[ERR_TEXT_MAX]);
/* Turns the result of a debug run whose command has run into a success, so that its exit code
 * triggers no alarm. */
void spec_debug_result(struct job_result *r, char dst[ERR_TEXT_MAX]);

/* ---- spec_data.c ---- */

/* Fills in the specification's mounts, devices and files. They borrow memory from `in`. */
void spec_data_make(const struct spec_input *in, struct sandbox_spec *s);
/* Appends the environment variables for the run's devices and files, each with a NUL. */
void spec_data_env(const struct spec_input *in, struct buf *out);
/* Returns true if the limits have the default disk, because the job document sets nothing about it.
 */
bool spec_disk_is_unsaid(const struct run_limits *l, const struct settings *s);
/* For a disk that nobody declared: returns true if the attempt has filled it. Many programs ignore
 * a failed write, so an exit with 0 then becomes a failure, whose detail points into dst. */
bool spec_fail_on_full_disk(const struct run_limits *l, struct job_result *r,
                            char dst[ERR_TEXT_MAX]);
struct spec_data_end {
    uint64_t in_memory_max; /* disks up to this size are a tmpfs, and so count as memory */
    uint64_t shared_bytes;  /* what the kernel counted in the run's tmpfs and shared memory */
    bool job_learns_disk;   /* after an OOM kill due to files, later runs get a real disk */
};
/* If the run failed because its files filled its memory or its disk, writes an explanation into dst
 * and points r->detail at it. */
void spec_data_explain(const struct run_limits *l, const struct spec_data_end *end,
                       struct job_result *r, char dst[ERR_TEXT_MAX]);
/* If a run timed out and lost a quarter of its time waiting for a processor, adds that to
 * r->detail, which then points into dst. With capacity_was_misjudged() the attempt is uncharged.
 * If it lost a tenth of its time to other runs on a disk, the function returns true, and the
 * run's first few such attempts are uncharged too. */
bool spec_explain_crowding(const struct run *run, bool was_misjudged, struct job_result *r,
                           char dst[ERR_TEXT_MAX]);
bool spec_reports_no_space(struct str log_end);
/* Can the run's disk have been full? For a disk that is sampled often, the samples decide. For a
 * smaller one, it is enough that the run has written so much. */
bool spec_may_have_filled_disk(const struct run_limits *l, const struct job_result *r);
/* Names the full file system of a failed run that deleted its files before the sandbox's init saw
 * them. The run's log has to report the error, and the run has to have written enough. */
void spec_explain_no_space(const struct run_limits *l, const struct settings *s, struct str log_end,
                           struct job_result *r);

#endif
