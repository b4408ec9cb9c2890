/* The operations on clusters, stacks and registry logins, which do not belong to a project. */
#include <errno.h>
#include <stdio.h>

#include "agent/image/image_pull.h"
#include "agent/image/origin.h"
#include "agent/iron/uv_iron_internal.h"
#include "common/base64.h"

/* ---- clusters: "default" is all nodes, any other name those with the label cluster=NAME ---- */

static const char *cluster_of(const struct json *node)
{
    return json_text(json_get(node, "labels"), "cluster");
}

static bool is_in(const struct json *node, const char *cluster)
{
    return json_count(node, "slots") != 0 &&
           (strcmp(cluster, "default") == 0 || strcmp(cluster_of(node), cluster) == 0);
}

static uint64_t available(const struct json *node)
{
    const uint64_t slots = json_count(node, "slots");
    const uint64_t active = json_count(node, "active");
    return slots > active ? slots - active : 0;
}

static void machines_write(struct iron_call *c, const char *key, const char *cluster)
{
    json_kv_arr(&c->w, key);
    for (const struct json *n = json_first(iron_reply(c), "nodes"); n != NULL; n = n->next) {
        if (is_in(n, cluster)) {
            json_w_obj(&c->w);
            json_kv_cstr(&c->w, "instance_id", json_text(n, "name"));
            json_kv_cstr(&c->w, "version", json_text(n, "version"));
            json_kv_u64(&c->w, "runners_total", json_count(n, "slots"));
            json_kv_u64(&c->w, "runners_available", available(n));
            json_w_end(&c->w);
        }
    }
    json_w_end(&c->w);
}

/* Writes the JSON members that describe the cluster into an open object. Returns how many runs are
 * queued on its nodes. */
static uint64_t members_write(struct iron_call *c, const char *cluster)
{
    const struct settings_sandbox *sandbox = &c->node->settings.sandbox;
    uint64_t slots = 0;
    uint64_t free = 0;
    uint64_t queued = 0;

    for (const struct json *n = json_first(iron_reply(c), "nodes"); n != NULL; n = n->next) {
        if (is_in(n, cluster)) {
            slots += json_count(n, "slots");
            free += available(n);
            queued += json_count(n, "queued");
        }
    }
    json_kv_cstr(&c->w, "id", cluster);
    json_kv_cstr(&c->w, "name", cluster);
    json_kv_u64(&c->w, "memory", sandbox->memory);
    json_kv_u64(&c->w, "disk_space", sandbox->disk_bytes);
    json_kv_u64(&c->w, "cpu_share", (sandbox->cpus_milli + 999) / 1000);
    json_kv_u64(&c->w, "runners_total", slots);
    json_kv_u64(&c->w, "runners_available", free);
    machines_write(c, "machines", cluster);
    json_kv_arr(&c->w, "shared_to");
    json_w_end(&c->w);
    return queued;
}

/* Returns the first node with the label cluster=NAME, or NULL. */
static const struct json *first_of(const struct iron_call *c, const char *cluster)
{
    const struct json *n = json_first(iron_reply(c), "nodes");

    while (n != NULL && strcmp(cluster_of(n), cluster) != 0) {
        n = n->next;
    }
    return n;
}

static void list_item(struct iron_call *c, const char *cluster)
{
    if (iron_page_takes(c)) {
        json_w_obj(&c->w);
        (void)members_write(c, cluster);
        json_w_end(&c->w);
    }
}

static void list_came(struct iron_call *c)
{
    if (!iron_agreed(c)) {
        return;
    }
    iron_begin(c, "clusters");
    list_item(c, "default");
    for (const struct json *n = json_first(iron_reply(c), "nodes"); n != NULL; n = n->next) {
        const char *name = cluster_of(n);
        if (name[0] != '\0' && strcmp(name, "default") != 0 && first_of(c, name) == n) {
            list_item(c, name);
        }
    }
    iron_send(c);
}

void iron_cluster_list(struct iron_call *c)
{
    if (iron_query_parse(c, "page per_page") && iron_page(c, 100)) {
        iron_ask(c, IRON_AS_CALLER, "GET", list_came, "/v1/nodes");
    }
}

static void one_came(struct iron_call *c)
{
    if (!iron_agreed(c)) {
        return;
    }
    if (strcmp(c->id, "default") != 0 && first_of(c, c->id) == NULL) {
        iron_say(c, 404, "Cluster not found: no node has the label cluster=%s", c->id);
        return;
    }
    iron_begin(c, NULL);
    json_kv_obj(&c->w, "cluster");
    const uint64_t queued = members_write(c, c->id);
    if (c->done != 0) {
        json_kv_u64(&c->w, "queued", queued);
        json_kv_u64(&c->w, "ewma", 0);
        json_kv_u64(&c->w, "ewma_beta", 0);
        machines_write(c, "instances", c->id);
    }
    iron_send(c);
}

