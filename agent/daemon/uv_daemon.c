/* The agent process: runs node, registry and API on one event loop, and handles signals. */
#include <errno.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>

#include "agent/api/api.h"
#include "agent/base/uv_disk.h"
#include "agent/cluster/uv_keyring.h"
#include "agent/daemon/daemon.h"
#include "agent/daemon/secrets.h"
#include "agent/daemon/sys_local_users.h"
#include "agent/daemon/sys_role.h"
#include "agent/daemon/uv_root.h"
#include "agent/gossip/uv_gossip.h"
#include "agent/image/uv_registry.h"
#include "agent/iron/uv_iron.h"
#include "agent/node/uv_node.h"
#include "agent/sandbox/sandbox.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/loop/loop.h"
#include "common/protocol.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"
#include "common/sys/sys_settings.h"
#include "common/sys/sys_socket_owner.h"
#include "common/sys/sys_sqlite.h"
#include "common/sys/sys_token.h"
#include "common/version.h"

enum {
    HTTP_FD = SANDBOX_LISTEN_FD + DAEMON_FD_HTTP,
    SETTINGS_FD = SANDBOX_LISTEN_FD + DAEMON_FD_SETTINGS,
    SECRETS_FD = SANDBOX_LISTEN_FD + DAEMON_FD_SECRETS,
    STATUS_FD = SANDBOX_LISTEN_FD + DAEMON_FD_STATUS,
    GOSSIP_UDP_FD = SANDBOX_LISTEN_FD + DAEMON_FD_GOSSIP_UDP,
    GOSSIP_TCP_FD = SANDBOX_LISTEN_FD + DAEMON_FD_GOSSIP_TCP,
    CERT_SOON_S = 30 * 86400,
    RENEWAL_TICK_MS = 1000,
    /* delay of the exit after leaving the cluster, so that a polling client can read the result */
    LINGER_MS = 1000,
    CLOSE_GRACE_MS = 1000, /* time for open requests to finish after the last run has ended */
};

struct daemon {
    uv_loop_t uv;
    struct loop loop;
    struct loop_owner owner;
    uv_signal_t term, intr, quit, hup, usr1, usr2, power;
    struct settings settings;
    struct daemon_root root;
    int socket_diag;                /* common/sys/sys_socket_owner.h */
    struct buf gossip_keys;         /* kept until gossip starts */
    struct tls_context *tls_server; /* NULL: plain HTTP */
    struct tls_context *tls_client; /* for calls to other nodes; NULL with plain HTTP */
    const char *config;
    const char *const *overrides;
    size_t overrides_len;
    char db_dir[SETTINGS_PATH_MAX + 8];
    struct sys_sqlite_watch databases;
    struct node *node;
    struct image_registry *registry;
    struct api *api;
    struct iron *iron;
    struct gossip_shell *gossip; /* NULL when gossip.listen is not set */
    struct scope_timer linger;
    uint64_t drained_ms;
    struct scope_timer renewal; /* renews the certificate, if the node issues its own */
    int64_t issued_us;
    bool draining, closing;
    /* the node leaves the cluster without a signal: the launcher exits too, and does not restart
     * this process */
    bool leaving;
    bool is_idle;  /* the reason for `leaving` is cluster.leave_when_idle */
    bool stopping; /* a signal has begun the shutdown */
    int status;
};

/* ---- shutdown ---- */

static void signals_closed(struct loop_owner *o)
{
    (void)o; /* nothing to do: with the last handles closed, uv_run() returns */
}

static void node_closed(void *arg)
{
    struct daemon *d = arg;

    d->iron = iron_free(d->iron);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->term);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->intr);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->quit);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->hup);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->usr1);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->usr2);
    loop_handle_close(&d->owner, (uv_handle_t *)&d->power);
    /* Ignore the two signals from now on: without a handler they would kill the process during its
     * exit. */
    (void)signal(SIGHUP, SIG_IGN);
    (void)signal(SIGUSR1, SIG_IGN);
    loop_owner_close(&d->owner);
}

static void gossip_closed(void *arg)
{
    struct daemon *d = arg;

    node_close(d->node, node_closed, d);
}

static void iron_closed(void *arg)
{
    struct daemon *d = arg;

    if (d->gossip == NULL) {
        gossip_closed(d);
        return;
    }
    struct gossip_shell *gossip = d->gossip;
    d->gossip = NULL;
    cluster_set_gossip_state(d->node, NULL);
    gossip_shell_close(gossip, gossip_closed, d);
}

