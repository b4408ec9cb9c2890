/*
 * job_iron - the member "iron" of a job's document: what the job is to IronWorker's clients and to
 * its own tasks, beside what every job has. Pure.
 *
 *   "iron": {"project": "000000000000000000000001", "prefix": "staging-", "name": "team/report",
 *            "command": "report --all", "config": "{\"db\": \"north\"}"}
 */
#ifndef AGENT_JOBS_JOB_IRON_H
#define AGENT_JOBS_JOB_IRON_H

#include "agent/jobs/jobs.h"

enum {
    JOB_IRON_PROJECT_MAX = 64,
    JOB_IRON_NAME_MAX = 255,
    JOB_IRON_CONFIG_MAX = 64 * 1024,
};

#define JOB_IRON_SCHEDULE_LABEL "iron.schedule"
#define JOB_IRON_PAYLOAD_FILE "iron.payload" /* a decrypted one; it lies with the next */
#define JOB_IRON_CONFIG_FILE "iron.config"   /* beside the run's secrets */
#define JOB_IRON_TASK_LABEL "iron.task"      /* of a run that /2 queued for a job without "iron" */

/* The texts are NUL-terminated, "" when they are not set, and live until job_iron_release(). */
struct job_iron {
    struct json_doc *doc;
    const char *project; /* the id that its clients have in their paths */
    const char *prefix;  /* of the names of that project's jobs */
    const char *name;    /* of the code, as it was given */
    const char *command; /* as it was given */
    struct str config;
    /* Of a code that came as a zip, as they were given: the job's own image has its files. */
    const char *image, *runtime, *stack, *file_name;
};

/* A job without "iron" gives empty texts. -ENOMEM. */
int job_iron_read(const struct job *j, struct job_iron *ret);
void job_iron_release(struct job_iron *iron);
#define AUTO_JOB_IRON __attribute__((cleanup(job_iron_release)))

/* 1 to JOB_IRON_PROJECT_MAX letters, digits, '.', '_' and '-'? */
bool job_iron_project_ok(struct str id);
/* Do its runs get a CONFIG_FILE? */
bool job_iron_has_config(const struct job *j);
/* Is this the document of a run that IronWorker's clients know as a task? */
bool job_is_task(const struct job *j);

#endif
