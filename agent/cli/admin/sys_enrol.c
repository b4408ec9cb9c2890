/* Lets a node join a managed cluster (one that makes its own keys and certificates): fetches the
 * keys from a member and stores them. See sys_enrol.h. */
#include "agent/cli/admin/sys_enrol.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/admin/sys_used.h"
#include "agent/cli/cli.h"
#include "agent/cli/sys_cli.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_child.h"
#include "common/sys/sys_keyring.h"
#include "common/sys/sys_settings.h"

enum { PAUSE_MAX_S = 10, ANSWER_S = 30 };

/* ---- the node's files ---- */

struct file_job {
    char data_dir[SETTINGS_PATH_MAX];
    struct keyring_file file;
};

static int read_as_user(void *arg, struct buf *out, struct err *e)
{
    struct file_job *job = arg;
    const int rc = sys_keyring_read(job->data_dir, &job->file, e);

    return rc == 0 ? keyring_file_write(out, &job->file) : rc;
}

int cli_keyring_read(const struct settings *s, struct keyring_file *ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(KEYRING_TEXT_MAX);
    struct file_job job = { .file.peers_len = 0 };
    char path[SETTINGS_PATH_MAX + 16];

    (void)snprintf(path, sizeof path, "%s/db/keyring", s->node.data_dir);
    if (access(path, F_OK) != 0) {
        return err_set(e, -errno, "cannot open '%s'", path);
    }
    memcpy(job.data_dir, s->node.data_dir, sizeof job.data_dir);
    const int rc = sys_child_call(s->node.user, read_as_user, &job, &text, e);
    return rc == 0 ? keyring_file_parse(buf_str(&text), ret, e) : rc;
}

static bool has_file(const char *data_dir, const char *name, struct buf *out)
{
    char path[SETTINGS_PATH_MAX + 32];

    (void)snprintf(path, sizeof path, "%s/db/%s", data_dir, name);
    return sys_read_file(AT_FDCWD, path, out->max, out, NULL) == 0;
}

static int store_as_user(void *arg, struct buf *out, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(SEAL_KEYS_TEXT_CAP);
    struct file_job *job = arg;
    struct seal_keys own;

    if (has_file(job->data_dir, "secrets.key", &text) &&
        seal_keys_parse(buf_str(&text), &own) == 0) {
        keyring_keep_secrets_key(&job->file.ring, own.v[0]);
    }
    return sys_keyring_write(job->data_dir, &job->file, e);
}

int cli_keyring_store(const struct settings *s, const struct keyring_file *f, struct err *e)
{
    AUTO_BUF struct buf none = BUF_INIT(1);
    struct file_job job = { .file = *f };

    memcpy(job.data_dir, s->node.data_dir, sizeof job.data_dir);
    int rc = sys_settings_db_dir(s, e);
    rc = rc == 0 ? sys_child_call(s->node.user, store_as_user, &job, &none, e) : rc;
    mem_wipe(&job, sizeof job);
    return rc;
}

/* ---- requesting the keys from members ---- */

struct attempt {
    const struct settings *settings;
    struct str token, pin;
    bool is_again; /* the node already has a keyring: it rejoins under its name */
    bool brings_data;
    struct err worst; /* the most informative failure so far */
};

/* Records e in a->worst, unless that is more informative. A refusal (-EINVAL) ranks first, then a
 * certificate of another cluster (-EACCES), then no response. */
static void note_failure(struct attempt *a, const struct err *e)
{
    if (a->worst.code != -EINVAL && (a->worst.code != -EACCES || e->code == -EINVAL)) {
        a->worst = *e;
    }
}

static int judge(const struct cli_ctx *ctx, int rc, int status, struct str answer, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (rc == -EACCES) {
        return err_say(e, rc,
                       "the node at %s does not belong to the cluster that this join token is for",
                       ctx->addr);
    }
    if (rc != 0) {
        return err_say(
            e, -EHOSTUNREACH,
            "no node that was set up with 'agent init' or 'agent join' answers at %s (%s)",
            ctx->addr, strerrordesc_np(-rc));
    }
    if (status == 200) {
        return 0;
    }
    (void)json_parse(answer.p, answer.n, NULL, &doc, NULL);
    return err_say(e, status == 429 || status >= 500 ? -EAGAIN : -EINVAL,
                   "the node at %s refuses the join: %.200s", ctx->addr,
                   doc != NULL ? json_text(json_root(doc), "detail") : "its answer is not JSON");
}

