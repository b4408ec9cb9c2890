#include "common/volume.h"

#include <errno.h>

#include "common/insist.h"
#include "common/needs.h"

static bool owner_parse(struct str s, struct volume *v)
{
    struct str user;
    uint64_t uid = 0;
    uint64_t gid = 0;

    if (!str_split(&s, ':', &user) || str_u64_in(user, 0, UINT32_MAX - 1, &uid) != 0 ||
        str_u64_in(s, 0, UINT32_MAX - 1, &gid) != 0) {
        return false;
    }
    v->has_owner = true;
    v->uid = (uint32_t)uid;
    v->gid = (uint32_t)gid;
    return true;
}

/* Applies one option that follows the path. Returns NULL, or a text that says what is wrong with
 * it. */
static const char *word_take(struct str word, struct volume *v)
{
    const struct str value = str_slice(word, (size_t)str_find(word, '=') + 1, SIZE_MAX);

    if (str_among(word, "read-only ro")) {
        v->read_only = true;
    } else if (str_eqs(word, "shared")) {
        v->is_shared = true;
    } else if (str_eqs(word, VOLUME_PER_NODE)) {
        v->is_per_node = true;
    } else if (str_eqs(word, "ids=server")) {
        v->server_ids = true;
    } else if (str_eqs(word, "ids=host")) {
        v->host_ids = true;
    } else if (str_starts(word, "owner=")) {
        return owner_parse(value, v) ? NULL : "takes two numbers, as in owner=5000:5000";
    } else if (str_starts(word, "jobs=")) {
        const bool again = v->jobs.n != 0;
        v->jobs = str_trim(value);
        return !again && v->jobs.n != 0 && v->jobs.n <= VOLUME_JOBS_MAX
                   ? NULL
                   : "may be given only once, with up to 127 bytes of names separated by blanks";
    } else {
        return "is not known: write read-only, shared, per-node, owner=UID:GID, jobs=NAME NAME*, ids=host or ids=server";
    }
    return NULL;
}

int volume_parse(struct str line, struct volume *ret, struct err *e)
{
    struct volume v = { .read_only = false };
    struct str word;

    (void)str_split(&line, '=', &v.name);
    (void)str_split(&line, ',', &v.path);
    v.path = str_trim(v.path);
    v.path.n -= v.path.n > 1 && str_ends(v.path, "/") ? 1 : 0;
    if (!str_starts(v.path, "/") || v.path.n > VOLUME_PATH_MAX ||
        (v.path.n > 1 && !needs_is_below(str_slice(v.path, 1, SIZE_MAX)))) {
        return err_say(e, -EINVAL, "volumes.%.*s: '%.*s' is not an absolute path without '..'",
                       STR_ARG(v.name), STR_ARG(str_slice(v.path, 0, 100)));
    }
    while (str_split(&line, ',', &word)) {
        const char *why = word_take(str_trim(word), &v);
        if (why != NULL) {
            return err_say(e, -EINVAL, "volumes.%.*s: '%.*s' %s", STR_ARG(v.name),
                           STR_ARG(str_slice(str_trim(word), 0, 100)), why);
        }
    }
    if (v.has_owner && v.server_ids) {
        return err_say(
            e, -EINVAL,
            "volumes.%.*s: owner= cannot be combined with ids=server: remove one of them",
            STR_ARG(v.name));
    }
    if (v.host_ids && (!v.read_only || v.has_owner || v.server_ids)) {
        return err_say(e, -EINVAL,
                       "volumes.%.*s: ids=host needs read-only, and goes with neither owner= nor "
                       "ids=server",
                       STR_ARG(v.name));
    }
    if (v.has_owner && !v.read_only && (v.uid == 0 || v.gid == 0)) {
        return err_say(e, -EINVAL,
                       "volumes.%.*s: owner= with user or group id 0 would let jobs create "
                       "set-uid root programs there: name another owner, or add read-only",
                       STR_ARG(v.name));
    }
    *ret = v;
    return 0;
}

const char *volume_forbidden_by(struct str path, const char *data_dir)
{
    const struct {
        const char *path;
        bool nothing_below;
    } closed[] = { { "/dev", true },  { "/proc", true },  { "/sys", true },  { "/run", false },
                   { "/etc", false }, { "/boot", false }, { data_dir, true } };

    for (size_t i = 0; i < ARRAY_LEN(closed); i++) {
        const struct str dir = str_of(closed[i].path);
        if (needs_path_within(dir, path) ||
            (closed[i].nothing_below && needs_path_within(path, dir))) {
            return closed[i].path;
        }
    }
    return NULL;
}

static int check_nesting(const struct volume *v, size_t n, struct err *e)
{
    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; k < n; k++) {
            if (v[i].path.n > v[k].path.n && needs_path_within(v[i].path, v[k].path)) {
                return err_say(
                    e, -EINVAL,
                    "volumes.%.*s is inside volumes.%.*s, where a job could replace it with "
                    "a symbolic link: remove it; jobs can pick a subdirectory with \"path\"",
                    STR_ARG(v[i].name), STR_ARG(v[k].name));
            }
        }
    }
    return 0;
}

int volume_check_all(const char *lines, const char *data_dir, struct err *e)
{
    struct volume v[VOLUME_COUNT_MAX];
    struct str rest = str_of(lines);
    struct str line;
    size_t n = 0;

    for (; str_split(&rest, '\n', &line); n++) {
        if (n == VOLUME_COUNT_MAX) {
            return err_say(e, -EINVAL, "[volumes] has more than %d lines", VOLUME_COUNT_MAX);
        }
        int rc = volume_parse(line, &v[n], e);
        if (rc != 0) {
            return rc;
        }
        const char *closed = volume_forbidden_by(v[n].path, data_dir);
        if (closed != NULL) {
            return err_say(
                e, -EINVAL,
                "volumes.%.*s: '%.*s' is not allowed: it would give jobs access to '%s', "
                "or a part of it",
                STR_ARG(v[n].name), STR_ARG(v[n].path), closed);
        }
    }
    return check_nesting(v, n, e);
}
