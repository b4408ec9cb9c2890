/* `agent backup --cluster --key-to FILE`: saves the keys that decrypt the backup's secrets. */
#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"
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
    const struct str text = cli_json_str(json_first(json_root(doc), "records"), "value");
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
static int add_to_file(const char *path, const struct seal_keys *keys, struct err *e)
{
    struct seal_keys all = { .len = 0 };
    char text[SEAL_KEYS_TEXT_CAP];
    int rc = sys_keyring_read_seal_keys(path, &all, e);

    if (rc != 0 && rc != -ENOENT) {
        return rc;
    }
    rc = add_missing_keys(&all, keys);
    if (rc < 0) {
        (void)err_say(e, rc, "'%s' cannot hold more than %d keys: name a new file", path,
                      SEAL_KEYS_MAX);
    } else if (rc > 0) {
        (void)seal_keys_format(&all, text);
        rc = sys_write_file_atomic(AT_FDCWD, path, text, strlen(text), 0600, e);
    }
    mem_wipe(text, sizeof text);
    mem_wipe(&all, sizeof all);
    return rc;
}

int cli_backup_save_key(struct cli_ctx *ctx, const char *path, struct err *e)
{
    struct seal_keys keys = { .len = 0 };
    int rc = fetch_keys(ctx, &keys, e);

    rc = rc == 0 ? add_to_file(path, &keys, e) : rc;
    mem_wipe(&keys, sizeof keys);
    return rc;
}
