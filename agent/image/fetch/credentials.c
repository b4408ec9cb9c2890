/* Finds the login for a registry in Docker's config.json or podman's auth.json. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/origin.h"
#include "common/base64.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/json.h"
#include "common/mem.h"

/* ---- choosing the entry ---- */

/* The parts of an entry's name in "auths". Docker writes whole URLs there, podman writes
 * "HOST/PATH". */
struct entry_name {
    bool url;
    struct str host; /* with its port, if it has one */
    struct str path; /* without slashes at its ends */
};

static struct entry_name name_of(struct str key)
{
    struct entry_name n = { .url = str_starts(key, "https://") || str_starts(key, "http://") };
    struct str rest = n.url ? str_slice(key, str_starts(key, "https://") ? 8 : 7, key.n) : key;
    ptrdiff_t slash = str_find(rest, '/');
    n.host = slash < 0 ? rest : str_slice(rest, 0, (size_t)slash);
    n.path = slash < 0 ? STR("") : str_slice(rest, (size_t)slash, rest.n);
    while (n.path.n > 0 && n.path.p[0] == '/') {
        n.path = str_slice(n.path, 1, n.path.n);
    }
    while (n.path.n > 0 && n.path.p[n.path.n - 1] == '/') {
        n.path.n--;
    }
    return n;
}

bool image_host_is_hub(struct str host)
{
    static const char domain[] = ".docker.io";
    size_t n = sizeof(domain) - 1;
    return str_ieqs(host, domain + 1) ||
           (host.n > n && str_ieqs(str_slice(host, host.n - n, n), domain));
}

/* Rates how well an entry's host matches the URL: 0 for no match, higher for a more exact one.
 * Docker Hub's login is stored under a different docker.io host than its registry. */
static size_t host_fits(struct str host, const struct image_url *url)
{
    char with_port[IMAGE_HOST_MAX + 16];
    bool v6 = strchr(url->host, ':') != NULL;
    bool usual = url->port == 443 || url->port == 80;
    snprintf(with_port, sizeof(with_port), v6 ? "[%s]:%u" : "%s:%u", url->host, url->port);
    return str_ieqs(host, with_port)                                                  ? 3
           : usual && str_ieqs(host, url->host)                                       ? 2
           : usual && image_host_is_hub(str_of(url->host)) && image_host_is_hub(host) ? 1
                                                                                      : 0;
}

static bool lies_under(const char *repository, struct str path)
{
    struct str name = str_of(repository);
    return name.n >= path.n && memcmp(name.p, path.p, path.n) == 0 &&
           (name.n == path.n || name.p[path.n] == '/');
}

/* Rates how well the name of an entry in "auths" matches a registry and repository; 0 means no
 * match. The paths "v1" and "v2" are API versions, not repositories. Docker ignores the path in a
 * name that is a URL, but Docker Hub URLs with other paths hold tokens that are not passwords, so
 * these never match. */
static size_t entry_fits(struct str key, const struct image_url *url, const char *repository)
{
    struct entry_name n = name_of(key);
    size_t by_host = host_fits(n.host, url);
    if (by_host == 0) {
        return 0;
    }
    if (n.path.n == 0 || str_eqs(n.path, "v1") || str_eqs(n.path, "v2")) {
        return by_host + 4;
    }
    if (n.url) {
        return image_host_is_hub(n.host) ? 0 : by_host;
    }
    if (repository == NULL) {
        return by_host;
    }
    return lies_under(repository, n.path) ? by_host + 4 * (1 + n.path.n) : 0;
}

static const struct json *find_entry(const struct json *entries, const struct image_url *url,
                                     const char *repository)
{
    const struct json *found = NULL;
    size_t best = 0;
    if (entries == NULL || entries->type != JSON_OBJECT) {
        return NULL;
    }
    JSON_EACH (entry, entries) {
        size_t fits = entry_fits(entry->key, url, repository);
        if (fits > best) {
            best = fits;
            found = entry;
        }
    }
    return found;
}

/* ---- reading the entry ---- */

void image_login_release(struct image_login *l)
{
    char *const secrets[] = { l->user, l->password, l->identity };
    for (size_t i = 0; i < ARRAY_LEN(secrets); i++) {
        if (secrets[i] != NULL) {
            mem_wipe(secrets[i], strlen(secrets[i]));
            mem_free(secrets[i]);
        }
    }
    *l = (struct image_login){ 0 };
}