void iron_cluster_get(struct iron_call *c)
{
    iron_ask(c, IRON_AS_CALLER, "GET", one_came, "/v1/nodes");
}

void iron_cluster_stats(struct iron_call *c)
{
    c->done = 1;
    iron_cluster_get(c);
}

void iron_cluster_change(struct iron_call *c)
{
    iron_say(c, 501,
             "clusters are not made or changed through the API: a cluster is the nodes "
             "that have cluster=NAME in their setting node.labels");
}

/* ---- stacks ---- */

void iron_stack_list(struct iron_call *c)
{
    struct str entry;
    struct str name;

    json_w_init(&c->w, &c->out, false);
    json_w_arr(&c->w);
    for (struct str rest = str_of(c->node->settings.iron.stacks); str_split(&rest, ',', &entry);) {
        if (str_split(&entry, '=', &name)) {
            json_w_str(&c->w, str_trim(name));
        }
    }
    iron_send(c);
}

/* ---- registry logins: stored as secrets, for image pulls (agent/image/image_pull.h) ---- */

/* Parses a registry's address: HOST, HOST:PORT or a URL. "" means Docker Hub. */
static int server_read(struct str address, struct image_url *ret, struct err *e)
{
    char url[IRON_NAME_CAP + 16];
    const bool has_scheme = str_starts(address, "http://") || str_starts(address, "https://");

    (void)snprintf(url, sizeof url, "%s%.*s", has_scheme ? "" : "https://",
                   STR_ARG(address.n != 0 ? address : STR("registry-1.docker.io")));
    return image_url_parse(str_of(url), ret, e) != 0 ? err_prefix(e, "auth: serveraddress") : 0;
}

/* Decodes the request's "auth": appends USER:PASSWORD to out, and sets the registry's url. */
static int login_read(const struct json *body, struct image_url *url, struct buf *out,
                      struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char text[2 * IMAGE_SECRET_MAX];
    struct str address = STR("");
    size_t n = 0;
    int rc = base64_read(str_of(json_text(body, "auth")), text, sizeof text, &n);

    rc = rc != 0 ? rc : json_parse(text, n, NULL, &doc, NULL);
    mem_wipe(text, sizeof text);
    if (rc != 0 || json_text(json_root(doc), "username")[0] == '\0') {
        return err_say(e, -EINVAL,
                       "auth: must be base64 of {\"username\", \"password\", \"serveraddress\"}");
    }
    (void)buf_addf(out, "%s:%s", json_text(json_root(doc), "username"),
                   json_text(json_root(doc), "password"));
    rc = iron_read_text(json_root(doc), "serveraddress", JOB_IRON_NAME_MAX, &address, e);
    return rc != 0 ? rc : buf_error(out) != 0 ? -ENOMEM : server_read(address, url, e);
}

static void login_kept(struct iron_call *c)
{
    const struct image_url *url = c->state;
    const char *warning = json_text(iron_reply(c), "warning");

    if (!iron_agreed(c)) {
        return;
    }
    if (!image_puller_has_login_use(supply_puller(c->node), url)) {
        iron_say(c, 200, "Credentials added. They are used once registry.upstreams names %s.",
                 url->host);
    } else {
        iron_say(c, 200, "Credentials added.%s%s", warning[0] != '\0' ? " But " : "", warning);
    }
}

void iron_credentials(struct iron_call *c)
{
    AUTO_BUF struct buf login = BUF_INIT(2 * IMAGE_SECRET_MAX);
    char name[IMAGE_LOGIN_NAME_CAP];
    char target[sizeof "/v1/secrets/" + sizeof name];
    struct err e = { 0 };

    c->state = scope_alloc(scope_of(c), sizeof(struct image_url), NULL);
    int rc = login_read(json_root(c->body), c->state, &login, &e);
    if (rc == 0 && !image_login_name(c->state, name)) {
        rc = err_say(&e, -EINVAL,
                     "auth: serveraddress: cannot store the login, because no valid secret "
                     "name can be derived from this host");
    }
    if (iron_ok(c, rc, &e)) {
        (void)snprintf(target, sizeof target, "/v1/secrets/%s", name);
        if (iron_ask_new(c, IRON_AS_CALLER, "PUT", target, login_kept, NULL) != NULL) {
            http_call_body(c->up, login.data, login.len);
            http_call_send(c->up);
        }
    }
    buf_wipe(&login);
}