static void api_closed(void *arg)
{
    struct daemon *d = arg;

    iron_close(d->iron, iron_closed, d);
}

static void close_all(struct daemon *d, int status, unsigned grace_ms)
{
    if (!d->closing) {
        d->closing = true;
        d->status = d->leaving && status == 0 ? SANDBOX_AGENT_DONE : status;
        iron_stop(d->iron);
        api_close(d->api, grace_ms, api_closed, d);
    }
}

static void on_left(void *arg)
{
    close_all(arg, 0, CLOSE_GRACE_MS);
}

/* The machine may never come back, so large results first get their replicas. */
static void say_good_bye(void *arg)
{
    enum { COPY_MAX_MS = 5 * 60 * 1000, AGAIN_MS = 100 };
    struct daemon *d = arg;

    if (!d->closing && runs_is_copying_large_result(d->node) &&
        loop_now_ms(&d->loop) - d->drained_ms < COPY_MAX_MS) {
        scope_timer_start(&d->node->scope, &d->linger, AGAIN_MS, 0, say_good_bye, d);
    } else if (d->gossip != NULL && !d->closing) {
        gossip_shell_leave(d->gossip, on_left, d);
    } else {
        close_all(d, 0, CLOSE_GRACE_MS);
    }
}

static void on_drained(void *arg)
{
    struct daemon *d = arg;

    log_info("the drain is complete: no run is active on this node%s",
             !d->closing && runs_is_copying_large_result(d->node)
                 ? "; waiting for the replicas of large results"
                 : "");
    d->drained_ms = loop_now_ms(&d->loop);
    say_good_bye(d);
}

static void on_handed_over(void *arg)
{
    struct daemon *d = arg;

    scope_timer_start(&d->node->scope, &d->linger, LINGER_MS, 0, on_drained, d);
}

static void on_runs_handed_over(void *arg)
{
    struct daemon *d = arg;
    struct runs_leave_progress progress;

    runs_get_leave_progress(d->node, &progress);
    if (progress.safe) {
        daemon_record_leave(&d->settings);
    }
    if (!d->closing) {
        api_audit_hand_over(d->api, on_handed_over, d);
    }
}

static void hand_over(struct daemon *d, uint64_t grace_ms)
{
    d->draining = true;
    if (grace_ms == UINT64_MAX) {
        log_info("leaving the cluster: no new runs; active runs may finish");
    } else {
        log_info("leaving the cluster: no new runs; active runs get %llu ms to finish",
                 (unsigned long long)grace_ms);
    }
    runs_leave_cluster(d->node, grace_ms, on_runs_handed_over, d);
}

/* Handles the first stop signal if the setting cluster.leave_on_stop is on: the node begins, or
 * continues, to leave the cluster by handing its runs over. Returns false if the caller must handle
 * the signal. */
static bool leaves_on_stop(struct daemon *d)
{
    if (!d->settings.cluster.leave_on_stop || d->stopping || d->closing) {
        return false;
    }
    d->stopping = true;
    hand_over(d, d->settings.sandbox.grace_ms);
    return true;
}

static void on_term(uv_signal_t *h, int signum)
{
    struct daemon *d = h->data;

    if (leaves_on_stop(d)) {
        return;
    }
    if (d->draining || d->closing) {
        close_all(d, 0, 0);
        return;
    }
    d->draining = d->stopping = true;
    log_info("%s: no new runs; active runs get %llu ms to finish",
             signum == SIGTERM ? "SIGTERM" : "SIGINT",
             (unsigned long long)d->settings.sandbox.grace_ms);
    runs_drain_node(d->node, d->settings.sandbox.grace_ms, on_drained, d);
}

/* Begins to leave the cluster, for POST /v1/nodes/{node}/leave. *grace_ms is the time that running
 * runs get to finish; NULL: sandbox.grace. They are to have ended within deadline_ms. */
static void leave(void *arg, const uint64_t *grace_ms, uint64_t deadline_ms)
{
    struct daemon *d = arg;

    if (!d->stopping && !d->closing && (!d->leaving || grace_ms != NULL)) {
        d->leaving = true;
        executor_set_deadline(d->node, deadline_ms);
        hand_over(d, grace_ms != NULL ? *grace_ms : d->settings.sandbox.grace_ms);
    }
}