static int ask_address(const struct attempt *a, struct cli_ctx *ctx, struct buf *out, struct err *e)
{
    AUTO_BUF struct buf body = BUF_INIT(1024);
    const struct tls_config tls = { .pin = a->pin, .ignores_dates = true };
    struct json_w w;
    int status = 0;

    json_w_begin(&w, &body);
    json_kv_cstr(&w, "name", a->settings->node.name);
    json_kv_bool(&w, "again", a->is_again);
    json_kv_bool(&w, "runner", a->settings->node.role == SETTINGS_ROLE_RUNNER);
    if (!a->brings_data || !cli_used_write_origin(a->settings, &w)) {
        json_kv_u64(&w, "origin", 0);
    }
    json_w_end(&w);
    const struct cli_request request = {
        .method = "POST", .target = "/v1/join", .type = "application/json", .body = buf_str(&body)
    };
    cli_addr_format(ctx->host, ctx->port, ctx->addr, sizeof ctx->addr);
    (void)str_copy(ctx->token, sizeof ctx->token, a->token);
    ctx->tls_name = KEYRING_TLS_NAME;
    ctx->answer_ms = ANSWER_S * 1000;
    buf_reset(out);
    int rc = tls_context_new(&tls, &ctx->tls, e);
    rc = rc == 0 ? cli_http_new(ctx, &ctx->http, e) : rc;
    rc = rc == 0 ? cli_http_call(ctx->http, &request, out, &status, e) : rc;
    ctx->http = cli_http_free(ctx->http);
    ctx->tls = tls_context_unref(ctx->tls);
    return judge(ctx, rc, status, buf_str(out), e);
}

/* Asks for the cluster's keys at every address that the host in `place` resolves to. Returns true
 * when a member has sent them; they are then in out. */
static bool ask_place(struct attempt *a, struct str place, struct buf *out)
{
    const struct addrinfo hints = { .ai_socktype = SOCK_STREAM };
    AUTO_MEM struct cli_ctx *ctx = mem_zalloc(sizeof *ctx);
    struct addrinfo *found = NULL;
    struct err e = { .code = 0 };
    bool has_keys = false;

    if (outbound_host_parse(place, SETTINGS_HTTP_PORT, ctx->host, sizeof ctx->host, &ctx->port) !=
            0 ||
        getaddrinfo(ctx->host, NULL, &hints, &found) != 0) {
        (void)err_say(&e, -EHOSTUNREACH, "no address is known for '%.*s'",
                      STR_ARG(str_slice(place, 0, 100)));
        note_failure(a, &e);
        return false;
    }
    for (const struct addrinfo *ai = found; ai != NULL && !has_keys; ai = ai->ai_next) {
        (void)getnameinfo(ai->ai_addr, ai->ai_addrlen, ctx->host, sizeof ctx->host, NULL, 0,
                          NI_NUMERICHOST);
        has_keys = ask_address(a, ctx, out, &e) == 0;
        if (!has_keys) {
            note_failure(a, &e);
        }
    }
    freeaddrinfo(found);
    return has_keys;
}

static bool ask_program(struct attempt *a, const char *program, struct buf *out)
{
    AUTO_BUF struct buf printed = BUF_INIT(SETTINGS_FOUND_MAX);
    struct err e = { .code = 0 };

    if (sys_child_output(program, SETTINGS_FIND_S, &printed, &e) != 0) {
        note_failure(a, &e);
        return false;
    }
    for (struct str rest = buf_str(&printed), place; settings_place_next(&rest, &place);) {
        if (ask_place(a, place, out)) {
            return true;
        }
    }
    return false;
}

static int ask_as_user(void *arg, struct buf *out, struct err *e)
{
    struct attempt *a = arg;
    char program[SETTINGS_PATH_MAX];

    (void)err_say(&a->worst, -EHOSTUNREACH, "cluster.join resolves to no address");
    for (struct str rest = str_of(a->settings->cluster.join), place;
         str_split(&rest, ',', &place);) {
        if (settings_place_program(place, program) ? ask_program(a, program, out)
                                                   : ask_place(a, place, out)) {
            return 0;
        }
    }
    buf_reset(out);
    *e = a->worst;
    return e->code;
}

