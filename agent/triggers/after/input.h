/*
 * input - converts what the preceding runs left into the input of the job that follows them. Pure.
 * A source is a preceding run or batch. A part is the output, or the tar file of results, of one
 * run. The caller feeds each part in pieces, and takes the result from `out` at any time:
 *
 *   init { begin_source { begin_part { feed } end_part } end_source } finish
 *
 * After an error the other calls do no harm, and `error` keeps the first one.
 */
#ifndef AGENT_TRIGGERS_AFTER_INPUT_H
#define AGENT_TRIGGERS_AFTER_INPUT_H

#include "agent/jobs/batch.h"
#include "common/json_check.h"

enum {
    TRIGGER_INPUT_PIECE = 64 * 1024,        /* the most bytes for one trigger_input_feed_bytes() */
    TRIGGER_INPUT_VALUES_MAX = 1024 * 1024, /* bytes of all parts for TRIGGER_INPUT_VALUES */
};

enum trigger_input_form {
    TRIGGER_INPUT_BYTES,  /* the parts as they are */
    TRIGGER_INPUT_JSON,   /* one JSON value: an object by job for a join, a list for a batch */
    TRIGGER_INPUT_VALUES, /* the same for a condition: a part that is not JSON becomes a string */
    TRIGGER_INPUT_LINES,  /* a stored batch (batch.h) with a run for each line that is not blank */
    TRIGGER_INPUT_TAR,    /* one tar file, with JOB/ for a join and INDEX/ for a batch */
    TRIGGER_INPUT_FILES,  /* a stored batch with a run for each regular file */
    TRIGGER_INPUT_ITEMS,  /* a stored batch with a run for each item of a JSON list */
};

/* Embedded in a pool job. Callers use only the first five members. */
struct trigger_input {
    struct buf out;
    struct err error; /* -ENODATA: the current part does not suit the form */
    uint64_t items;   /* runs of the batch, for the forms that make a batch */
    bool has_text;    /* TRIGGER_INPUT_VALUES: an output was neither JSON nor empty */
    enum trigger_input_form form;
    bool is_join, is_batch;
    bool needs_comma;
    char folder[RUN_JOB_CAP + 16]; /* "JOB/INDEX/" */
    size_t job_folder_len;
    uint64_t mtime_s;
    uint64_t part_bytes; /* fed so far */
    uint64_t line, line_bytes;
    struct buf text; /* the current line or value */
    struct json_check json;
    unsigned depth;                /* TRIGGER_INPUT_ITEMS: open lists and objects */
    bool is_in_string, is_escaped; /* the same */
    struct image_tar *tar;         /* NULL before a part's first byte and after its end marker */
};

bool trigger_input_makes_batch(enum trigger_input_form form);
/* `rules` is used by the forms that make a batch. */
void trigger_input_init(struct trigger_input *in, enum trigger_input_form form, bool is_join,
                        const struct batch_rules *rules);
void trigger_input_release(struct trigger_input *in); /* accepts a zeroed struct */
void trigger_input_begin_source_job(struct trigger_input *in, const char *job, bool is_batch,
                                    int64_t ended_us);
void trigger_input_begin_run_output(struct trigger_input *in, uint32_t index);
/* A byte-order mark must be whole in the part's first piece. */
void trigger_input_feed_bytes(struct trigger_input *in, struct str piece);
void trigger_input_end_run_output(struct trigger_input *in, bool has_succeeded);
void trigger_input_end_source_job(struct trigger_input *in);
void trigger_input_finish(struct trigger_input *in);

#endif
