#include "agent/api/api_tenant.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/digest.h"

/* ---- routes ---- */

unsigned api_tenant_scopes(const struct api_route *r, unsigned held)
{
    const bool own = r->tenant == API_TENANT_NAMED || r->tenant == API_TENANT_FILTERED;
    const bool is_replaced =
        r->scopes == TOKEN_ADMIN || (r->scopes == TOKEN_SECRETS && (held & TOKEN_SECRETS) == 0);

    return own && is_replaced ? TOKEN_APPLY : r->scopes;
}

static bool names_own(const char *prefix, const struct api_route *r, struct str param)
{
    if (r->reach == API_REACH_IMAGE) {
        /* Refuse a ':': the name could be a registry's HOST:PORT/ followed by any repository. */
        return str_starts(param, prefix) && str_find(param, ':') < 0;
    }
    /* In "JOB/TRIGGER" only the job counts: the prefix "a/" does not own the triggers of the job
     * "a". */
    const ptrdiff_t slash = str_find(param, '/');
    return str_starts(slash < 0 ? param : str_slice(param, 0, (size_t)slash), prefix);
}

bool api_tenant_may(const char *prefix, const struct api_route *r, struct str param,
                    struct str query)
{
    char job[API_PARAM_CAP];
    int rc;

    switch (r->tenant) {
    case API_TENANT_COMMON:
    case API_TENANT_LOOKED_UP:
        return true;
    case API_TENANT_NAMED:
        return names_own(prefix, r, param);
    case API_TENANT_FILTERED:
        rc = http1_query(query, "job", 0, job, sizeof job);
        return rc == -ENOENT || (rc == 0 && (job[0] == '\0' || str_starts(str_of(job), prefix)));
    case API_TENANT_REFUSED:
        break;
    }
    return false;
}

void api_tenant_key(const char *prefix, struct str key, char dst[API_TENANT_KEY_CAP])
{
    char hex[2 * 32 + 1];
    struct digest d;

    digest_of(DIGEST_SHA256, key.p, key.n, &d);
    str_hex(hex, d.b, 32);
    (void)snprintf(dst, API_TENANT_KEY_CAP, "tenant:%.128s:%s", prefix, hex);
}

/* ---- images ---- */

static bool is_any_tenants(const struct token_table *tokens, struct str name)
{
    for (size_t i = 0; i < token_table_len(tokens); i++) {
        const struct token *t = token_table_at(tokens, i);
        if (t->tenant && token_covers(t, name)) {
            return true;
        }
    }
    return false;
}

bool api_tenant_has_image(const struct api_tenant *t, struct str repository)
{
    struct str rest = str_of(t->shared);
    struct str pattern;

    if (str_starts(repository, t->prefix)) {
        return true;
    }
    while (str_split(&rest, ',', &pattern)) {
        if (str_matches(repository, pattern)) {
            return !is_any_tenants(t->tokens, repository);
        }
    }
    return false;
}

/* ---- documents ---- */

struct checking {
    const struct api_tenant *tenant;
    struct job_problems *problems;
};

/* Adds a problem unless the name is empty or has the tenant's prefix. `what` is a noun such as
 * "secret". The message does not reveal whether the thing exists. */
static void must_own(const struct checking *c, const char *field, const char *what, struct str name)
{
    char detail[sizeof c->problems->items[0].detail];

    if (name.n != 0 && !str_starts(name, c->tenant->prefix)) {
        (void)snprintf(detail, sizeof detail, "the %.8s '%.*s' must begin with '%.62s'", what,
                       STR_ARG(str_slice(name, 0, 63)), c->tenant->prefix);
        job_problem_add(c->problems, field, detail);
    }
}

enum { FIELD_CAP = sizeof((struct job_problem *)NULL)->field };

static const char *field_at(char dst[FIELD_CAP], const char *list, size_t i, const char *member)
{
    (void)snprintf(dst, FIELD_CAP, "%.40s[%zu].%.16s", list, i, member);
    return dst;
}

