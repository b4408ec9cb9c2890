/* The backup archive's headers, entry names and record pages; see sys_backup.h. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cli/admin/sys_backup.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/str.h"
#include "common/ustar.h"

const char *cli_backup_key(const struct settings *s, size_t nth, const char **ret_name)
{
    const struct {
        const char *name, *path;
    } keys[] = {
        { "keys/secrets.key_file", s->secrets.key_file },
        { "keys/gossip.key_file", s->gossip.key_file },
        { "keys/auth.tokens_file", s->auth.tokens_file },
        { "keys/http.tls_cert", s->http.tls_cert },
        { "keys/http.tls_key", s->http.tls_key },
        { "keys/http.tls_client_ca", s->http.tls_client_ca },
        { "keys/http.tls_crl", s->http.tls_crl },
        { "keys/registry.credentials_file", s->registry.credentials_file },
        { "keys/mqtt.password_file", s->mqtt.password_file },
        { "keys/otlp.headers_file", s->otlp.headers_file },
    };
    if (nth >= ARRAY_LEN(keys)) {
        return NULL;
    }
    *ret_name = keys[nth].name;
    return keys[nth].path;
}

int cli_backup_head(char block[BACKUP_BLOCK], const char *name, uint64_t size, struct err *e)
{
    if (strlen(name) > 99) {
        return err_say(e, -ENAMETOOLONG, "'%s' is too long a name", name);
    }
    const struct ustar_entry file = {
        .type = USTAR_FILE, .name = str_of(name), .mode = 0600, .size = size
    };
    ustar_block(&file, block);
    return 0;
}

static bool name_ok(const char *name)
{
    struct str s = str_of(name);
    if (strcmp(name, BACKUP_FIRST) == 0 || strcmp(name, BACKUP_CLUSTER_FIRST) == 0 ||
        strcmp(name, BACKUP_LAST) == 0) {
        return true;
    }
    for (size_t i = 0; i < s.n; i++) {
        bool part = i == 0 || s.p[i - 1] == '/';
        if ((part && (s.p[i] == '.' || s.p[i] == '/')) || (unsigned char)s.p[i] < ' ') {
            return false;
        }
    }
    return s.n > 0 && s.p[s.n - 1] != '/' &&
           (str_starts(s, "db/") || str_starts(s, "spool/") || str_starts(s, "blobs/") ||
            str_starts(s, "volumes/") || str_starts(s, "keys/") || str_starts(s, "records/"));
}

int cli_backup_head_read(const char block[BACKUP_BLOCK], struct backup_entry *ret, struct err *e)
{
    char again[BACKUP_BLOCK];
    uint64_t size = 0;
    const uint8_t *field = (const uint8_t *)block + 124;
    const bool is_base_256 = field[0] == 0x80; /* see ustar_block() */
    for (size_t i = 0; i < 11; i++) {
        size = is_base_256 ? size << 8 | field[i + 1] : size << 3 | (field[i] & 7U);
    }
    if (memchr(block, 0, 100) == NULL || !name_ok(block) ||
        cli_backup_head(again, block, size, NULL) != 0 || memcmp(again, block, BACKUP_BLOCK) != 0) {
        return err_say(e, -EBADMSG, "this is not a backup of an agent, or it is damaged");
    }
    (void)snprintf(ret->name, sizeof(ret->name), "%s", block);
    ret->size = size;
    return 0;
}

/* ---- a backup of the cluster ---- */

const char *const cli_backup_kinds[BACKUP_KINDS] = {
    [BACKUP_IMAGES] = "images", [BACKUP_SECRETS] = "secrets", [BACKUP_QUOTAS] = "quotas",
    [BACKUP_POOLS] = "pools",   [BACKUP_TOKENS] = "tokens",   [BACKUP_PAUSES] = "pauses",
    [BACKUP_JOBS] = "jobs",
};

char *cli_backup_page_name(char dst[BACKUP_NAME_CAP], const char *kind, unsigned page)
{
    (void)snprintf(dst, BACKUP_NAME_CAP, "records/%s/%u", kind, page);
    return dst;
}

int cli_backup_page_parse(struct str text, struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .depth_max = 64,
                                        .keep_numbers = true,
                                        .nodes_max = 8 * 1024 * 1024 };
    AUTO_JSON struct json_doc *doc = NULL;
    const int rc = json_parse(text.p, text.n, &limits, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct json *records = json_get(json_root(doc), "records");
    if (records == NULL || records->type != JSON_ARRAY) {
        return err_say(e, -EBADMSG, "records: an array is required");
    }
    *ret = TAKE(doc);
    return 0;
}

void cli_backup_summary(struct buf *out, const size_t counts[BACKUP_KINDS])
{
    for (size_t i = BACKUP_KINDS; i-- > 0;) {
        const int len = (int)strlen(cli_backup_kinds[i]) - (counts[i] == 1 ? 1 : 0);
        if (i != BACKUP_POOLS || counts[i] != 0) {
            (void)buf_addf(out, "%zu %.*s%s", counts[i], len, cli_backup_kinds[i],
                           i > 0 ? ", " : "");
        }
    }
}
