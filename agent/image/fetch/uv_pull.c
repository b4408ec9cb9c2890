/* Turns the upstream configuration into sources for a fetch, and shares one fetch between all
 * callers that wait for the same image. */
#include "agent/image/image_pull.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/fetch/sys_logins.h"
#include "agent/image/origin.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/log.h"
#include "common/loop/loop.h"
#include "common/loop/tls.h"
#include "common/mem.h"
#include "common/rendezvous.h"

enum { PULLS_MAX = 256, WAITERS_MAX = 65536 };
enum { LIMITS_MAX = 32, PAUSE_FIRST_MS = 5000, PAUSE_MAX_MS = 5 * 60 * 1000, LISTED_MS = 60000 };

/* A registry that answers 429. During a pause its pulls fail with that error, without a request. */
struct rate_limit {
    uint64_t key;      /* see hash_rate_limit(); 0: unused */
    uint64_t until_ms; /* the end of the pause */
    unsigned failures; /* consecutive fetches that have ended with 429 */
    struct err error;
};

/* The parsed configuration. */
struct setup {
    struct image_upstreams upstreams;
    struct image_upstreams hub; /* Docker Hub alone; empty if hub_allows is NULL */
    bool (*hub_allows)(void *arg, const char *repository);
    void *hub_arg;
    struct image_logins logins;
    struct tls_context
        *tls; /* NULL: no upstreams, or no CA file and none in `upstreams` needs it */
    uint64_t timeout_ms;
};

struct image_puller {
    struct loop *loop;
    struct http_client *client;
    struct image_fetcher *fetcher;
    struct setup setup;
    image_secret_fn *secret; /* looks up login secrets; NULL: there are none */
    void *secret_arg;
    struct list jobs; /* struct pull_job */
    unsigned waiters;
    struct rate_limit limits[LIMITS_MAX];
    struct scope_hook ended;
};

/* One fetch, and the callers that wait for it. */
struct pull_job {
    struct list link;
    struct image_puller *puller;
    struct image_fetch *fetch;
    struct image_ref ref;
    bool digest_only;
    struct image_layer_hook on_layer;
    struct list waiters; /* struct image_pull */
    uint64_t limit_key;
    struct err refusal; /* of a job that fails during a pause */
    struct scope_defer refuse;
};

struct image_pull {
    struct list link;
    struct pull_job *job;
    image_fetch_fn *fn;
    void *arg;
};

/* ---- configuration ---- */

static void setup_release(struct setup *s)
{
    image_logins_release(&s->logins);
    image_upstreams_release(&s->upstreams);
    image_upstreams_release(&s->hub);
    s->tls = tls_context_unref(s->tls);
}

/* Logs the upstream registries for which the credentials file, if there is one, has no usable
 * login. */
static void report_logins(const struct setup *s)
{
    for (size_t i = 0; s->logins.file != NULL && i < s->upstreams.n; i++) {
        for (size_t k = 0; k < s->upstreams.v[i].mirrors_len; k++) {
            struct image_login login;
            struct err why = { 0 };
            image_logins_find(&s->logins, &s->upstreams.v[i].mirrors[k], NULL, &login, &why);
            image_login_release(&login);
            if (why.code != 0) {
                log_write(why.code == -ENOENT ? LOG_INFO : LOG_WARN,
                          "%s: images are pulled without a login", err_text(&why));
            }
        }
    }
}

static bool wants_tls(const struct setup *s)
{
    for (size_t i = 0; i < s->upstreams.n; i++) {
        for (size_t k = 0; k < s->upstreams.v[i].mirrors_len; k++) {
            if (s->upstreams.v[i].mirrors[k].https) {
                return true;
            }
        }
    }
    return false;
}

static int take_authorities(struct setup *s, const char *file, struct err *e)
{
    const int r = tls_context_of_file(file, &s->tls, e);
    return r < 0 ? (err_prefix(e, "registry.ca_file '%s'", file), r) : 0;
}