/* Adds a problem unless the event trigger's type or source begins with the tenant's prefix. That
 * way an event's sender decides which tenant receives it. */
static void check_event(const struct checking *c, size_t i, const struct trigger_event *event)
{
    const char *source = event->source + (event->source[0] == '/' ? 1 : 0);
    char detail[sizeof c->problems->items[0].detail];
    char field[FIELD_CAP];

    if (!str_starts(str_of(event->type), c->tenant->prefix) &&
        !str_starts(str_of(source), c->tenant->prefix)) {
        (void)snprintf(detail, sizeof detail, "the type or the source must begin with '%.62s'",
                       c->tenant->prefix);
        job_problem_add(c->problems, field_at(field, "triggers.events", i, "type"), detail);
    }
}

static void check_triggers(const struct checking *c, const struct trigger_set *set)
{
    _Static_assert(TRIGGER_KINDS_LEN == 5, "a new kind of trigger needs its rule for tenants");
    char field[FIELD_CAP];

    for (size_t i = 0; i < set->hooks_len; i++) {
        must_own(c, field_at(field, "triggers.hooks", i, "secret"), "secret",
                 str_of(set->hooks[i].secret));
    }
    for (size_t i = 0; i < set->sensors_len; i++) {
        must_own(c, field_at(field, "triggers.sensors", i, "mqtt"), "topic",
                 str_of(set->sensors[i].mqtt));
    }
    for (size_t i = 0; i < set->events_len; i++) {
        check_event(c, i, &set->events[i]);
    }
    for (size_t i = 0; i < set->after_len; i++) {
        for (size_t k = 0; k < set->after[i].jobs_len; k++) {
            must_own(c,
                     field_at(field, "triggers.after", i,
                              set->after[i].of_pipeline ? "pipeline" : "job"),
                     "job", str_of(set->after[i].jobs[k]));
        }
    }
}

static int check_callbacks(const struct checking *c, const char *text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char field[FIELD_CAP];
    int rc = json_parse(text, strlen(text), NULL, &doc, NULL);

    for (size_t i = 0; rc == 0 && json_at(json_root(doc), i) != NULL; i++) {
        must_own(c, field_at(field, "callbacks", i, "secret"), "secret",
                 str_of(json_text(json_at(json_root(doc), i), "secret")));
        must_own(c, field_at(field, "callbacks", i, "url_secret"), "secret",
                 json_slice(json_at(json_root(doc), i), "url_secret"));
    }
    return rc;
}

static void check_image(const struct checking *c, struct str image)
{
    char detail[sizeof c->problems->items[0].detail];
    const bool by_digest =
        str_find(image, '@') >= 0 || str_starts(image, "sha256:") || str_starts(image, "sha512:");

    image.n = strcspn(image.p, ":"); /* cut the tag; a parsed document has no registry port */
    if (by_digest) { /* refused, because a digest would match an image in any repository */
        job_problem_add(c->problems, "image",
                        "a tenant must name an image by its tag, not its digest");
    } else if (!api_tenant_has_image(c->tenant, image)) {
        (void)snprintf(detail, sizeof detail,
                       "the repository must begin with '%.62s', or be one of registry.shared",
                       c->tenant->prefix);
        job_problem_add(c->problems, "image", detail);
    }
}

static void check_host(const struct checking *c, const struct job *job)
{
    char field[FIELD_CAP];

    if (job->limits.network == RUN_NETWORK_HOST) {
        job_problem_add(c->problems, "network", "a tenant cannot have the host's network");
    }
    for (size_t i = 0; i < job->services.n; i++) {
        must_own(c, "services", "service", job_service_name(job->services.v[i]));
    }
    if (job->needs != NULL && job->needs->devices_len != 0) {
        job_problem_add(c->problems, "devices", "only the operator can give a job devices");
    }
    for (size_t i = 0; job->needs != NULL && i < job->needs->mounts_len; i++) {
        /* check only volumes: a cache always belongs to its job */
        if (job->needs->mounts[i].cache_bytes == 0) {
            must_own(c, field_at(field, "mounts", i, "volume"), "volume",
                     str_of(job->needs->mounts[i].name));
        }
    }
}

