/*
 * cloudevent - events as CloudEvents 1.0 has them over HTTP: structured (application/cloudevents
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
    /* Bytes of all names and values: the specification asks for events of so many. */
    TRIGGER_EVENT_TEXT_MAX = 64 * 1024,
};

enum trigger_event_mode {
    TRIGGER_EVENT_BINARY,
    TRIGGER_EVENT_STRUCTURED,
    TRIGGER_EVENT_BATCH,
    TRIGGER_EVENT_OTHER, /* a format that is not taken, such as application/cloudevents+xml */
};

struct trigger_attribute {
    char *name; /* owned, and the value in the same memory */
    const char *value;
};

/* One event. Zero it, parse into it, release it. */
struct trigger_cloudevent {
    struct trigger_attribute *attributes; /* "id", "source", "type", "specversion", … */
    size_t attributes_len;
    size_t text_len; /* of all names and values */
    struct buf data; /* what the run gets as its payload */
    bool data_is_json;
    bool data_is_typed_json; /* it was a JSON value in a structured event, and not only may be */
};

/* For the JSON of structured events: their data goes on with all digits and levels. */
extern const struct json_limits trigger_event_limits;

enum trigger_event_mode trigger_event_mode_of(struct str content_type);
/* binary: headers and body as they came. -EINVAL: e says which attribute; -ENOMEM. */
int trigger_event_from_headers(const struct http1_header *headers, size_t n, struct str body,
                               struct trigger_cloudevent *ret, struct err *e);
/* structured: one object (also of a batch). */
int trigger_event_from_json(const struct json *v, struct trigger_cloudevent *ret, struct err *e);
void trigger_event_release(struct trigger_cloudevent *ev);

/* "" when it has no such attribute. */
const char *trigger_event_get(const struct trigger_cloudevent *ev, const char *name);
/* Do the filters of a job's trigger let it through? Its `when` apart. */
bool trigger_event_matches(const struct trigger_event *t, const struct trigger_cloudevent *ev);
/* The attributes as a JSON object: what `event` is in conditions. */
void trigger_event_to_json(const struct trigger_cloudevent *ev, struct json_w *w);

#endif