static int setup_read(struct setup *s, const struct image_puller_options *opt, struct err *e)
{
    memset(s, 0, sizeof(*s));
    s->timeout_ms = opt->timeout_ms;
    int r = image_upstreams_parse(str_of(opt->upstreams), &s->upstreams, e);
    if (r < 0) {
        return err_prefix(e, "registry.upstreams"), r;
    }
    r = image_logins_open(&s->logins, opt->credentials_file, e);
    if (r == 0 && opt->hub_allows != NULL) {
        s->hub_allows = opt->hub_allows;
        s->hub_arg = opt->hub_arg;
        r = image_upstreams_parse(STR("*=https://docker.io"), &s->hub, e);
    }
    if (r == 0 && s->upstreams.n + s->hub.n > 0) {
        r = take_authorities(s, outbound_authorities(opt->outbound, opt->ca_file), e);
        /* Ignore an unusable CA file if all upstreams use plain HTTP. They need none unless they
         * redirect to https, and then only that pull fails. So does a pull from the Hub. */
        r = r == -ENOMEM || wants_tls(s) ? r : 0;
    }
    if (r < 0) {
        setup_release(s);
    } else {
        report_logins(s);
    }
    return r;
}

/* ---- pulls ---- */

bool image_puller_has_listed_upstream(const struct image_puller *p, const char *repository)
{
    return p != NULL && repository[0] != '\0' &&
           image_upstreams_find(&p->setup.upstreams, repository) != NULL;
}

bool image_puller_knows(const struct image_puller *p, const char *repository)
{
    return image_puller_has_listed_upstream(p, repository) ||
           (p != NULL && p->setup.hub.n != 0 && p->setup.hub_allows(p->setup.hub_arg, repository));
}

int image_puller_alias(const struct image_puller *p, struct str host, uint16_t port,
                       char dst[IMAGE_NAME_MAX + 1])
{
    char alias[IMAGE_HOST_MAX + 8];
    int r = p == NULL ? -ENOENT : image_upstreams_alias(&p->setup.upstreams, host, port, alias);
    return r == 0 ? str_copy(dst, IMAGE_NAME_MAX + 1, str_of(alias)) : r;
}

bool image_login_name(const struct image_url *url, char dst[IMAGE_LOGIN_NAME_CAP])
{
    /* All hosts of Docker Hub share one secret. */
    const bool hub = image_host_is_hub(str_of(url->host));
    char name[IMAGE_HOST_MAX + 32];

    if (url->port == (url->https ? 443 : 80)) {
        (void)snprintf(name, sizeof(name), "registry-%s", hub ? "docker.io" : url->host);
    } else {
        (void)snprintf(name, sizeof(name), "registry-%s_%u", url->host, url->port);
    }
    return str_is_name(str_of(name)) && str_copy(dst, IMAGE_LOGIN_NAME_CAP, str_of(name)) == 0;
}

void image_puller_set_secrets(struct image_puller *p, image_secret_fn *fn, void *arg)
{
    p->secret = fn;
    p->secret_arg = arg;
}

bool image_puller_has_login_use(const struct image_puller *p, const struct image_url *url)
{
    char wanted[IMAGE_LOGIN_NAME_CAP];
    char name[IMAGE_LOGIN_NAME_CAP];

    for (size_t i = 0; i < p->setup.upstreams.n && image_login_name(url, wanted); i++) {
        const struct image_upstream *u = &p->setup.upstreams.v[i];
        for (size_t k = 0; k < u->mirrors_len; k++) {
            if (image_login_name(&u->mirrors[k], name) && strcmp(name, wanted) == 0) {
                return true;
            }
        }
    }
    return false;
}

/* Fills in *ret from the cluster's secret that holds USER:PASSWORD for this registry, if there is
 * one. */
static void secret_login(const struct image_puller *p, const struct image_url *url,
                         struct image_login *ret)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * IMAGE_SECRET_MAX);
    char name[IMAGE_LOGIN_NAME_CAP];
    struct str user = STR("");

    if (p->secret == NULL || !image_login_name(url, name) ||
        p->secret(p->secret_arg, str_of(name), &text) != 0 || str_find(buf_str(&text), ':') <= 0) {
        return;
    }
    struct str password = str_trim(buf_str(&text));
    (void)str_split(&password, ':', &user);
    ret->user = mem_strndup(user.p, user.n);
    ret->password = mem_strndup(password.n != 0 ? password.p : "", password.n);
    buf_wipe(&text);
}

/* ---- rate limits ---- */

/* Registries limit each user separately, and Docker Hub does not limit lookups of digests. Of
 * several mirrors, those that are not limited may have other repositories. */