static void on_idle(void *arg, bool is_replaced)
{
    struct daemon *d = arg;

    if (!d->stopping && !d->closing && !d->leaving) {
        if (is_replaced) {
            log_info("this runner leaves, because another pool has taken over its work");
        } else {
            log_info("this runner has had no work for %llu s (cluster.leave_when_idle)",
                     (unsigned long long)(d->settings.cluster.leave_when_idle_ms / 1000));
        }
        d->leaving = d->is_idle = true;
        hand_over(d, UINT64_MAX);
    }
}

/* Exits without a good-bye, so the node keeps its vote. */
static void exit_as_member(void *arg)
{
    struct daemon *d = arg;

    if (!d->closing) {
        fitness_announce_exit(d->node);
    }
    close_all(d, 0, 0);
}

/* Handles SIGQUIT, and SIGUSR2, which announces a restart and so never starts a leave. */
static void on_quit(uv_signal_t *h, int signum)
{
    struct daemon *d = h->data;

    if (signum == SIGQUIT && leaves_on_stop(d)) {
        return;
    }
    if (signum == SIGQUIT && !d->draining && !d->leaving && !d->closing &&
        runs_is_node_drained(d->node)) {
        /* Nothing runs here, so say good-bye: the other nodes then need not count on this one. */
        d->draining = d->stopping = true;
        runs_drain_node(d->node, 0, on_drained, d);
        return;
    }
    log_info("%s: exiting; active runs continue, and the agent adopts them at its next start",
             signum == SIGQUIT ? "SIGQUIT" : "SIGUSR2");
    exit_as_member(d);
}

/* Handles SIGPWR, which announces the machine's shutdown. The runs end as at SIGTERM. */
static void on_power(uv_signal_t *h, int signum)
{
    struct daemon *d = h->data;

    if (d->stopping || d->closing || leaves_on_stop(d)) {
        return;
    }
    d->draining = d->stopping = true;
    if (d->leaving) {
        hand_over(d, d->settings.sandbox.grace_ms);
        return;
    }
    log_info("SIGPWR: the machine shuts down; active runs get %llu ms to finish",
             (unsigned long long)d->settings.sandbox.grace_ms);
    runs_drain_node(d->node, d->settings.sandbox.grace_ms,
                    runs_is_node_drained(d->node) ? on_drained : exit_as_member, d);
}

/* Loads the API tokens from auth.tokens_file. *ret is NULL if the node requires no tokens. With
 * cluster.managed it always requires them, so *ret is then at least an empty table. */
static int tokens_load(const struct daemon *d, const struct settings *s, struct token_table **ret,
                       struct err *e)
{
    const int rc = sys_token_load(s->auth.tokens_file, s->node.user, ret, e);

    if (rc == 0 && *ret == NULL && d->settings.cluster.managed) {
        *ret = token_table_new();
    }
    return rc;
}

/* Reads settings and tokens from their files again, all or nothing. The names of changed settings
 * that need a restart are appended to `kept`. */
static int reload(struct daemon *d, size_t *ret_taken, struct buf *kept,
                  struct token_table **ret_tokens, struct err *e)
{
    AUTO_TOKEN_TABLE struct token_table *tokens = NULL;
    struct settings next;
    int rc = sys_settings_load(d->config, d->overrides, d->overrides_len, &next, e);

    /* The launcher resolved node.data_dir, so another path to the same directory is not a change.
     */
    char *real = rc == 0 ? realpath(next.node.data_dir, NULL) : NULL;
    if (real != NULL && strcmp(real, d->settings.node.data_dir) == 0) {
        (void)str_copy(next.node.data_dir, sizeof(next.node.data_dir), str_of(real));
    }
    free(real);
    if (rc == 0) {
        rc = tokens_load(d, &next, &tokens, e);
    }
    if (rc == 0) {
        rc = settings_reload(&d->settings, &next, ret_taken, kept, e);
    }
    if (rc == 0) {
        log_set_level((enum log_level)d->settings.log.level);
        *ret_tokens = tokens;
        tokens = NULL;
    }
    return rc;
}

/* ---- certificates and keys ---- */

/* Creates the TLS contexts from the certificate and key in s, or loads those into the existing
 * contexts. */
