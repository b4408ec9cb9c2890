/* Parses "payload" and "payload_base64" of a single run, and a job's "output_type". */
#include <errno.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "common/base64.h"
#include "common/mem.h"

static void keep_payload(struct job_parse *p, char *bytes, size_t n)
{
    p->j->payload = bytes;
    p->j->payload_len = n;
    p->j->has_payload = true;
}

void job_parse_payload(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (!json_str(v, &s)) {
        job_parse_bad(p, "payload", "must be a string, not %s (bytes: payload_base64)",
                      json_type_name(v->type));
    } else if (p->j->has_payload) {
        job_parse_bad(p, "payload", "cannot be combined with payload_base64");
    } else if (s.n > JOB_PAYLOAD_MAX) {
        job_parse_bad(p, "payload", "has %zu bytes; the limit is %d here: send it as the body", s.n,
                      JOB_PAYLOAD_MAX);
    } else {
        keep_payload(p, mem_strndup(s.p, s.n), s.n);
    }
}

void job_parse_payload_base64(struct job_parse *p, const struct json *v)
{
    struct str s;
    char *bytes = NULL;
    size_t n = 0;

    if (p->j->has_payload) {
        job_parse_bad(p, "payload_base64", "cannot be combined with payload");
    } else if (!json_str(v, &s)) {
        job_parse_bad(p, "payload_base64", "must be a string, not %s", json_type_name(v->type));
    } else if (s.n / 4 * 3 > JOB_PAYLOAD_MAX) {
        job_parse_bad(p, "payload_base64", "is over %d bytes: send it as the body",
                      JOB_PAYLOAD_MAX);
    } else if (base64_decode(s, &bytes, &n) == -EINVAL) {
        job_parse_bad(p, "payload_base64", "is not base 64 (RFC 4648, with padding)");
    } else {
        keep_payload(p, bytes, n);
    }
}

void job_parse_output_type(struct job_parse *p, const struct json *v)
{
    struct str type = STR("");

    if (!json_str(v, &type) || str_find(type, '/') <= 0 || !str_is_printable(type) ||
        str_copy(p->j->output_type, sizeof p->j->output_type, type) != 0) {
        job_parse_bad(p, "output_type",
                      "must be a media type such as \"image/png\", of %d characters at most",
                      JOB_TYPE_CAP - 1);
    }
}