static uint64_t hash_rate_limit(const struct pull_job *job, const struct image_source *sources,
                                size_t len)
{
    uint64_t key = len > 1 ? rendezvous_key(str_of(job->ref.repository)) : 0;

    for (size_t i = 0; i < len; i++) {
        const struct image_source *s = &sources[i];
        key += rendezvous_weight(rendezvous_key(str_of(s->target.host)), s->target.port);
        key += s->user != NULL ? rendezvous_key(str_of(s->user)) : s->identity != NULL;
    }
    return rendezvous_weight(key, job->digest_only) | 1;
}

/* Returns the entry with this key, or else the entry whose pause ends first. */
static struct rate_limit *find_rate_limit(struct image_puller *p, uint64_t key)
{
    struct rate_limit *oldest = p->limits;

    for (struct rate_limit *l = p->limits; l < p->limits + LIMITS_MAX; l++) {
        if (l->key == key) {
            return l;
        }
        oldest = l->until_ms < oldest->until_ms ? l : oldest;
    }
    return oldest;
}

/* The first 429 causes no pause, so that a person can repeat a pull at once. */
static void update_rate_limit(const struct pull_job *job, int rc, bool is_limited, const char *why)
{
    struct rate_limit *l = find_rate_limit(job->puller, job->limit_key);
    const uint64_t now_ms = loop_now_ms(job->puller->loop);

    if (rc == 0 && l->key == job->limit_key) {
        *l = (struct rate_limit){ .key = 0 };
    } else if (is_limited && (l->key != job->limit_key || now_ms >= l->until_ms)) {
        const unsigned before = l->key == job->limit_key ? l->failures : 0;
        *l = (struct rate_limit){
            .key = job->limit_key,
            .until_ms = now_ms + backoff_get_pause_ms(before, PAUSE_FIRST_MS, PAUSE_MAX_MS),
            .failures = before + 1,
        };
        (void)err_say(&l->error, rc, "%s", why);
    }
}

const char *image_puller_get_rate_limit(const struct image_puller *p)
{
    for (const struct rate_limit *l = p->limits; l < p->limits + LIMITS_MAX; l++) {
        if (l->failures > 1 && loop_now_ms(p->loop) < l->until_ms + LISTED_MS) {
            return err_text(&l->error);
        }
    }
    return NULL;
}

/* ---- jobs ---- */

static void job_free(struct pull_job *job)
{
    list_remove(&job->link);
    scope_end(scope_of(job));
}

static void fetched(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct pull_job *job = arg;
    struct image_puller *p = job->puller;
    job->fetch = NULL;
    update_rate_limit(job, rc, got->is_rate_limited, why);
    /* Unlink the job first, so that a pull started from a callback begins a new fetch. */
    list_remove(&job->link);
    while (!list_empty(&job->waiters)) {
        struct image_pull *w = LIST_ITEM(job->waiters.next, struct image_pull, link);
        list_remove(&w->link);
        p->waiters--;
        w->fn(w->arg, rc, got, why);
    }
    job_free(job);
}

static void refuse_job(void *arg)
{
    struct pull_job *job = arg;

    fetched(job, job->refusal.code, &(struct image_fetched){ .bytes = 0 }, err_text(&job->refusal));
}

/* Starts the fetch or, while its registry is paused, lets the job fail from the loop. */
static int start_unless_paused(struct pull_job *job, const struct image_fetch_request *req,
                               struct err *e)
{
    struct image_puller *p = job->puller;

    job->limit_key = hash_rate_limit(job, req->sources, req->sources_len);
    const struct rate_limit *l = find_rate_limit(p, job->limit_key);
    if (l->key != job->limit_key || loop_now_ms(p->loop) >= l->until_ms) {
        return image_fetch_start(p->fetcher, req, fetched, job, &job->fetch, e);
    }
    job->refusal = l->error;
    scope_defer_post(scope_of(job), &job->refuse, refuse_job, job);
    return 0;
}

static bool same_ref(const struct image_ref *a, const struct image_ref *b)
{
    return strcmp(a->repository, b->repository) == 0 && strcmp(a->tag, b->tag) == 0 &&
           digest_eq(&a->digest, &b->digest);
}

static struct pull_job *find_job(struct image_puller *p, const struct image_ref *ref,
                                 bool digest_only)
{
    LIST_EACH (pos, &p->jobs) {
        struct pull_job *job = LIST_ITEM(pos, struct pull_job, link);
        if (same_ref(&job->ref, ref) && job->digest_only == digest_only) {
            return job;
        }
    }
    return NULL;
}

