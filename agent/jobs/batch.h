/*
 * batch - what the lines of a batch say. Pure.
 *
 *   {"batch": {"concurrency": 20, "stop_after": {"failed": 10}}}     the rules
 *   {"payload": "a.jpg"}                                             the payload of one run
 *   {"args": ["b.jpg"], "env": {"Q": "9"}}                           the options of one run
 *
 * Clients may leave the rules out; a stored batch always has them. When the rules have a count, one
 * more line follows, and it stands for all runs.
 */
#ifndef AGENT_JOBS_BATCH_H
#define AGENT_JOBS_BATCH_H

#include "agent/jobs/jobs.h"

enum { BATCH_LINE_MAX = JOB_DOCUMENT_MAX };

struct batch_rules {
    uint32_t count;              /* 0: as many as there are lines */
    uint32_t concurrency;        /* at a time; 0: as many as the job may have */
    uint32_t stop_failed;        /* after so many have failed for good no other begins; 0: all do */
    uint32_t stop_succeeded;     /* the same for those that have succeeded */
    bool stop_now;               /* then what runs is cancelled, too */
    char then[RUN_JOB_CAP];      /* the job that starts after it, if it succeeded; "": none */
    char labels[RUN_LABELS_CAP]; /* of all its runs: a JSON object; "": none */
};

/* v: the object behind "batch". -EINVAL: e names the member. */
int batch_rules_read(const struct json *v, struct batch_rules *ret, struct err *e);
/* The first line of what is kept, with its end. */
void batch_rules_line(const struct batch_rules *rules, struct buf *out);
/* Is this line the rules? 1, 0, or -EINVAL. */
int batch_rules_are(struct str line, struct batch_rules *ret, struct err *e);

/* A body of the type application/json: its rules, with a count, and the line for all runs. */
int batch_one(struct str body, struct batch_rules *ret, struct buf *line, struct err *e);
/* A line of text as one of ours: the run's payload. */
void batch_text_line(struct str text, struct buf *out);

/* The run that a line makes of the job: its document, and whether that differs from the job's.
 * -ENOTSUP: the line has an option that cannot reach the job's worker. */
int batch_run(struct str line, const struct job *job, const struct settings *settings,
              struct job **ret, bool *ret_differs, struct err *e);

#endif
