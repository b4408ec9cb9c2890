/* `agent restore` of a cluster's backup. The node first checks every record; only then are the
 * images pushed and the records written. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/push/sys_archive.h"
#include "agent/cli/sys_cli.h"
#include "agent/image/image.h"
#include "common/base64.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/seal.h"
#include "common/sys/sys_keyring.h"

struct restoring {
    struct cli_ctx *ctx;
    struct cli_archive *archive;
    bool check_only;
    struct seal_keys old_keys;
    size_t counts[BACKUP_KINDS];
    size_t left_out;       /* images that the backup lacks, and tokens whose name is taken */
    size_t refused_tokens; /* tokens not restored, because the node has no auth.tokens_file */
    struct buf paused;     /* the names of the paused schedules, one per line */
    size_t skipped_tokens; /* tokens not restored, because --tokens is not given */
    /* Lists of names, for the report. */
    struct buf tokens, secrets; /* those that the restore has written */
    struct buf revoked_tokens;
    struct buf kept_secrets;   /* the cluster has another value, or has deleted them */
    struct buf locked_secrets; /* no key at hand decrypts them */
};

static int old_key_read(struct restoring *r, const char *path, struct err *e)
{
    const int rc = sys_keyring_read_seal_keys(path, &r->old_keys, e);

    return rc == 0 ? 0 : err_prefix(e, "--secrets-key");
}

/* Adds the record's name to a list, in the pass that writes. */
static void note_name(const struct restoring *r, struct buf *names, const struct json *record)
{
    if (!r->check_only) {
        cli_restore_add_name(names, json_slice(record, "name"));
    }
}

/* Writes the record of a secret with its decrypted value, so that the old cluster's key
 * (--secrets-key) never leaves this machine. Returns false if that key does not decrypt it. */
static bool write_decrypted_secret(const struct restoring *r, const struct json *record,
                                   struct json_w *w)
{
    AUTO_BUF struct buf plain = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_MEM char *sealed = NULL;
    const struct str name = json_slice(record, "name");
    size_t len = 0;
    const bool is_open =
        r->old_keys.len != 0 && base64_decode(json_slice(record, "value"), &sealed, &len) == 0 &&
        seal_keys_open(&r->old_keys, name, (struct str){ sealed, len }, &plain) >= 0 &&
        base64_encode(&text, plain.data, plain.len) == 0;

    if (is_open) {
        json_w_obj(w);
        json_kv_str(w, "name", name);
        json_kv_str(w, "value", buf_str(&text));
        json_kv_bool(w, "decrypted", true);
        json_w_end(w);
    }
    buf_wipe(&plain);
    buf_wipe(&text);
    return is_open;
}

/* Pushes the image that the record names from the archive to the node. Returns 1 if the record was
 * restored, 0 if it was skipped, or -Exxx; the next three functions return the same. */
static int image_push(struct restoring *r, const struct json *record, struct err *e)
{
    char path[IMAGE_BLOB_PATH_CAP];
    struct image_ref ref;
    int rc = image_ref_parse(json_slice(record, "name"), &ref, e);

    if (rc != 0 || r->check_only) {
        return rc;
    }
    if (!cli_archive_has(r->archive, image_layout_blob(&ref.digest, path))) {
        r->left_out++;
        (void)cli_fail(0, "image %s was left out of this backup", IMAGE_REF_TEXT(&ref));
        return 0;
    }
    rc = cli_push_stored(r->ctx, r->archive, &ref, e);
    return rc == 0 ? 1 : rc;
}

static int answer_note(struct restoring *r, const struct json *record, size_t kind,
                       struct str answer, struct err *e)
{
    AUTO_BUF struct buf name = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct str schedule;
    const int rc = json_parse(answer.p, answer.n, NULL, &doc, e);

    if (rc != 0) {
        return rc;
    }
    for (const struct json *v = json_first(json_root(doc), "paused"); json_str(v, &schedule);
         v = v->next) {
        cli_text_line(&r->paused, "%.*s", STR_ARG(schedule));
    }
    if (json_flag(json_root(doc), "name_taken")) {
        cli_text_safe(&name, json_slice(record, "name"));
        /* Each cluster from `agent init` has these two of its own. */
        r->left_out += str_among(buf_str(&name), "root join") ? 0 : 1;
        (void)cli_fail(0, "token '%s' is left out: another token has its name or its hash",
                       buf_cstr(&name));
        return 0;
    }
    if (kind == BACKUP_SECRETS && !json_flag(json_root(doc), "existed")) {
        note_name(r, &r->secrets, record);
    }
    if (kind == BACKUP_TOKENS && !json_flag(json_root(doc), "existed")) {
        cli_restore_note_token(&r->tokens, json_slice(record, "value"));
    }
    return 1;
}

static int record_post(struct restoring *r, size_t kind, const struct json *record, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf body = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(CLI_ANSWER_MAX);
    struct json_w w;
    char code[64];
    int status = 0;

    cli_target(&target, "/v1/restore/", str_of(cli_backup_kinds[kind]), "");
    cli_target_add(&target, "check", r->check_only ? "true" : NULL);
    if (kind == BACKUP_SECRETS || kind == BACKUP_TOKENS) {
        /* Also sent as false: a node of 0.6.0, which would replace, refuses the parameter. */
        cli_target_add(&target, "replace",
                       cli_args_has(&r->ctx->args, "replace") ? "true" : "false");
    }
    json_w_init(&w, &body, false);
    if (kind != BACKUP_SECRETS || !write_decrypted_secret(r, record, &w)) {
        json_w_value(&w, record);
    }
    const struct cli_request req = { .method = "POST",
                                     .target = buf_cstr(&target),
                                     .type = "application/json",
                                     .body = buf_str(&body) };
    int rc = cli_http_call(r->ctx->http, &req, &answer, &status, e);
    buf_wipe(&body);
    if (rc != 0) {
        return rc;
    }
    if (status == 200) {
        return r->check_only ? 0 : answer_note(r, record, kind, buf_str(&answer), e);
    }
    rc = cli_problem(status, buf_str(&answer), code, e);
    if (strcmp(code, "no_tokens") == 0) {
        r->refused_tokens += r->check_only ? 0 : 1;
    } else if (strcmp(code, "token_revoked") == 0) {
        note_name(r, &r->revoked_tokens, record);
    } else if (strcmp(code, "secret_changed") == 0) {
        note_name(r, &r->kept_secrets, record);
    } else if (strcmp(code, "other_key") == 0) {
        note_name(r, &r->locked_secrets, record);
    } else {
        return rc;
    }
    return 0;
}