static int tls_take(struct daemon *d, const struct daemon_secrets *s, struct err *e)
{
    struct tls_config server = daemon_secrets_tls(s, true);
    struct tls_config client = daemon_secrets_tls(s, false);
    int rc = daemon_secrets_check(s, &d->settings, e);

    if (s->items[DAEMON_TLS_CERT].len == 0 || rc != 0) {
        return rc;
    }
    /* Managed members sign their own certificates, so dates prove nothing between them. Checking
     * them would only cut off a node whose clock is wrong. */
    server.ignores_dates = client.ignores_dates = d->settings.cluster.managed;
    rc = d->tls_server == NULL ? tls_context_new(&server, &d->tls_server, e)
                               : tls_context_reload(d->tls_server, &server, e);
    if (rc == 0) {
        rc = d->tls_client == NULL ? tls_context_new(&client, &d->tls_client, e)
                                   : tls_context_reload(d->tls_client, &client, e);
    }
    return rc;
}

/* For a node with cluster.managed: fills *ret with a new certificate and the keys from the
 * cluster's keyring. Before the node has started, the keyring is read from its file. */
static int secrets_issue(struct daemon *d, struct daemon_secrets *ret, struct err *e)
{
    struct keyring_file stored = { .peers_len = 0 };
    char address[GOSSIP_ADDR_TEXT_CAP] = "";
    struct gossip_view self;

    if (d->gossip != NULL &&
        gossip_find(gossip_shell_core(d->gossip), str_of(d->settings.node.name), &self)) {
        (void)gossip_addr_format(&self.addr, address);
    }
    int rc = d->node == NULL ? sys_keyring_read(d->settings.node.data_dir, &stored, e) : 0;
    const struct keyring_file *keys = d->node != NULL ? cluster_get_keyring(d->node) : &stored;
    rc = rc == 0 ? daemon_secrets_issue(&keys->ring, &d->settings, address, ret, e) : rc;
    d->issued_us = rc == 0 ? sys_wall_us() : d->issued_us;
    mem_wipe(&stored, sizeof(stored));
    return rc;
}

static int secrets_take(struct daemon *d, struct err *e)
{
    struct daemon_secrets s;

    daemon_secrets_init(&s);
    const bool is_managed = d->settings.cluster.managed;
    int rc = is_managed ? secrets_issue(d, &s, e) : daemon_secrets_take(SECRETS_FD, &s, e);
    rc = rc == 0 ? tls_take(d, &s, e) : rc;
    int64_t left = d->tls_server == NULL || is_managed
                       ? INT64_MAX
                       : tls_context_not_after(d->tls_server) - sys_wall_us() / 1000000;
    if (rc == 0 && left < (int64_t)CERT_SOON_S) {
        log_warn("this node's TLS certificate expires in %lld days", (long long)(left / 86400));
    }
    if (rc == 0 && d->gossip != NULL) {
        rc = gossip_shell_set_keys(d->gossip, buf_str(&s.items[DAEMON_GOSSIP_KEYS]), e);
    } else if (rc == 0 && d->node == NULL) {
        d->gossip_keys = s.items[DAEMON_GOSSIP_KEYS];
        buf_init(&s.items[DAEMON_GOSSIP_KEYS], 0);
    }
    daemon_secrets_release(&s);
    return rc;
}

static void renew(void *arg)
{
    struct daemon *d = arg;
    struct err e = { .code = 0 };

    if (!d->closing && secrets_take(d, &e) != 0) {
        log_error("certificate and keys were not reloaded: %s", err_text(&e));
    }
}

/* Renews the node's self-issued certificate once half of its lifetime has passed. The age is
 * measured by the wall clock, so it also renews when that clock was set back to before the issue.
 */
static void renew_if_due(void *arg)
{
    const struct daemon *d = arg;
    const int64_t age_us = sys_wall_us() - d->issued_us;

    if (age_us < 0 || age_us >= (int64_t)d->settings.cluster.certificate_ms * 1000 / 2) {
        renew(arg);
    }
}

static void on_usr1(uv_signal_t *h, int signum)
{
    struct daemon *d = h->data;
    struct err e = { .code = 0 };

    if (d->closing) {
        return;
    }
    if (secrets_take(d, &e) != 0) {
        log_error("certificates and keys were not reloaded: %s", err_text(&e));
    } else {
        log_info("audit: certificates and keys were read again");
    }
}

