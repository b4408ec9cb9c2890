/* The field "profile_key": the payload field or request header by which a job's runs are grouped in
 * its profile. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

static const char header_prefix[] = "header:";
static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";

enum { HASH_HEX = 8, DEPTH_MAX = 16 };

/* Checks a JSON pointer's escapes (RFC 6901): "~" may appear only in "~0" and "~1". */
static bool pointer_ok(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if (s.p[i] == '~' && (i + 1 == s.n || (s.p[i + 1] != '0' && s.p[i + 1] != '1'))) {
            return false;
        }
    }
    return true;
}

static bool header_ok(struct str name)
{
    static const char *const secret[] = { "authorization", "cookie", "proxy-authorization",
                                          "x-amz-security-token" };

    for (size_t i = 0; i < ARRAY_LEN(secret); i++) {
        if (str_ieqs(name, secret[i])) {
            return false;
        }
    }
    for (size_t i = 0; i < name.n; i++) {
        if (name.p[i] == '\0' || strchr(plain, name.p[i]) == NULL) {
            return false;
        }
    }
    return name.n != 0;
}

int job_parse_profile_key(const struct json *v, struct job *j, struct job_problem *ret)
{
    struct str s;
    struct str name;

    if (!json_str(v, &s)) {
        return job_problem_say(ret, "profile_key", "must be a string, not %s",
                               json_type_name(v->type));
    }
    if (s.n > JOB_PROFILE_KEY_MAX) {
        return job_problem_say(ret, "profile_key", "has %zu bytes; %d are the most", s.n,
                               JOB_PROFILE_KEY_MAX);
    }
    name = str_starts(s, header_prefix) ? str_slice(s, sizeof header_prefix - 1, s.n)
                                        : (struct str){ NULL, 0 };
    bool good = name.p != NULL ? header_ok(name) : s.n > 1 && s.p[0] == '/' && pointer_ok(s);
    for (size_t i = 0; i < s.n; i++) {
        good = good && (unsigned char)s.p[i] >= 0x20 && s.p[i] != 0x7f;
    }
    if (!good) {
        return job_problem_say(ret, "profile_key",
                               "is a JSON pointer into the payload (\"/size\") or a header of the "
                               "request (\"header:X-Size\"; none with credentials)");
    }
    char *copy = mem_strndup(s.p, s.n);
    if (copy == NULL) {
        return -ENOMEM;
    }
    mem_free(j->profile_key);
    j->profile_key = copy;
    return 0;
}

int job_take_profile_key(struct job *j, const struct json *v)
{
    struct job_problem unused;

    return job_parse_profile_key(v, j, &unused);
}

bool job_profile_header(const struct job *j, struct str *ret_name)
{
    if (j->profile_key == NULL || !str_starts(str_of(j->profile_key), header_prefix)) {
        return false;
    }
    *ret_name = str_of(j->profile_key + sizeof header_prefix - 1);
    return true;
}

/* Follows one token of a JSON pointer: an object's member, or an array's element by index. */
static const struct json *step(const struct json *v, struct str token)
{
    char name[JOB_PROFILE_KEY_MAX + 1];
    size_t n = 0;
    uint64_t at;

    for (size_t i = 0; i < token.n; i++) {
        char c = token.p[i];
        if (c == '~' && i + 1 < token.n) {
            c = token.p[++i] == '1' ? '/' : '~';
        }
        name[n++] = c;
    }
    name[n] = '\0';
    if (v->type == JSON_OBJECT) {
        return json_get(v, name);
    }
    if (v->type == JSON_ARRAY && str_u64((struct str){ name, n }, &at) == 0) {
        JSON_EACH (item, v) {
            if (at-- == 0) {
                return item;
            }
        }
    }
    return NULL;
}

static const struct json *pointed(const struct json *v, struct str pointer)
{
    struct str token;

    (void)str_split(&pointer, '/', &token); /* skip the empty text before the first '/' */
    while (v != NULL && str_split(&pointer, '/', &token)) {
        v = step(v, token);
    }
    return v;
}

void job_profile_text(struct str value, char dst[RUN_PROFILE_CAP])
{
    enum { ROOM = RUN_PROFILE_CAP - 1 };
    /* FNV-1a; keeps values apart that are truncated or have characters replaced */
    uint32_t hash = 2166136261U;
    bool same = value.n <= ROOM;
    size_t n = 0;

    for (size_t i = 0; i < value.n; i++) {
        hash = (hash ^ (unsigned char)value.p[i]) * 16777619U;
        bool kept = value.p[i] != '\0' && strchr(plain, value.p[i]) != NULL;
        same = same && kept;
        if (n < ROOM) {
            dst[n++] = kept ? value.p[i] : '_';
        }
    }
    dst[n] = '\0';
    if (!same) {
        n = n < ROOM - HASH_HEX - 1 ? n : ROOM - HASH_HEX - 1;
        (void)snprintf(dst + n, RUN_PROFILE_CAP - n, "~%08x", hash);
    }
}

void job_profile_of(const struct job *j, struct str payload, char dst[RUN_PROFILE_CAP])
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json_limits limits = { .depth_max = DEPTH_MAX, .big_numbers = true };
    struct str name;
    struct str s;
    double d;
    bool b;
    char number[32];

    dst[0] = '\0';
    if (j->profile_key == NULL || job_profile_header(j, &name) || payload.n == 0 ||
        json_parse(payload.p, payload.n, &limits, &doc, NULL) != 0) {
        return;
    }
    const struct json *v = pointed(json_root(doc), str_of(j->profile_key));
    if (v == NULL) {
        return;
    }
    if (json_str(v, &s)) {
        job_profile_text(s, dst);
    } else if (json_bool(v, &b)) {
        job_profile_text(b ? STR("true") : STR("false"), dst);
    } else if (json_real(v, &d)) {
        (void)snprintf(number, sizeof number, "%.15g", d);
        job_profile_text(str_of(number), dst);
    }
}