/* The repository's name at one mirror, and the login to use there. */
struct place {
    char name[IMAGE_NAME_MAX + 1];
    struct image_login login;
    struct err nobody; /* why there is no login */
};

/* Describes one mirror of an upstream registry for a fetch: fills in *place, and *ret, which points
 * into it. Returns -ENOENT if the repository's "HOST_PORT/" prefix names another mirror. */
static int find_place(const struct image_puller *p, const struct image_upstream *u, size_t mirror,
                      const char *repository, struct place *place, struct image_source *ret,
                      struct err *e)
{
    const struct setup *s = &p->setup;
    const struct image_url *url = &u->mirrors[mirror];
    int r = image_upstream_name(u, mirror, repository, place->name);
    if (r < 0) {
        return r == -ENOENT
                   ? r
                   : err_say(e, -EINVAL, "'%s' is not a valid repository name at its upstream",
                             repository);
    }
    image_logins_find(&s->logins, url, place->name, &place->login, &place->nobody);
    if (place->login.user == NULL && place->login.identity == NULL) {
        secret_login(p, url, &place->login);
        place->nobody.code = place->login.user != NULL ? 0 : place->nobody.code;
    }
    char secret[IMAGE_LOGIN_NAME_CAP];
    if (s->logins.file == NULL && place->nobody.code != 0 && image_login_name(url, secret)) {
        (void)err_say(&place->nobody, -ENOENT, "put USER:PASSWORD into the secret '%s'", secret);
    }
    *ret = (struct image_source){
        .target = { .host = url->host, .port = url->port, .tls = url->https ? s->tls : NULL },
        .tls = s->tls,
        .repository = place->name,
        .user = place->login.user,
        .password = place->login.password,
        .identity = place->login.identity,
        .nobody = place->nobody.code != 0 ? err_text(&place->nobody) : NULL,
    };
    return 0;
}

static int begin_fetch(struct image_puller *p, struct pull_job *job, struct err *e)
{
    const char *repository = job->ref.repository;
    const struct image_upstream *u = image_upstreams_find(&p->setup.upstreams, repository);
    struct place places[IMAGE_MIRRORS_MAX] = { 0 };
    struct image_source sources[IMAGE_MIRRORS_MAX] = { 0 };
    size_t n = 0;
    int r = 0;
    bool sets_tag = job->ref.tag[0] != '\0';
    if (u == NULL) {
        if (p->setup.tls == NULL) {
            return err_say(
                e, -ENOENT,
                "cannot verify Docker Hub without certificate authorities: install the "
                "package ca-certificates or set registry.ca_file, and restart the agent");
        }
        u = p->setup.hub.v;
        /* The tag of NAME:TAG@DIGEST does not come from the Hub, so it would count as pushed. */
        sets_tag = sets_tag && job->ref.digest.algo == DIGEST_NONE;
    }
    INSIST(u != NULL);
    if (image_logins_refresh(&p->setup.logins)) {
        report_logins(&p->setup);
    }
    for (size_t i = 0; r == 0 && i < u->mirrors_len; i++) {
        r = find_place(p, u, i, repository, &places[i], &sources[n], e);
        n += r == 0 ? 1 : 0;
        r = r == -ENOENT ? 0 : r;
    }
    const struct image_fetch_request req = {
        .repository = repository,
        .digest = job->ref.digest,
        .tag = sets_tag ? job->ref.tag : NULL,
        .sources = sources,
        .sources_len = n,
        .timeout_ms = p->setup.timeout_ms,
        .on_layer = job->on_layer,
        .digest_only = job->digest_only,
    };
    r = r == 0 ? start_unless_paused(job, &req, e) : r;
    for (size_t i = 0; i < u->mirrors_len; i++) {
        image_login_release(&places[i].login);
    }
    return r;
}

static int new_job(struct image_puller *p, const struct image_ref *ref, bool digest_only,
                   const struct image_layer_hook *on_layer, struct pull_job **ret, struct err *e)
{
    struct pull_job *job = scope_open(scope_of(p), sizeof(*job), NULL);
    job->puller = p;
    job->ref = *ref;
    job->digest_only = digest_only;
    if (on_layer != NULL) {
        job->on_layer = *on_layer;
    }
    list_init(&job->waiters);
    list_push_back(&p->jobs, &job->link);
    int r = begin_fetch(p, job, e);
    if (r < 0) {
        job_free(job);
        return r;
    }
    *ret = job;
    return 0;
}