static int take(struct str s, char **ret, struct err *e)
{
    if (s.n >= IMAGE_SECRET_MAX || str_find(s, '\0') >= 0) {
        return err_say(e, -EINVAL, "its user, password or token is too long or contains NUL");
    }
    *ret = mem_strndup(s.n > 0 ? s.p : "", s.n);
    return 0;
}

/* Copies a user and a password into *l. By Docker's convention, the user name "<token>" means that
 * the password is an identity token. */
static int take_both(struct str user, struct str password, struct image_login *l, struct err *e)
{
    if (str_eqs(user, "<token>")) {
        return take(password, &l->identity, e);
    }
    int r = take(user, &l->user, e);
    return r == 0 ? take(password, &l->password, e) : r;
}

static int take_auth(struct str text, struct image_login *l, struct err *e)
{
    char AUTO_MEM *both = NULL;
    size_t n = 0;
    int r = base64_decode(text, &both, &n);
    if (r < 0) {
        return err_say(e, -EINVAL, "'auth' is not base 64");
    }
    struct str pair = { both, n };
    ptrdiff_t colon = str_find(pair, ':');
    r = colon < 0 ? err_say(e, -EINVAL, "'auth' holds no user:password")
                  : take_both(str_slice(pair, 0, (size_t)colon),
                              str_slice(pair, (size_t)colon + 1, pair.n), l, e);
    mem_wipe(both, n);
    return r;
}

static int take_login(const struct json *entry, struct image_login *l, struct err *e)
{
    struct str text;
    struct str password;
    if (json_str(json_get(entry, "identitytoken"), &text) && text.n > 0) {
        return take(text, &l->identity, e);
    }
    if (json_str(json_get(entry, "auth"), &text) && text.n > 0) {
        return take_auth(text, l, e);
    }
    if (json_str(json_get(entry, "username"), &text) &&
        json_str(json_get(entry, "password"), &password)) {
        return take_both(text, password, l, e);
    }
    return err_say(e, -ENOTSUP, "it holds no password");
}

/* ---- the file ---- */

static int parse(struct str text, struct json_doc **ret, struct err *e)
{
    int r = json_parse(text.p, text.n, NULL, ret, e);
    if (r < 0) {
        return -EINVAL;
    }
    const struct json *auths = json_get(json_root(*ret), "auths");
    if (json_root(*ret)->type != JSON_OBJECT || (auths != NULL && auths->type != JSON_OBJECT)) {
        return err_say(e, -EINVAL, "it has no object 'auths'");
    }
    return 0;
}

int image_credentials_check(struct str text, struct err *e)
{
    struct json_doc AUTO_JSON *doc = NULL;
    return parse(text, &doc, e);
}

/* Returns the name of the credential helper that keeps the login: from {"credHelpers": {HOST:
 * NAME}}, or from {"credsStore": NAME} if the registry has an empty entry. */
static struct str helper_of(const struct json *root, const struct json *entry,
                            const struct image_url *url, const char *repository)
{
    struct str name = STR("");
    if (!json_str(find_entry(json_get(root, "credHelpers"), url, repository), &name) &&
        entry != NULL) {
        (void)json_str(json_get(root, "credsStore"), &name);
    }
    return str_slice(name, 0, 64);
}

int image_credentials_find(struct str text, const struct image_url *url, const char *repository,
                           struct image_login *ret, struct err *e)
{
    struct json_doc AUTO_JSON *doc = NULL;
    struct image_login login = { 0 };
    int r = parse(text, &doc, e);
    if (r < 0) {
        return r;
    }
    const struct json *root = json_root(doc);
    const struct json *entry = find_entry(json_get(root, "auths"), url, repository);
    bool empty = entry == NULL || (entry->type == JSON_OBJECT && entry->count == 0);
    struct str helper = empty ? helper_of(root, entry, url, repository) : STR("");
    if (helper.n > 0) {
        return err_say(e, -ENOTSUP,
                       "the login for '%s' is kept by the program docker-credential-%.*s, not in "
                       "the file: log in where no credsStore or credHelpers is set",
                       url->host, STR_ARG(helper));
    }
    if (entry == NULL) {
        return err_say(e, -ENOENT, "it has no login for '%s%s%s'", url->host,
                       repository != NULL ? "/" : "", repository != NULL ? repository : "");
    }
    r = take_login(entry, &login, e);
    if (r < 0) {
        image_login_release(&login);
        err_prefix(e, "auths of '%s'", url->host);
        return r;
    }
    *ret = login;
    return 0;
}