int api_tenant_check(const struct api_tenant *t, const struct job *job,
                     const struct trigger_set *triggers, struct job_problems *problems,
                     struct err *e)
{
    const struct checking c = { t, problems };
    struct str name;

    check_image(&c, str_of(job->image));
    check_host(&c, job);
    for (size_t i = 0; i < job->secrets.n; i++) {
        (void)job_secret_file(job->secrets.v[i], &name);
        must_own(&c, "secrets", "secret", name);
    }
    if (triggers != NULL) {
        check_triggers(&c, triggers);
    }
    const int rc = job->callbacks != NULL ? check_callbacks(&c, job->callbacks) : 0;
    return rc == 0 ? job_problems_say(problems, e) : err_set(e, rc, "cannot check the document");
}

/* ---- filtering responses ---- */

/* Parses a response. On failure it sets out's error and returns NULL. */
static const struct json *answer_read(struct str text, struct json_doc **ret_doc, struct buf *out)
{
    const struct json_limits limits = { .nodes_max = 2 * 1024 * 1024, .keep_numbers = true };

    if (json_parse(text.p, text.n, &limits, ret_doc, NULL) != 0) {
        out->error = -ENOBUFS;
        return NULL;
    }
    return json_root(*ret_doc);
}

/* Writes the elements of the array `key` whose member `by` has the tenant's prefix. */
static void own_write(const struct api_tenant *t, struct json_w *w, const struct json *o,
                      const char *key, const char *by)
{
    json_kv_arr(w, key);
    for (const struct json *v = json_first(o, key); v != NULL; v = v->next) {
        if (str_starts(str_of(json_text(v, by)), t->prefix)) {
            json_w_value(w, v);
        }
    }
    json_w_end(w);
}

void api_tenant_show_node(const struct api_tenant *t, struct str node, struct buf *out)
{
    static const char common[] =
        "name id address state version class brand cpus memory_bytes memory_reserved_bytes slots "
        "slots_max cpus_reserved running active queued load age_seconds uptime_seconds capabilities labels kernel cgroup "
        "disk hardware fitness unfit_reason role";
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *root = answer_read(node, &doc, out);
    struct json_w w;

    if (root == NULL) {
        return;
    }
    json_w_begin(&w, out);
    JSON_EACH (m, root) {
        if (str_among(m->key, common)) {
            json_w_member(&w, m);
        }
    }
    own_write(t, &w, root, "volumes", "name");
    own_write(t, &w, root, "caches", "job");
    json_w_end(&w);
}

void api_tenant_show_images(const struct api_tenant *t, struct str list, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *root = answer_read(list, &doc, out);
    uint64_t bytes = 0;
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "images");
    for (const struct json *v = json_first(root, "images"); v != NULL; v = v->next) {
        if (api_tenant_has_image(t, str_of(json_text(v, "repository")))) {
            json_w_value(&w, v);
            bytes += json_count(v, "size_bytes");
        }
    }
    json_w_end(&w);
    json_kv_u64(&w, "bytes", bytes);
    json_kv_u64(&w, "limit_bytes", json_count(root, "limit_bytes"));
    json_w_end(&w);
}

bool api_secret_is_reserved(struct str name)
{
    return str_starts(name, "registry-") || str_starts(name, "_");
}

void api_tenant_show_secrets(const struct api_tenant *t, struct str list, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *root = answer_read(list, &doc, out);
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "secrets");
    for (const struct json *v = json_first(root, "secrets"); v != NULL; v = v->next) {
        const struct str name = json_slice(v, "name");
        if (str_starts(name, t->prefix) && !api_secret_is_reserved(name)) {
            json_w_value(&w, v);
        }
    }
    json_w_end(&w);
    json_w_end(&w);
}
