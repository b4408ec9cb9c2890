/* Writes the attributes of a CloudEvent; see event.h. */
#include "agent/base/event.h"

static void given(struct json_w *w, const char *key, const char *value)
{
    if (value != NULL && value[0] != '\0') {
        json_kv_cstr(w, key, value);
    }
}

void event_open(struct json_w *w, const struct event_head *h)
{
    json_w_obj(w);
    json_kv_cstr(w, "specversion", "1.0");
    json_kv_cstr(w, "id", h->id);
    json_kv_cstr(w, "source", h->source);
    json_kv_cstr(w, "type", h->type);
    given(w, "subject", h->subject);
    json_kv_time(w, "time", h->time_us);
    given(w, "job", h->job);
    json_kv_cstr(w, "datacontenttype", "application/json");
    json_w_key(w, "data");
}