static int pull_start(struct image_puller *p, const struct image_ref *ref, bool digest_only,
                      const struct image_layer_hook *on_layer, image_fetch_fn *fn, void *arg,
                      struct image_pull **ret, struct err *e)
{
    if (!image_puller_knows(p, ref->repository)) {
        return err_say(e, -ENOENT, "no upstream is configured for '%s'", ref->repository);
    }
    if (p->waiters >= WAITERS_MAX) {
        return err_say(e, -EAGAIN, "too many requests are waiting for images; try again later");
    }
    struct pull_job *job = find_job(p, ref, digest_only);
    if (job == NULL) {
        int r = new_job(p, ref, digest_only, on_layer, &job, e);
        if (r < 0) {
            return r;
        }
    }
    INSIST(job != NULL);
    struct image_pull *w = scope_alloc(scope_of(job), sizeof(*w), NULL);
    w->job = job;
    w->fn = fn;
    w->arg = arg;
    list_push_back(&job->waiters, &w->link);
    p->waiters++;
    if (ret != NULL) {
        *ret = w;
    }
    return 0;
}

int image_pull_start(struct image_puller *p, const struct image_ref *ref,
                     const struct image_layer_hook *on_layer, image_fetch_fn *fn, void *arg,
                     struct image_pull **ret, struct err *e)
{
    return pull_start(p, ref, false, on_layer, fn, arg, ret, e);
}

int image_pull_digest_of(struct image_puller *p, const struct image_ref *ref, image_fetch_fn *fn,
                         void *arg, struct image_pull **ret, struct err *e)
{
    return pull_start(p, ref, true, NULL, fn, arg, ret, e);
}

void image_pull_limit_silence(struct image_pull *pull)
{
    if (pull->job->fetch != NULL) {
        image_fetch_limit_silence(pull->job->fetch);
    }
}

struct image_progress image_pull_get_progress(const struct image_pull *pull)
{
    const struct image_fetch *fetch = pull->job->fetch;

    return fetch != NULL ? image_fetch_get_progress(fetch) : (struct image_progress){ 0, 0 };
}

bool image_pull_shared(const struct image_pull *pull)
{
    return pull->job->waiters.next != pull->job->waiters.prev;
}

void image_pull_cancel(struct image_pull *pull)
{
    if (pull == NULL) {
        return;
    }
    struct pull_job *job = pull->job;
    list_remove(&pull->link);
    job->puller->waiters--;
    scope_free(pull);
    /* job->fetch is NULL while fetched() is due or calls the waiters; it then frees the job. */
    if (list_empty(&job->waiters) && job->fetch != NULL) {
        image_fetch_cancel(job->fetch);
        job_free(job);
    }
}

/* ---- creating and ending the puller ---- */

static void puller_release(void *p)
{
    setup_release(&((struct image_puller *)p)->setup);
}

static void client_closed(void *p)
{
    scope_drop(scope_of(p));
}

static void puller_ended(void *arg)
{
    struct image_puller *p = arg;
    scope_hold(scope_of(p));
    http_client_close(p->client, client_closed, p);
}

int image_puller_new(struct loop *l, struct image_store *store,
                     const struct image_puller_options *opt, struct image_puller **ret,
                     struct err *e)
{
    const struct http_client_options client = { .user_agent = opt->user_agent,
                                                .outbound = opt->outbound };
    const struct image_fetcher_options fetcher = { .fetches_max = PULLS_MAX,
                                                   .on_no_room = opt->on_no_room };
    struct image_puller *p = scope_open(scope_of(store), sizeof(*p), puller_release);
    p->loop = l;
    list_init(&p->jobs);
    int r = setup_read(&p->setup, opt, e);
    if (r == 0) {
        p->client = http_client_start(l, &client);
    }
    if (r == 0) {
        scope_hook_add(scope_of(p), &p->ended, puller_ended, p);
        p->fetcher = image_fetcher_new(l, store, p->client, &fetcher);
    }
    if (r < 0) {
        scope_end(scope_of(p));
        return r;
    }
    *ret = p;
    return 0;
}

int image_puller_reload(struct image_puller *p, const struct image_puller_options *opt,
                        struct err *e)
{
    struct setup next;
    int r = setup_read(&next, opt, e);
    if (r == 0) {
        setup_release(&p->setup);
        p->setup = next;
    }
    return r;
}
