/*
 * job_iron - the member "iron" of a job's document: the extra data that IronWorker's clients and
 * the job's own tasks need. Pure.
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
#define JOB_IRON_PAYLOAD_FILE "iron.payload" /* secret file with a decrypted payload */
#define JOB_IRON_CONFIG_FILE "iron.config"   /* secret file with the member "config" */
/* The label that marks a run which IronWorker's API (/2) queued for a job whose document has no
 * member "iron". */
#define JOB_IRON_TASK_LABEL "iron.task"

/* The texts are NUL-terminated, "" when they are not set, and live until job_iron_release(). */
struct job_iron {
    struct json_doc *doc;
    const char *project; /* the project id that clients use in request paths */
    const char *prefix;  /* the prefix of all job names in that project */
    const char *name;    /* the name of the code package, as the client gave it */
    const char *command; /* the command line, as the client gave it */
    struct str config;
    /* For an IronWorker code package that was uploaded as a zip file: the values that the client
     * sent with the upload. The zip's files are in the job's own image. */
    const char *image, *runtime, *stack, *file_name;
};

/* Parses the job's "iron" member. A job without that member gives empty strings. */
void job_iron_read(const struct job *j, struct job_iron *ret);
void job_iron_release(struct job_iron *iron);
#define AUTO_JOB_IRON __attribute__((cleanup(job_iron_release)))

/* Is id made of 1 to JOB_IRON_PROJECT_MAX letters, digits, '.', '_' and '-'? */
bool job_iron_project_ok(struct str id);
/* Do the job's runs get "iron.config" as a file, named by the variable CONFIG_FILE? They do if the
 * document has that member and the job has no worker. */
bool job_iron_has_config(const struct job *j);
/* Is this the document of a run that IronWorker's clients know as a task? */
bool job_is_task(const struct job *j);

#endif
