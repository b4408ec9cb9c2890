/* The field "profile_key": the payload field or request header by which a job's runs are grouped in
 * its profile. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/jobs_internal.h"
#include "common/json_pointer.h"
#include "common/mem.h"

static const char header_prefix[] = "header:";
static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";

enum { HASH_HEX = 8, DEPTH_MAX = 16 };
_Static_assert((int)JOB_PROFILE_KEY_MAX <= (int)JSON_POINTER_MAX, "a key may be a pointer");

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
        return job_problem_say(ret, "profile_key", "has %zu bytes; the limit is %d", s.n,
                               JOB_PROFILE_KEY_MAX);
    }
    name = str_starts(s, header_prefix) ? str_slice(s, sizeof header_prefix - 1, s.n)
                                        : (struct str){ NULL, 0 };
    if (name.p != NULL ? !header_ok(name) : !json_pointer_is_valid(s)) {
        return job_problem_say(
            ret, "profile_key",
            "must be a JSON pointer into the payload (\"/size\") or a header of the "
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
    const struct json *v = json_pointer_find(json_root(doc), str_of(j->profile_key));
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
