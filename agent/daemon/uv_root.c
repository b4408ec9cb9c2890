#include "agent/daemon/uv_root.h"

#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_cluster.h"
#include "agent/table/uv_table.h"
#include "common/digest.h"

#define ROW_KEY "root-login"
#define NAME_START "root@"
enum {
    HEX_LEN = 2 * TOKEN_HASH_BYTES,
    PUBLISH_MS = 10000, /* a write that failed is made up for; an unchanged row is not sent again */
};

static void publish_hash(void *arg)
{
    const struct daemon_root *r = arg;
    char hex[HEX_LEN + 1];

    str_hex(hex, r->hash, sizeof r->hash);
    cluster_publish_node_row(r->node, TABLE_RUNS, STR(ROW_KEY), str_of(hex));
}

void daemon_root_start(struct daemon_root *r, struct node *n)
{
    static const uint8_t none[TOKEN_HASH_BYTES];

    r->node = n;
    if (memcmp(r->hash, none, sizeof none) != 0) {
        publish_hash(r);
        scope_timer_start(&n->scope, &r->timer, PUBLISH_MS, PUBLISH_MS, publish_hash, r);
    }
}

/* Returns the name of the member that has published this hash, or NULL. */
static const char *find_publisher(const struct node *n, const uint8_t hash[TOKEN_HASH_BYTES])
{
    struct table_row_view row;
    char hex[HEX_LEN + 1];

    str_hex(hex, hash, TOKEN_HASH_BYTES);
    LIST_EACH (pos, member_list(n)) {
        const char *name = LIST_ITEM(pos, struct member, link)->name;
        if (table_get(table_core(n->table), TABLE_RUNS, str_of(name), STR(ROW_KEY), &row) &&
            str_eqs(row.value, hex)) {
            return name;
        }
    }
    return NULL;
}

bool daemon_root_find(const struct daemon_root *r, const uint8_t hash[TOKEN_HASH_BYTES],
                      const char *only, struct token *ret)
{
    const char *node = r->node->settings.node.name;

    if (!mem_equal_ct(hash, r->hash, sizeof r->hash)) {
        node = find_publisher(r->node, hash);
    }
    if (node == NULL || (only != NULL && strcmp(node, only) != 0)) {
        return false;
    }
    *ret = (struct token){ .scopes = TOKEN_ADMIN };
    (void)snprintf(ret->name, sizeof ret->name, NAME_START "%.*s",
                   (int)(sizeof ret->name - sizeof NAME_START), node);
    if (!token_name_ok(str_of(ret->name))) { /* the name is stored in the tokens that root makes */
        ret->name[strlen(NAME_START)] = '\0';
    }
    return true;
}