static int ask_patiently(struct attempt *a, unsigned seconds, struct buf *out, struct err *e)
{
    const uint64_t began_ms = sys_mono_ms();
    const uint64_t until_ms = began_ms + seconds * UINT64_C(1000);
    struct err logged = { .code = 0 };

    for (unsigned pause_s = 1;; pause_s += pause_s < PAUSE_MAX_S ? 1 : 0) {
        /* systemd would end a long start and repeat it, so that the idle time would never pass. */
        if (seconds == 0 && a->settings->cluster.leave_when_idle_ms != UINT64_MAX) {
            (void)sys_sd_notify("EXTEND_TIMEOUT_USEC=600000000");
        }
        const int rc = sys_child_call(a->settings->node.user, ask_as_user, a, out, e);
        if (rc == -EINVAL || rc == -EACCES) {
            return e->code = -EINVAL;
        }
        if (rc == 0 || (seconds != 0 && sys_mono_ms() >= until_ms)) {
            return rc;
        }
        if (seconds == 0 && sys_mono_ms() - began_ms >= a->settings->cluster.leave_when_idle_ms) {
            (void)err_prefix(e, "this runner has not joined within cluster.leave_when_idle");
            return e->code = -ETIME;
        }
        if (seconds == 0 && strcmp(err_text(e), logged.text) != 0) {
            logged = *e;
            log_warn("this node has not joined yet: %s; retrying", err_text(e));
        }
        sys_sleep_ms(pause_s * 1000);
    }
}

/* Fetches the cluster's keyring with the join token, and stores it. files is working space that the
 * caller wipes: [0] for the node's existing keyring, [1] for the new one. */
static int fetch_and_store_keyring(const struct settings *s, struct str token, unsigned seconds,
                                   struct buf *aside, struct keyring_file files[2], struct err *e)
{
    AUTO_BUF struct buf answer = BUF_INIT(KEYRING_TEXT_MAX);
    struct attempt a = { .settings = s };

    if (keyring_join_token_split(token, &a.token, &a.pin, e) != 0) {
        return e->code = -EINVAL;
    }
    a.is_again = cli_keyring_read(s, &files[0], NULL) == 0 &&
                 (aside == NULL || keyring_has_had(&files[0].ring, a.pin));
    a.brings_data = aside == NULL && !a.is_again;
    (void)buf_reserve(&answer, answer.max); /* no realloc, so one wipe erases the keys */
    int rc = ask_patiently(&a, seconds, &answer, e);
    rc = rc == 0 ? keyring_file_parse(buf_str(&answer), &files[1], e) : rc;
    buf_wipe(&answer);
    if (rc == 0 && a.is_again &&
        !keyring_has_had(&files[1].ring, str_of(files[0].ring.authorities[0].pin))) {
        return err_say(e, -EINVAL,
                       "this node belongs to another cluster: first take it out of that one "
                       "with 'agent leave', and then use 'agent join --fresh'");
    }
    rc = rc == 0 && aside != NULL ? cli_used_set_aside(s, aside, e) : rc;
    return rc == 0 ? cli_keyring_store(s, &files[1], e) : rc;
}

int cli_enrol(const struct settings *s, struct str token, unsigned seconds, struct buf *aside,
              struct err *e)
{
    struct keyring_file files[2] = { { .peers_len = 0 } };
    const int rc = fetch_and_store_keyring(s, token, seconds, aside, files, e);

    mem_wipe(files, sizeof files);
    return rc;
}

int cli_enrol_if_needed(const struct settings *s, const char *token, struct err *e)
{
    struct keyring_file own = { .peers_len = 0 };
    struct str secret;
    struct str pin;
    const int rc = cli_keyring_read(s, &own, e);
    /* Fetch the keys if the node has none, or if the join token names a certificate authority that
     * the node's keyring has never had. Such a token is how an operator lets a node rejoin. */
    const bool is_needed =
        rc == -ENOENT ||
        (rc == 0 && keyring_join_token_split(str_of(token), &secret, &pin, NULL) == 0 &&
         !keyring_has_had(&own.ring, pin));

    mem_wipe(&own, sizeof own);
    if (is_needed && token[0] != '\0' && s->cluster.join[0] != '\0') {
        return cli_enrol(s, str_of(token), 0, NULL, e);
    }
    return rc == -ENOENT
               ? err_say(
                     e, -EINVAL,
                     "this node has no keys of a cluster yet: set cluster.join and cluster.token, or run 'agent join' or 'agent init'")
               : rc;
}
