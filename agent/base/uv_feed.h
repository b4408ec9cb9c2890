/*
 * uv_feed - the feed of what this node sees: its runs, what set them off, the members,
 * documents, profiles, call-backs; each a CloudEvent, numbered.
 *
 * The newest are remembered (FEED_MAX, FEED_BYTES), so that a reader that lost its
 * connection goes on where it was. Nothing is made while nobody reads: remembering begins with the
 * first reader and ends FEED_WARM_MS after the last has gone.
 */
#ifndef AGENT_BASE_UV_FEED_H
#define AGENT_BASE_UV_FEED_H

#include "agent/base/event.h"
#include "agent/base/uv_base.h"

enum {
    FEED_MAX = 4096,
    FEED_BYTES = 8 * 1024 * 1024,
    FEED_WARM_MS = 10 * 60 * 1000,
};

/* An event with data: the writer stands where the data goes, one value; then feed_event_end(). NULL
 * (and no end is due): nobody wants it. subject, job: NULL or "": none. Never one inside another.
 */
struct json_w *feed_event_begin(struct node *n, const char *type, const char *subject,
                                const char *job);
void feed_event_end(struct node *n);

/* agent.run.<state>, and agent.trigger.fired when it is new and nobody called for it. */
void feed_run(struct node *n, const struct run *run);
/* agent.run.progress: its job has said how far it is. */
void feed_progress(struct node *n, const struct run *run);
/* agent.node.<what>: joined, failed, left, draining, resumed. */
void feed_member(struct node *n, const char *what, const char *name);
/* agent.job.<what>: applied, deleted. */
void feed_job(struct node *n, const char *what, const char *job, uint32_t revision);
/* agent.job.profile_updated: this node has measured a run of it. */
void feed_profile(struct node *n, const char *job, uint32_t revision);

/* -- reading -- */

struct feed_event {
    const char *id;   /* of the event, and for feed_begin() */
    const char *type; /* "agent.run.succeeded" */
    const char *job;  /* "": of none */
    struct str text;  /* the event: JSON, on one line */
};
/* fn is called, from the loop, when there is more to read; it may close readers. NULL: no memory.
 */
struct feed_reader;
struct feed_reader *feed_open(struct node *n, void (*fn)(void *arg), void *arg);
struct feed_reader *feed_close(struct feed_reader *r); /* NULL is fine; NULL */
/* Where to read on: behind that event; empty: from now on. *ret_whole false: some that came after
 * it are not remembered (or it is of another life of the node): from the oldest that is. */
uint64_t feed_begin(struct node *n, struct str last_id, bool *ret_whole);
/* 1: *ret, valid until the next event, and *pos is behind it. 0: nothing yet. -ESTALE: the one at
 * *pos is forgotten. */
int feed_next(struct node *n, uint64_t *pos, struct feed_event *ret);

#endif