static void proxy(struct daemon *d)
{
    image_registry_proxy(d->registry, d->settings.registry.proxy ? supply_puller(d->node) : NULL);
}

static void on_hup(uv_signal_t *h, int signum)
{
    struct daemon *d = h->data;
    AUTO_BUF struct buf kept = BUF_INIT(64 * 1024);
    AUTO_TOKEN_TABLE struct token_table *tokens = NULL;
    struct err e = { .code = 0 };
    size_t taken = 0;

    if (d->closing) {
        return; /* the API may be gone already */
    }
    if (reload(d, &taken, &kept, &tokens, &e) != 0) {
        log_error("SIGHUP: configuration and tokens were not reloaded: %s", err_text(&e));
        d->node->refused_reload = e;
        return;
    }
    d->node->refused_reload = (struct err){ .code = 0 };
    size_t known = tokens != NULL ? token_table_len(tokens) : 0;
    api_set_tokens(d->api, tokens);
    tokens = NULL;
    node_reload(d->node, &d->settings);
    api_reload(d->api);
    if (d->settings.cluster.managed) {
        renew(d); /* issue a new certificate: http.names may have changed */
    }
    proxy(d);
    log_info("SIGHUP: %zu settings changed, %zu tokens known", taken, known);
    if (kept.len != 0) {
        log_warn("SIGHUP: these changed settings take effect only after a restart: %s",
                 buf_cstr(&kept));
    }
}

/* ---- startup ---- */

static void on_ready(void *arg)
{
    struct daemon *d = arg;

    log_info("agent %s (%s) serves on %s as '%s'", version_number, version_revision,
             d->settings.http.listen, d->settings.node.name);
}

/* Returns the exit status after which the launcher starts no other agent process. */
static int ask_for_operator(const char *why)
{
    if (why != NULL) {
        log_error("%s", why);
    }
    (void)eventfd_write(STATUS_FD, DAEMON_NEEDS_OPERATOR);
    return SANDBOX_AGENT_DONE;
}

/* Logs why the process cannot go on, and returns its exit status. The launcher starts another agent
 * process, unless that one would meet the same damaged database. */
static int report_failure(struct daemon *d, const char *why)
{
    struct err damage;

    log_error("leaving: %s", why);
    if ((d->node != NULL && d->node->ready) ||
        sys_sqlite_watch_take_error(&d->databases, &damage) != -EBADMSG) {
        return 1;
    }
    return ask_for_operator(strstr(why, damage.text) == NULL ? damage.text : NULL);
}

static void on_broken(void *arg, const char *why)
{
    struct daemon *d = arg;

    if (!d->closing) {
        close_all(d, report_failure(d, why), 0);
    }
}

static void signal_on(struct daemon *d, uv_signal_t *h, int signum, uv_signal_cb fn)
{
    INSIST(uv_signal_init(&d->uv, h) == 0);
    loop_hold(&d->owner);
    h->data = d;
    INSIST(uv_signal_start(h, fn, signum) == 0);
}

static void to_registry(void *arg, struct http_req *req, bool sees_all)
{
    struct daemon *d = arg;

    image_registry_handle(d->registry, req, sees_all);
}

static void to_iron(void *arg, struct http_req *req, const struct api_run_caller *task)
{
    struct daemon *d = arg;

    iron_handle(d->iron, req, task);
}

/* Writes the cluster's members as a JSON array, for GET /v1/members. */
static void members_json(void *arg, struct json_w *w)
{
    const struct daemon *d = arg;

    if (d->gossip != NULL) {
        gossip_shell_json(d->gossip, w);
    } else {
        json_w_arr(w);
        json_w_end(w);
    }
}

/* Appends rows of the cluster's shared table to out as JSON, for GET /v1/table. Returns -EINVAL for
 * an unknown row type. */
static int table_rows(void *arg, struct str type, struct str after, size_t limit, struct buf *out)
{
    const struct daemon *d = arg;
    unsigned number = table_type_of(type);

    if (type.n != 0 && number == 0) {
        return -EINVAL;
    }
    return table_json(d->node->table, number, after, limit, out);
}

static bool find_root(void *arg, const uint8_t *hash, const char *node, struct token *ret)
{
    const struct daemon *d = arg;

    return daemon_root_find(&d->root, hash, node, ret);
}

