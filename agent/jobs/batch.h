/*
 * batch - parses and writes the lines of a batch. Pure.
 *
 *   {"batch": {"concurrency": 20, "stop_after": {"failed": 10}}}     the rules
 *   {"payload": "a.jpg"}                                             the payload of one run
 *   {"args": ["b.jpg"], "env": {"Q": "9"}}                           the options of one run
 *
 * Clients may leave the rules out; a stored batch always has them. When the rules have a count,
 * exactly one more line follows, and all runs use that line.
 *
 * The batch of `each: file` has lines "file BYTES NAME", each followed by that many bytes: the
 * payload of one run. Clients cannot send such lines.
 */
#ifndef AGENT_JOBS_BATCH_H
#define AGENT_JOBS_BATCH_H

#include "agent/jobs/jobs.h"

enum { BATCH_LINE_MAX = JOB_DOCUMENT_MAX };

struct batch_rules {
    uint32_t count;       /* number of runs; 0: one run for each line */
    uint32_t concurrency; /* runs at a time; 0: as many as the job allows */
    /* No further run starts once this many have failed with no retry left; 0: no limit. */
    uint32_t stop_failed;
    uint32_t stop_succeeded;     /* the same limit for runs that have succeeded */
    bool stop_now;               /* on reaching either limit, also cancel active runs */
    char then[RUN_JOB_CAP];      /* the job to start if the batch succeeds; "": none */
    char labels[RUN_LABELS_CAP]; /* labels for all runs, as a JSON object; "": none */
};

/* Parses the rules from v, the value of the member "batch". -EINVAL: e names the bad member. */
int batch_rules_read(const struct json *v, struct batch_rules *ret, struct err *e);
/* Appends the rules as the first line of a stored batch, including the newline. */
void batch_rules_line(const struct batch_rules *rules, struct buf *out);
/* Returns 1 and fills *ret if the line holds the rules, 0 if it does not, and -EINVAL if the rules
 * are invalid. */
int batch_rules_are(struct str line, struct batch_rules *ret, struct err *e);

/* Splits a request body of type application/json into the rules, which must have a count, and the
 * one line that all runs use. */
int batch_one(struct str body, struct batch_rules *ret, struct buf *line, struct err *e);
/* Converts a line of plain text into a batch line that has the text as its payload. */
void batch_text_line(struct str text, struct buf *out);

/* A run's payload that is stored behind its line. */
struct batch_file {
    uint64_t offset; /* in the batch's payload; 0: the line is not that of a file */
    uint64_t bytes;
    char name[RUN_FILE_NAME_CAP];
};
void batch_write_file_line(struct str path, uint64_t bytes, struct buf *out);
/* Parses a line "file BYTES NAME", or returns false. The caller sets ret->offset. */
bool batch_parse_file_line(struct str line, struct batch_file *ret);

/* Builds the document of one run from the job and a batch line. *ret_differs: the line overrides
 * options of the job. -ENOTSUP: the line has an option that cannot be passed to the job's worker.
 */
int batch_run(struct str line, const struct job *job, const struct settings *settings,
              struct job **ret, bool *ret_differs, struct err *e);

#endif
