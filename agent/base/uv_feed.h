/*
 * uv_feed - this node's event feed: numbered CloudEvents about its runs, triggers, members, job
 * documents, profiles and call-backs.
 *
 * The newest events are buffered (FEED_MAX, FEED_BYTES), so that a reader that lost its connection
 * can resume. No events are created while nobody reads: buffering begins with the first reader and
 * ends FEED_WARM_MS after the last reader has gone.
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

/* Begins an event. The caller writes one JSON value, the event's data, to the returned writer and
 * calls feed_event_end(). Returns NULL if nobody reads the feed; do not call feed_event_end() then.
 * subject and job may be NULL or "". Calls must not be nested. */
struct json_w *feed_event_begin(struct node *n, const char *type, const char *subject,
                                const char *job);
void feed_event_end(struct node *n);

/* Emits agent.run.<state>, preceded by agent.trigger.fired for a new run that a trigger started. */
void feed_run(struct node *n, const struct run *run);
/* Emits agent.run.progress: the run's program has reported its progress. */
void feed_progress(struct node *n, const struct run *run);
/* Emits agent.node.<what>, where what is joined, failed, left, draining or resumed. */
void feed_member(struct node *n, const char *what, const char *name);
/* Emits agent.job.<what>, where what is applied or deleted. */
void feed_job(struct node *n, const char *what, const char *job, uint32_t revision);
/* Emits agent.job.profile_updated: this node has added a run's measurements to what it has learned
 * about the job. */
void feed_profile(struct node *n, const char *job, uint32_t revision);

/* -- reading -- */

struct feed_event {
    const char *id;   /* the event's id, which feed_begin() accepts */
    const char *type; /* "agent.run.succeeded" */
    const char *job;  /* "": the event concerns no job */
    struct str text;  /* the event: JSON, on one line */
};
/* Registers a reader. fn is called from the loop when there are new events, and may close readers.
 */
struct feed_reader;
struct feed_reader *feed_open(struct node *n, void (*fn)(void *arg), void *arg);
struct feed_reader *feed_close(struct feed_reader *r); /* NULL is fine; returns NULL */
/* Returns the read position after the event last_id, or the end of the feed if last_id is empty. If
 * later events were dropped, or the id is from an earlier agent process, it sets *ret_whole to
 * false and returns the position of the oldest buffered event. */
uint64_t feed_begin(struct node *n, struct str last_id, bool *ret_whole);
/* Returns 1 with the event in *ret (valid until the next event is emitted) and advances *pos.
 * Returns 0 if there is no new event, or -ESTALE if the event at *pos has been dropped. */
int feed_next(struct node *n, uint64_t *pos, struct feed_event *ret);

#endif
