/*
 * event - writes a node's events in the CloudEvents 1.0 format (structured JSON). Pure.
 */
#ifndef AGENT_BASE_EVENT_H
#define AGENT_BASE_EVENT_H

#include <stdint.h>

#include "common/json.h"

/* The attributes of an event. Those that CloudEvents makes optional may be NULL or empty. */
struct event_head {
    const char *id;
    const char *source;
    const char *type;
    const char *subject;
    const char *job; /* the job's name: our own extension attribute */
    int64_t time_us;
};
/* Writes the event's JSON object up to and including the key "data". The caller writes that key's
 * value, then calls json_w_end(). */
void event_open(struct json_w *w, const struct event_head *h);

#endif