static bool admit_user(void *arg, uint32_t uid)
{
    const struct daemon *d = arg;

    if (daemon_serves_local_user(&d->settings, uid)) {
        return true;
    }
    d->node->refused_user = (struct node_refused_user){ uid, sys_wall_us() };
    return false;
}

static void tls_metrics(const struct daemon *d, struct buf *out)
{
    if (d->tls_server == NULL) {
        return;
    }
    const struct tls_stats *in = tls_context_stats(d->tls_server);
    const struct tls_stats *to = tls_context_stats(d->tls_client);
    (void)buf_addf(out,
                   "# HELP agent_tls_certificate_not_after_seconds When the node's certificate "
                   "ends, in seconds since 1970.\n"
                   "# TYPE agent_tls_certificate_not_after_seconds gauge\n"
                   "agent_tls_certificate_not_after_seconds %lld\n",
                   (long long)tls_context_not_after(d->tls_server));
    (void)buf_addf(out,
                   "# HELP agent_tls_handshakes_total TLS handshakes, by side and how they went.\n"
                   "# TYPE agent_tls_handshakes_total counter\n"
                   "agent_tls_handshakes_total{side=\"server\",result=\"full\"} %llu\n"
                   "agent_tls_handshakes_total{side=\"server\",result=\"resumed\"} %llu\n"
                   "agent_tls_handshakes_total{side=\"server\",result=\"failed\"} %llu\n"
                   "agent_tls_handshakes_total{side=\"client\",result=\"full\"} %llu\n"
                   "agent_tls_handshakes_total{side=\"client\",result=\"resumed\"} %llu\n"
                   "agent_tls_handshakes_total{side=\"client\",result=\"failed\"} %llu\n",
                   (unsigned long long)(in->handshakes_total - in->resumed_total),
                   (unsigned long long)in->resumed_total, (unsigned long long)in->failed_total,
                   (unsigned long long)(to->handshakes_total - to->resumed_total),
                   (unsigned long long)to->resumed_total, (unsigned long long)to->failed_total);
}

static void more_metrics(void *arg, struct buf *out)
{
    const struct daemon *d = arg;

    if (d->gossip != NULL) {
        gossip_shell_metrics(d->gossip, out);
    }
    table_metrics(d->node->table, out);
    tls_metrics(d, out);
}

/* Fills in where other nodes reach this node's API: at its gossip address with the API's port,
 * unless http.advertise names another host. */
static void http_place(const struct settings *s, struct gossip_meta *m)
{
    const char *at = s->http.advertise[0] != '\0' ? s->http.advertise : s->http.listen;
    char host[SETTINGS_TEXT_MAX];
    struct gossip_addr a;

    if (settings_addr_split(at, host, sizeof(host), &m->http_port) == 0 &&
        s->http.advertise[0] != '\0' && gossip_addr_parse(str_of(at), &a) == 0) {
        m->http_ip_len = a.len;
        memcpy(m->http_ip, a.ip, a.len);
    }
    m->tls = settings_has_tls(s);
    m->level = PROTOCOL_CURRENT;
}

static void announce_fitness(void *arg, const struct gossip_fitness *state)
{
    const struct daemon *d = arg;

    gossip_shell_set_fitness(d->gossip, state);
}

static void on_member(void *arg, enum gossip_change change, const struct gossip_view *m)
{
    const struct daemon *d = arg;

    cluster_on_member_changed(d->node, change, m);
}

static void on_mismatch(void *arg, enum gossip_mismatch why)
{
    const struct daemon *d = arg;

    cluster_on_mismatch(d->node, why);
}

static void on_message(void *arg, struct str from, uint8_t channel, struct str bytes)
{
    const struct daemon *d = arg;

    if (channel == GOSSIP_CHANNEL_TABLE) {
        cluster_on_table_message(d->node, from, bytes);
    }
}

static void to_member(void *arg, struct str peer, struct str bytes, bool reliable)
{
    const struct daemon *d = arg;

    if (d->gossip != NULL) {
        (void)gossip_shell_send(d->gossip, peer, GOSSIP_CHANNEL_TABLE, bytes.p, bytes.n, reliable);
    }
}

/* Fills *ret with the gossip settings. If the node has a keyring (cluster.managed), the addresses
 * of the members recorded in it are added to those to join. */
