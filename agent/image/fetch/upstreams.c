/* Parses the setting registry.upstreams, and maps local repository names to upstream names. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/origin.h"
#include "common/mem.h"

static int take_mirrors(struct str text, struct image_upstream *u, struct err *e)
{
    struct str rest = text;
    struct str one;
    while (str_split(&rest, '|', &one)) {
        if (u->mirrors_len == IMAGE_MIRRORS_MAX) {
            return err_say(e, -E2BIG, "an upstream has more than %d URLs", IMAGE_MIRRORS_MAX);
        }
        struct image_url *url = &u->mirrors[u->mirrors_len];
        int r = image_url_parse(str_trim(one), url, e);
        if (r < 0) {
            return r;
        }
        if (url->https && str_ieqs(str_of(url->host), "docker.io")) {
            (void)str_copy(url->host, sizeof(url->host), STR("registry-1.docker.io"));
        }
        if (strchr(url->path, '?') != NULL) {
            return err_say(e, -EINVAL, "an upstream's URL must not have a query");
        }
        u->mirrors_len++;
    }
    return u->mirrors_len > 0 ? 0 : err_say(e, -EINVAL, "an upstream needs a URL");
}

static int take_upstream(struct str text, struct image_upstream *u, struct err *e)
{
    ptrdiff_t equals = str_find(text, '=');
    if (equals < 0) {
        return err_say(e, -EINVAL, "'%.*s' is not NAME=URL", STR_ARG(str_slice(text, 0, 80)));
    }
    struct str prefix = str_trim(str_slice(text, 0, (size_t)equals));
    bool all = str_eqs(prefix, "*");
    if (!all && !image_name_ok(prefix)) {
        return err_say(e, -EINVAL,
                       "the upstream name '%.*s' is invalid: it must be the first component of "
                       "a repository name, or *",
                       STR_ARG(str_slice(prefix, 0, 80)));
    }
    int r = str_copy(u->prefix, sizeof(u->prefix), all ? STR("") : prefix);
    return r < 0 ? err_set(e, r, "cannot store an upstream's name")
                 : take_mirrors(str_slice(text, (size_t)equals + 1, text.n), u, e);
}

int image_upstreams_parse(struct str text, struct image_upstreams *ret, struct err *e)
{
    struct image_upstreams u = { .v = NULL };
    struct str rest = text;
    struct str one;
    while (str_split(&rest, ',', &one)) {
        one = str_trim(one);
        if (one.n == 0) {
            continue;
        }
        if (u.n == IMAGE_UPSTREAMS_MAX) {
            image_upstreams_release(&u);
            return err_set(e, -E2BIG, "cannot read the list of upstreams");
        }
        u.v = mem_realloc(u.v, (u.n + 1) * sizeof(*u.v));
        memset(&u.v[u.n], 0, sizeof(*u.v));
        int r = take_upstream(one, &u.v[u.n], e);
        if (r < 0) {
            image_upstreams_release(&u);
            return r;
        }
        u.n++;
    }
    *ret = u;
    return 0;
}

void image_upstreams_release(struct image_upstreams *u)
{
    u->v = mem_free(u->v);
    u->n = 0;
}

/* Writes the mirror's alias, "HOST_PORT" in lower case. For an IPv6 address the result is not a
 * valid repository name. */
static void alias_write(const struct image_url *url, char dst[IMAGE_HOST_MAX + 8])
{
    int n = snprintf(dst, IMAGE_HOST_MAX + 8, "%s_%u", url->host, url->port);
    for (int i = 0; i < n; i++) {
        dst[i] = str_lower_char(dst[i]);
    }
}

/* Returns the rest of a repository name that begins with this mirror's "HOST_PORT/", or NULL if it
 * does not. */
static const char *behind_alias(const struct image_url *mirror, const char *repository)
{
    char alias[IMAGE_HOST_MAX + 8];
    alias_write(mirror, alias);
    size_t n = strlen(alias);
    return strncmp(repository, alias, n) == 0 && repository[n] == '/' ? repository + n + 1 : NULL;
}

static bool has_alias(const struct image_upstream *u, const char *repository)
{
    bool has = false;
    for (size_t i = 0; i < u->mirrors_len; i++) {
        has = has || behind_alias(&u->mirrors[i], repository) != NULL;
    }
    return has;
}

int image_upstreams_alias(const struct image_upstreams *u, struct str host, uint16_t port,
                          char dst[IMAGE_HOST_MAX + 8])
{
    for (size_t i = 0; i < u->n; i++) {
        for (size_t k = 0; k < u->v[i].mirrors_len; k++) {
            const struct image_url *url = &u->v[i].mirrors[k];
            if (url->port == port && str_ieqs(host, url->host)) {
                alias_write(url, dst);
                return image_name_ok(str_of(dst)) ? 0 : -ENOENT;
            }
        }
    }
    return -ENOENT;
}

const struct image_upstream *image_upstreams_find(const struct image_upstreams *u,
                                                  const char *repository)
{
    for (size_t i = 0; i < u->n; i++) {
        if (has_alias(&u->v[i], repository)) {
            return &u->v[i];
        }
    }
    for (size_t i = 0; i < u->n; i++) {
        size_t n = strlen(u->v[i].prefix);
        if (n == 0 || (strncmp(repository, u->v[i].prefix, n) == 0 && repository[n] == '/')) {
            return &u->v[i];
        }
    }
    return NULL;
}

/* Returns true if names without a slash are under "library/" at this mirror, as they are at Docker
 * Hub and its mirrors. */
static bool short_is_library(const struct image_upstream *u, size_t mirror)
{
    bool hub = false;
    for (size_t i = 0; i < u->mirrors_len; i++) {
        hub = hub || image_host_is_hub(str_of(u->mirrors[i].host));
    }
    return hub && (strcmp(u->mirrors[mirror].path, "/") == 0 ||
                   !image_host_is_hub(str_of(u->mirrors[mirror].host)));
}

int image_upstream_name(const struct image_upstream *u, size_t mirror, const char *repository,
                        char dst[IMAGE_NAME_MAX + 1])
{
    AUTO_BUF struct buf name = BUF_INIT(IMAGE_NAME_MAX);
    size_t n = strlen(u->prefix);
    const char *path = u->mirrors[mirror].path + 1;
    struct str before = str_of(path);
    while (before.n > 0 && before.p[before.n - 1] == '/') {
        before.n--;
    }
    buf_addstr(&name, before);
    if (before.n > 0) {
        buf_addc(&name, '/');
    }
    const char *rest = behind_alias(&u->mirrors[mirror], repository);
    if (rest == NULL && has_alias(u, repository)) {
        return -ENOENT;
    }
    if (rest != NULL) {
        buf_reset(&name); /* a name that began with "HOST_PORT/" does not get the mirror's path */
    } else {
        rest = repository + (n > 0 ? n + 1 : 0);
    }
    if (short_is_library(u, mirror) && str_starts(str_of(rest), "docker.io/")) {
        /* Drop "docker.io/", which other tools put before the names of Docker Hub's images. */
        rest += sizeof("docker.io/") - 1;
    }
    if (strchr(rest, '/') == NULL && short_is_library(u, mirror)) {
        buf_adds(&name, "library/");
    }
    buf_adds(&name, rest);
    if (buf_error(&name) != 0) {
        return -ENAMETOOLONG;
    }
    if (!image_name_ok(buf_str(&name))) {
        return -EINVAL;
    }
    return str_copy(dst, IMAGE_NAME_MAX + 1, buf_str(&name));
}
