/* Callers, and the comparison of what two job documents grant; see caller.h. */
#include "agent/base/caller.h"

#include <errno.h>
#include <string.h>

struct caller caller_of(const struct token *t)
{
    struct caller c = { .lacks = token_has(t, TOKEN_ADMIN) ? 0 : TOKEN_ALL & ~t->scopes,
                        .tenant = t->tenant };

    memcpy(c.name, t->name, sizeof c.name);
    memcpy(c.prefix, t->prefix, sizeof c.prefix);
    return c;
}

static bool has_secret(const struct job *j, struct str name)
{
    struct str other;

    for (size_t i = 0; i < j->secrets.n; i++) {
        (void)job_secret_file(j->secrets.v[i], &other);
        if (str_eq(other, name)) {
            return true;
        }
    }
    return false;
}

static bool has_mount(const struct needs *n, const struct needs_mount *m)
{
    for (size_t i = 0; n != NULL && i < n->mounts_len; i++) {
        const struct needs_mount *given = &n->mounts[i];
        const size_t len = strlen(given->path);
        if (given->cache_bytes == 0 && strcmp(given->name, m->name) == 0 &&
            (m->read_only || !given->read_only) && strncmp(given->path, m->path, len) == 0 &&
            (len == 0 || m->path[len] == '\0' || m->path[len] == '/')) {
            return true;
        }
    }
    return m->cache_bytes != 0; /* a cache belongs to the job and needs no grant */
}

static bool has_device(const struct needs *n, const struct needs_device *d)
{
    for (size_t i = 0; n != NULL && i < n->devices_len; i++) {
        const struct needs_device *given = &n->devices[i];
        if (strcmp(given->kind, d->kind) == 0 &&
            (strcmp(given->names, "all") == 0 ||
             (given->count >= d->count && strcmp(given->names, d->names) == 0))) {
            return true;
        }
    }
    return false;
}

/* The first entry of `old` that `now` lacks, or NULL. */
static const char *first_missing(const struct job_list *now, const struct job_list *old)
{
    for (size_t i = 0; i < old->n; i++) {
        if (!job_list_has(now, old->v[i])) {
            return old->v[i];
        }
    }
    return NULL;
}

static bool has_egress(const struct job *now, const struct job *old)
{
    return !now->has_egress ||
           (old->has_egress && first_missing(&now->egress, &old->egress) == NULL);
}

static bool has_network(const struct job *now, const struct job *old)
{
    return old->limits.network == RUN_NETWORK_NONE || now->limits.network == RUN_NETWORK_HOST ||
           (now->limits.network == old->limits.network && has_egress(now, old));
}

bool caller_grants_hold(const struct job *old, const struct job *now, struct err *e)
{
    static const struct job nothing = { .limits.network = RUN_NETWORK_NONE };
    const struct needs *needs = old->needs;
    struct str name;

    now = now != NULL ? now : &nothing;
    for (size_t i = 0; i < old->secrets.n; i++) {
        (void)job_secret_file(old->secrets.v[i], &name);
        if (!has_secret(now, name)) {
            (void)err_say(e, -EPERM, "the secret '%.*s'", STR_ARG(name));
            return false;
        }
    }
    for (size_t i = 0; needs != NULL && i < needs->mounts_len; i++) {
        if (!has_mount(now->needs, &needs->mounts[i])) {
            (void)err_say(e, -EPERM, "its mount of the volume '%s'", needs->mounts[i].name);
            return false;
        }
    }
    for (size_t i = 0; needs != NULL && i < needs->devices_len; i++) {
        if (!has_device(now->needs, &needs->devices[i])) {
            (void)err_say(e, -EPERM, "its devices of the kind '%s'", needs->devices[i].kind);
            return false;
        }
    }
    const char *service = first_missing(&now->services, &old->services);
    const char *submit = first_missing(&now->submits, &old->submits);
    if (service != NULL || submit != NULL) {
        (void)err_say(e, -EPERM, "%s '%.*s'",
                      service != NULL ? "the service" : "the right to submit",
                      STR_ARG(service != NULL ? job_service_name(service) : str_of(submit)));
        return false;
    }
    if (!has_network(now, old)) {
        (void)err_say(e, -EPERM, "its network");
        return false;
    }
    return true;
}