static void gossip_settings(const struct daemon *d, struct settings_gossip *ret)
{
    const struct keyring_file *keys = cluster_get_keyring(d->node);

    *ret = d->settings.gossip;
    for (size_t i = 0; keys != NULL && i < keys->peers_len; i++) {
        const size_t len = strlen(ret->join);
        if (len + 1 + strlen(keys->peers[i].gossip) < sizeof(ret->join)) {
            (void)snprintf(ret->join + len, sizeof(ret->join) - len, "%s%s", len != 0 ? "," : "",
                           keys->peers[i].gossip);
        }
    }
    if (keys != NULL) { /* gossip accepts keys only if key_file is set */
        (void)str_copy(ret->key_file, sizeof(ret->key_file), STR("db/keyring"));
    }
}

static int gossip_start(struct daemon *d, struct err *e)
{
    struct settings_gossip settings;
    char dir[SETTINGS_PATH_MAX + 8];
    struct gossip_options opt = { .loop = &d->loop,
                                  .name = d->settings.node.name,
                                  .settings = &settings,
                                  .keys = buf_str(&d->gossip_keys),
                                  .data_dir = dir,
                                  .udp_fd = GOSSIP_UDP_FD,
                                  .tcp_fd = GOSSIP_TCP_FD,
                                  .on_member = on_member,
                                  .on_message = on_message,
                                  .on_mismatch = on_mismatch,
                                  .socket_diag = d->socket_diag,
                                  .arg = d };

    if (d->settings.gossip.listen[0] == '\0') {
        return 0;
    }
    (void)snprintf(dir, sizeof(dir), "%s/db", d->settings.node.data_dir);
    gossip_settings(d, &settings);
    if (settings.key_file[0] == '\0' && !d->settings.auth.insecure) {
        opt.admit_user = admit_user;
    }
    http_place(&d->settings, &opt.meta);
    opt.meta.is_runner = base_is_runner(d->node);
    opt.meta.cluster = roster_hash_cluster_id(d->node);
    opt.meta.fitness = cluster_set_fitness_callback(d->node, announce_fitness, d);
    table_set_send(d->node->table, to_member, d);
    int rc = gossip_shell_start(&opt, &d->gossip, e);
    if (rc == 0) {
        cluster_set_gossip_state(d->node, gossip_shell_core(d->gossip));
    }
    buf_wipe(&d->gossip_keys);
    return rc;
}

static int start(struct daemon *d, struct err *e)
{
    const struct node_options node = { .loop = &d->loop,
                                       .settings = &d->settings,
                                       .launcher_fd = SANDBOX_AGENT_FD,
                                       .tls = d->tls_client,
                                       .on_ready = on_ready,
                                       .on_broken = on_broken,
                                       .on_idle = on_idle,
                                       .arg = d };
    struct token_table *tokens = NULL;
    int rc = daemon_prepare_store_for_role(&d->settings, e);

    rc = rc == 0 ? node_start(&node, &d->node, e) : rc;
    if (rc != 0) {
        return rc;
    }
    d->registry = image_registry_new(&d->loop, d->node->images);
    image_registry_hook(d->registry, &supply_tag_hooks, d->node);
    proxy(d);
    daemon_root_start(&d->root, d->node);
    rc = gossip_start(d, e);
    if (rc != 0) {
        return rc;
    }
    if (d->settings.cluster.managed) {
        renew(d); /* issue the certificate again, now also for the address that gossip found */
        cluster_keyring_watch(d->node, renew, d);
        scope_timer_start(&d->node->scope, &d->renewal, RENEWAL_TICK_MS, RENEWAL_TICK_MS,
                          renew_if_due, d);
    }
    rc = tokens_load(d, &d->settings, &tokens, e);
    if (rc != 0) {
        return rc;
    }
    const struct api_options api = { .node = d->node,
                                     .listen_fd = HTTP_FD,
                                     .tls = d->tls_server,
                                     .registry = to_registry,
                                     .registry_arg = d,
                                     .keeps_trail = true,
                                     .is_disk_stalled = disk_is_stalled,
                                     .registry_error = image_registry_error,
                                     .iron = to_iron,
                                     .members = members_json,
                                     .table = table_rows,
                                     .metrics = more_metrics,
                                     .leave = leave,
                                     .find_root = find_root,
                                     .admit_user = admit_user,
                                     .socket_diag = d->socket_diag,
                                     .arg = d,
                                     .tokens = tokens };
    rc = api_start(&api, &d->api, e);
    return rc == 0 ? iron_start(d->node, d->api, &d->iron, e) : rc;
}

