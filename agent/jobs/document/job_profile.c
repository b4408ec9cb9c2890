/* The field "profile_key": the payload field or request header by which a job's runs are grouped in
 * its profile. */

#include "agent/jobs/jobs_internal.h"
#include "common/json_pointer.h"
#include "common/mem.h"

static const char header_prefix[] = "header:";
static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";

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