static int record_restore(struct restoring *r, size_t kind, const struct json *record,
                          struct err *e)
{
    if (kind == BACKUP_IMAGES) {
        return image_push(r, record, e);
    }
    if (kind == BACKUP_TOKENS && !cli_args_has(&r->ctx->args, "tokens")) {
        r->skipped_tokens += r->check_only ? 0 : 1;
        return 0;
    }
    return record_post(r, kind, record, e);
}

static int page_restore(struct restoring *r, size_t kind, const char *member, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_BUF struct buf name = BUF_INIT(CLI_TARGET_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = cli_archive_read(r->archive, member, CLI_ANSWER_MAX, &text, e);

    rc = rc == 0 ? cli_backup_page_parse(buf_str(&text), &doc, e) : rc;
    if (rc != 0) {
        return err_prefix(e, "%s", member);
    }
    for (const struct json *v = json_first(json_root(doc), "records"); v != NULL; v = v->next) {
        rc = record_restore(r, kind, v, e);
        if (rc < 0) {
            cli_text_safe(&name, json_slice(v, "name"));
            return err_prefix(e, "%s, '%.100s'", cli_backup_kinds[kind], buf_cstr(&name));
        }
        r->counts[kind] += r->check_only ? 0 : (size_t)rc;
    }
    return 0;
}

/* Restores, or only checks, all records in the archive, kind by kind and page by page. Page 0 of
 * every kind but the pools must exist. */
static int all_restore(struct restoring *r, bool check_only, struct err *e)
{
    char member[BACKUP_NAME_CAP];
    int rc = 0;

    r->check_only = check_only;
    for (size_t kind = 0; rc == 0 && kind < BACKUP_KINDS; kind++) {
        for (unsigned page = 0; rc == 0; page++) {
            cli_backup_page_name(member, cli_backup_kinds[kind], page);
            if ((page > 0 || kind == BACKUP_POOLS) && !cli_archive_has(r->archive, member)) {
                break;
            }
            rc = page_restore(r, kind, member, e);
        }
    }
    return rc;
}

static void report(struct restoring *r)
{
    struct buf *out = &r->ctx->out;

    if (r->refused_tokens != 0) {
        (void)cli_fail(0, "%zu tokens are left out: the node has no auth.tokens_file",
                       r->refused_tokens);
    }
    if (r->skipped_tokens != 0) {
        (void)cli_fail(0, "no token is restored without --tokens; the backup has %zu",
                       r->skipped_tokens);
    }
    cli_restore_print_names("these tokens stay revoked, unless you add --replace",
                            &r->revoked_tokens);
    cli_restore_print_names("the cluster has changed or removed these secrets, and they stay so, "
                            "unless you add --replace",
                            &r->kept_secrets);
    cli_restore_print_names("these secrets are left out, for lack of their key (name its file with "
                            "--secrets-key FILE, or set them anew)",
                            &r->locked_secrets);
    if (r->ctx->view.format != CLI_FORMAT_QUIET) {
        (void)buf_adds(out, "restored ");
        cli_backup_summary(out, r->counts);
        (void)buf_adds(out,
                       r->paused.len == 0
                           ? "\n"
                           : "\nthese schedules are paused; 'agent trigger resume NAME' starts "
                             "one:\n");
    }
    (void)buf_addstr(out, buf_str(&r->paused));
}

int cli_restore_cluster(struct cli_ctx *ctx, const char *file, struct err *e)
{
    struct restoring r = { .ctx = ctx };
    struct buf *const lists[] = { &r.paused,         &r.tokens,       &r.secrets,
                                  &r.revoked_tokens, &r.kept_secrets, &r.locked_secrets };
    const char *key_file = cli_args_value(&ctx->args, "secrets-key");
    int rc = key_file != NULL ? old_key_read(&r, key_file, e) : 0;

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        buf_init(lists[i], CLI_ANSWER_MAX);
    }
    rc = rc == 0 ? cli_archive_open(file, &r.archive, e) : rc;
    rc = rc == 0 ? cli_use_node(ctx, e) : rc;
    if (rc == 0 && (rc = all_restore(&r, true, e)) != 0) {
        (void)err_prefix(e, "nothing was restored");
    }
    if (rc == 0 && (rc = all_restore(&r, false, e)) != 0) {
        (void)err_prefix(e, "only a part was restored, and the command can be repeated");
    }
    if (rc == 0) {
        report(&r);
    }
    if (rc == 0 && r.left_out + r.refused_tokens + r.locked_secrets.len != 0) {
        rc = err_say(e, -ENODATA, "the restore is incomplete: it lacks what is named above");
    }
    cli_restore_warn_of_secrets(&r.secrets); /* also if only a part was restored */
    cli_restore_warn_of_tokens(&r.tokens);
    mem_wipe(&r.old_keys, sizeof r.old_keys);
    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        buf_release(lists[i]);
    }
    r.archive = cli_archive_free(r.archive);
    return rc;
}