static int settings_take(struct settings *ret, uint8_t ret_root_hash[TOKEN_HASH_BYTES],
                         struct err *e)
{
    AUTO_FD int fd = SETTINGS_FD;
    struct stat st;

    if (fstat(fd, &st) != 0 || st.st_size != sizeof(*ret) + TOKEN_HASH_BYTES ||
        sys_pread_full(fd, ret_root_hash, TOKEN_HASH_BYTES, sizeof(*ret)) != TOKEN_HASH_BYTES ||
        sys_pread_full(fd, ret, sizeof(*ret), 0) != (ssize_t)sizeof(*ret)) {
        return err_say(e, -EINVAL, "'%s' is an internal command; use 'agent serve' to start a node",
                       DAEMON_AGENT_WORD);
    }
    return 0;
}

int daemon_agent(int argc, char **argv)
{
    static struct daemon d;
    struct err e = { .code = 0 };

    sys_proc_give_back();
    sys_log_init(LOG_INFO, LOG_TEXT, "agent");
    if (settings_take(&d.settings, d.root.hash, &e) != 0) {
        log_error("%s", err_text(&e));
        return 2;
    }
    sys_log_init((enum log_level)d.settings.log.level, (enum log_format)d.settings.log.format,
                 "agent");
    d.socket_diag = sys_socket_owner_open(); /* the filter allows no new netlink socket */
    if (sandbox_agent_confine(&e) != 0) {
        log_error("%s", err_text(&e));
        return 1;
    }
    d.config = argc > 2 && argv[2][0] != '\0' ? argv[2] : NULL;
    d.overrides = (const char *const *)(argv + 3);
    d.overrides_len = argc > 3 ? (size_t)(argc - 3) : 0;
    /* The launcher's copy of the settings dates from its own start. Reload them, or a restarted
     * agent process would undo the last SIGHUP. */
    AUTO_TOKEN_TABLE struct token_table *tokens = NULL; /* unused: start() loads them again */
    size_t taken = 0;
    if (d.config != NULL && reload(&d, &taken, NULL, &tokens, &e) != 0) {
        log_warn("cannot reload the configuration; using the one read when 'agent serve' "
                 "started: %s",
                 err_text(&e));
    }
    sys_sqlite_init();
    (void)snprintf(d.db_dir, sizeof d.db_dir, "%s/db/", d.settings.node.data_dir);
    sys_sqlite_watch_init(&d.databases, d.db_dir);
    /* More threads do not make one disk faster, and each costs stack memory. */
    (void)setenv("UV_THREADPOOL_SIZE", "4", 0);
    INSIST(uv_loop_init(&d.uv) == 0 && loop_init(&d.loop, &d.uv) == 0);
    loop_owner_init(&d.owner, &d.loop, signals_closed);
    (void)signal(SIGPIPE, SIG_IGN);
    if (secrets_take(&d, &e) != 0 || start(&d, &e) != 0) {
        return e.code == -ENOTEMPTY ? ask_for_operator(err_text(&e))
                                    : report_failure(&d, err_text(&e));
    }
    signal_on(&d, &d.term, SIGTERM, on_term);
    signal_on(&d, &d.intr, SIGINT, on_term);
    signal_on(&d, &d.quit, SIGQUIT, on_quit);
    signal_on(&d, &d.hup, SIGHUP, on_hup);
    signal_on(&d, &d.usr1, SIGUSR1, on_usr1);
    signal_on(&d, &d.usr2, SIGUSR2, on_quit);
    signal_on(&d, &d.power, SIGPWR, on_power);
    (void)uv_run(&d.uv, UV_RUN_DEFAULT);
    loop_close(&d.loop);
    (void)uv_run(&d.uv, UV_RUN_DEFAULT);
    (void)uv_loop_close(&d.uv);
    (void)tls_context_unref(d.tls_server);
    (void)tls_context_unref(d.tls_client);
    if (d.is_idle && d.status == SANDBOX_AGENT_DONE) {
        (void)eventfd_write(STATUS_FD, DAEMON_IDLE);
    }
    return d.status;
}
