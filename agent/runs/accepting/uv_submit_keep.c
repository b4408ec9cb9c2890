/* Copies a submit's arguments, for a submit that has to wait. */
#include <string.h>

#include "agent/runs/uv_runs.h"

/* Copies s to *at, which is zeroed memory, and advances *at past a terminating NUL. */
static struct str copy_text_to_block(char **at, struct str s)
{
    char *p = *at;

    if (s.n != 0) {
        memcpy(p, s.p, s.n);
    }
    *at += s.n + 1;
    return (struct str){ p, s.n };
}

struct runs_submit_args *runs_submit_keep(struct scope *scope,
                                          const struct runs_submit_args *submit)
{
    struct runs_submit_args *s = scope_alloc(scope, sizeof *s, NULL);
    struct str *const texts[] = { &s->job,
                                  &s->document,
                                  &s->spool_name,
                                  &s->payload,
                                  &s->idempotency_key,
                                  &s->callback_url,
                                  &s->callback_secret,
                                  &s->delivery,
                                  &s->then_only,
                                  &s->inherited_labels,
                                  &s->cause.trigger,
                                  &s->cause.trigger_id,
                                  &s->cause.refusal_detail,
                                  &s->cause.topic,
                                  &s->cause.job,
                                  &s->cause.token,
                                  &s->cause.input_error };
    size_t bytes = 0;

    *s = *submit;
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        bytes += texts[i]->n + 1;
    }
    for (size_t i = 0; i < s->cause.wildcards_len; i++) {
        bytes += s->cause.wildcards[i].n + 1;
    }
    for (size_t i = 0; i < s->headers_len; i++) {
        bytes += s->headers[i].name.n + s->headers[i].value.n + 2;
    }
    struct http1_header *headers =
        scope_alloc(scope, s->headers_len * sizeof *headers + bytes, NULL);
    char *at = (char *)(headers + s->headers_len);
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        *texts[i] = copy_text_to_block(&at, *texts[i]);
    }
    for (size_t i = 0; i < s->cause.wildcards_len; i++) {
        s->cause.wildcards[i] = copy_text_to_block(&at, s->cause.wildcards[i]);
    }
    for (size_t i = 0; i < s->headers_len; i++) {
        headers[i].name = copy_text_to_block(&at, s->headers[i].name);
        headers[i].value = copy_text_to_block(&at, s->headers[i].value);
    }
    s->headers = headers;
    if (s->cause.end != NULL) {
        s->cause.end = memcpy(scope_alloc(scope, sizeof *s->cause.end, NULL), s->cause.end,
                              sizeof *s->cause.end);
    }
    return s;
}
