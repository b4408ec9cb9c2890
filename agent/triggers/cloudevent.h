/*
 * cloudevent - parses CloudEvents 1.0 in its three HTTP modes: structured (application/cloudevents
 * +json), batch (application/cloudevents-batch+json) and binary (ce-* headers, the body is the
 * data). Pure.
 */
#ifndef AGENT_TRIGGERS_CLOUDEVENT_H
#define AGENT_TRIGGERS_CLOUDEVENT_H

#include <stdbool.h>
#include <stddef.h>

#include "agent/triggers/hooks/hook.h"
#include "agent/triggers/triggers.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/json.h"

enum {
    TRIGGER_EVENT_ATTRIBUTES_MAX = 32,
    TRIGGER_EVENT_BATCH_MAX = 100,
    TRIGGER_EVENT_NAME_MAX = 64, /* bytes of an attribute's name; senders should keep to 20 */
    /* Total bytes of attribute names and values. The specification requires support for events of
     * this size. */
    TRIGGER_EVENT_TEXT_MAX = 64 * 1024,
};

enum trigger_event_mode {
    TRIGGER_EVENT_BINARY,
    TRIGGER_EVENT_STRUCTURED,
    TRIGGER_EVENT_BATCH,
    TRIGGER_EVENT_OTHER, /* an unsupported format, such as application/cloudevents+xml */
};

struct trigger_attribute {
    char *name; /* owned; the value is in the same allocation */
    const char *value;
};

/* One event. Zero it, parse into it, release it. */
struct trigger_cloudevent {
    struct trigger_attribute *attributes; /* "id", "source", "type", "specversion", … */
    size_t attributes_len;
    size_t text_len; /* total bytes of attribute names and values */
    struct buf data; /* what the run gets as its payload */
    /* the data is known to be JSON: it was a JSON value in a structured event */
    bool data_is_typed_json;
    bool data_is_encoded; /* the request of an event in binary mode has a Content-Encoding */
};

/* JSON parser limits for structured events, chosen so that the data keeps all digits and nesting
 * levels. */
extern const struct json_limits trigger_event_limits;

enum trigger_event_mode trigger_event_get_content_mode(struct str content_type);
/* Parses an event in binary mode from a request's headers and body. Returns 0 or -EINVAL (e names
 * the attribute). */
int trigger_event_from_headers(const struct http1_header *headers, size_t n, struct str body,
                               struct trigger_cloudevent *ret, struct err *e);
/* Parses an event in structured mode: one JSON object, which may be an element of a batch. */
int trigger_event_from_json(const struct json *v, struct trigger_cloudevent *ret, struct err *e);
void trigger_event_release(struct trigger_cloudevent *ev);

/* Returns the value of an attribute, or "" if the event does not have it. */
const char *trigger_event_get_attribute(const struct trigger_cloudevent *ev, const char *name);
/* Does the event match the trigger's type, source and subject? The trigger's `when` is not checked.
 */
bool trigger_event_matches(const struct trigger_event *t, const struct trigger_cloudevent *ev);
/* Writes the attributes as a JSON object, which conditions see as `event`. */
void trigger_event_to_json(const struct trigger_cloudevent *ev, struct json_w *w);

#endif
