#include "common/needs.h"

#include "common/insist.h"

bool needs_has_cache(const struct needs *n)
{
    for (size_t i = 0; n != NULL && i < n->mounts_len; i++) {
        if (n->mounts[i].cache_bytes != 0) {
            return true;
        }
    }
    return false;
}

bool needs_is_below(struct str path)
{
    struct str part;

    if (path.n == 0 || str_ends(path, "/") || str_has_control(path)) {
        return false;
    }
    while (str_split(&path, '/', &part)) {
        if (part.n == 0 || str_among(part, ". ..")) {
            return false;
        }
    }
    return true;
}

bool needs_path_within(struct str path, struct str dir)
{
    dir.n -= str_ends(dir, "/") ? 1 : 0;
    return str_eq(str_slice(path, 0, dir.n), dir) && (path.n == dir.n || path.p[dir.n] == '/');
}

const char *needs_place_problem(struct str at)
{
    static const char *const own[] = { "/dev", "/proc", "/sys", "/run/agent" };

    if (str_among(at, "/ /etc /run")) {
        return "is reserved for the sandbox's own files: name a directory below it";
    }
    if (at.n >= NEEDS_PATH_CAP || !str_starts(at, "/") ||
        !needs_is_below(str_slice(at, 1, SIZE_MAX))) {
        return "must be an absolute path of at most 255 bytes, without '.' and '..'";
    }
    for (size_t i = 0; i < ARRAY_LEN(own); i++) {
        if (needs_path_within(at, str_of(own[i]))) {
            return "lies in /dev, /proc, /sys or /run/agent, which are the sandbox's own";
        }
    }
    return NULL;
}

const char *needs_secret_place_problem(struct str at)
{
    if (!str_starts(at, "~/")) {
        return needs_place_problem(at);
    }
    return at.n < NEEDS_PATH_CAP && needs_is_below(str_slice(at, 2, SIZE_MAX))
               ? NULL
               : "must be a path of at most 255 bytes, without '.' and '..'";
}

bool needs_is_kind(struct str s)
{
    struct str vendor;

    return s.n < NEEDS_NAME_CAP && str_split(&s, '/', &vendor) && str_is_name(vendor) &&
           str_is_name(s);
}

bool needs_is_device(struct str s)
{
    struct str part;
    bool ok = s.n != 0 && s.n < NEEDS_NAME_CAP && !str_ends(s, ":");

    while (ok && str_split(&s, ':', &part)) {
        ok = str_is_name(part);
    }
    return ok;
}
