/* The keys of a backup's secrets: saves them for `agent backup --cluster --key-to FILE`, and finds
 * the secrets that they do not open. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/push/sys_archive.h"
#include "agent/cli/sys_cli.h"
#include "common/base64.h"
#include "common/mem.h"
#include "common/seal.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"

static int fetch_keys(struct cli_ctx *ctx, struct seal_keys *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const int rc = cli_call(ctx, "GET", "/v1/backup/key", STR(""), &doc, NULL, e);

    if (rc != 0) {
        return rc;
    }
    const struct str text = json_slice(json_first(json_root(doc), "records"), "value");
    return seal_keys_parse(text, ret) == 0 ? 0 : err_say(e, -EPROTO, "the node has sent no key");
}

/* Appends the keys that `to` lacks. Returns their number, or -ENOBUFS. */
static int add_missing_keys(struct seal_keys *to, const struct seal_keys *from)
{
    int added = 0;

    for (size_t i = 0; i < from->len; i++) {
        size_t at = 0;
        while (at < to->len && memcmp(to->v[at], from->v[i], SEAL_KEY_BYTES) != 0) {
            at++;
        }
        if (at == SEAL_KEYS_MAX) {
            return -ENOBUFS;
        }
        if (at == to->len) {
            memcpy(to->v[to->len++], from->v[i], SEAL_KEY_BYTES);
            added++;
        }
    }
    return added;
}

/* The keys that the file has already stay in it, because earlier backups need them. */
static int add_to_file(const char *path, const struct seal_keys *keys, struct seal_keys *all,
                       struct err *e)
{
    char text[SEAL_KEYS_TEXT_CAP];
    int rc = sys_keyring_read_seal_keys(path, all, e);

    if (rc != 0 && rc != -ENOENT) {
        return rc;
    }
    rc = add_missing_keys(all, keys);
    if (rc < 0) {
        (void)err_say(e, rc, "'%s' cannot hold more than %d keys: name a new file", path,
                      SEAL_KEYS_MAX);
    } else if (rc > 0) {
        (void)seal_keys_format(all, text);
        rc = sys_write_file_atomic(AT_FDCWD, path, text, strlen(text), 0600, e);
    }
    mem_wipe(text, sizeof text);
    return rc;
}

int cli_backup_save_key(struct cli_ctx *ctx, const char *path, struct seal_keys *ret, struct err *e)
{
    struct seal_keys keys = { .len = 0 };
    int rc = fetch_keys(ctx, &keys, e);

    rc = rc == 0 ? add_to_file(path, &keys, ret, e) : rc;
    mem_wipe(&keys, sizeof keys);
    return rc;
}

void cli_backup_check_secret(void *secrets, struct str name, struct str sealed)
{
    struct backup_secrets *s = secrets;
    AUTO_WIPED struct buf plain = BUF_INIT(CLI_ANSWER_MAX);

    if (seal_keys_open(&s->keys, name, sealed, &plain) < 0) {
        cli_restore_add_name(&s->locked, name);
    }
}

static void check_record(struct backup_secrets *s, const struct json *record)
{
    const struct str name = json_slice(record, "name");
    AUTO_MEM char *sealed = NULL;
    size_t len = 0;

    if (s->keys.len != 0 && base64_decode(json_slice(record, "value"), &sealed, &len) == 0) {
        cli_backup_check_secret(s, name, (struct str){ sealed, len });
    } else if (s->keys.len != 0 || json_flag(record, "other_key")) {
        cli_restore_add_name(&s->locked, name);
    }
}

int cli_backup_check_cluster_secrets(const char *file, struct backup_secrets *s, struct err *e)
{
    AUTO_ARCHIVE struct cli_archive *archive = NULL;
    char member[BACKUP_NAME_CAP];
    int rc = cli_archive_open(file, &archive, e);

    for (unsigned page = 0; rc == 0; page++) {
        AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
        AUTO_JSON struct json_doc *doc = NULL;
        cli_backup_page_name(member, cli_backup_kinds[BACKUP_SECRETS], page);
        if (page > 0 && !cli_archive_has(archive, member)) {
            break;
        }
        rc = cli_archive_read(archive, member, CLI_ANSWER_MAX, &text, e);
        rc = rc == 0 ? cli_backup_page_parse(buf_str(&text), &doc, e) : rc;
        if (rc != 0) {
            return rc;
        }
        JSON_EACH (record, json_get(json_root(doc), "records")) {
            check_record(s, record);
        }
    }
    return rc;
}
