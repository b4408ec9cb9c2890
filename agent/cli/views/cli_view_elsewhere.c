/* Lists the images that only other nodes hold. The queried node fetches them when a run needs them.
 */
#include <stdlib.h>

#include "agent/cli/cli_internal.h"
#include "common/mem.h"

static int by_key(const void *a, const void *b)
{
    const struct json *const *x = a;
    const struct json *const *y = b;
    int order = str_cmp(json_slice(*x, "key"), json_slice(*y, "key"));
    return order != 0 ? order : str_cmp(json_slice(*x, "owner"), json_slice(*y, "owner"));
}

/* Is the key "repository:tag" among the queried node's images? */
static bool is_here(const struct json *images, struct str key)
{
    ptrdiff_t colon = str_rfind(key, ':');
    JSON_EACH (image, images) {
        if (colon > 0 &&
            str_eq(json_slice(image, "repository"), str_slice(key, 0, (size_t)colon)) &&
            str_eq(json_slice(image, "tag"), str_slice(key, (size_t)colon + 1, SIZE_MAX))) {
            return true;
        }
    }
    return false;
}

/* Adds a cell with the first few nodes that hold the image, and the number of the others. */
static void nodes_cell(struct cli_table *t, const struct json *const *rows, size_t n)
{
    enum { NAMED = 3 };
    AUTO_BUF struct buf b = BUF_INIT(4096);
    for (size_t i = 0; i < n && i < NAMED; i++) {
        (void)buf_addf(&b, "%s%s", i > 0 ? ", " : "", json_text(rows[i], "owner"));
    }
    if (n > NAMED) {
        (void)buf_addf(&b, " and %zu more", n - NAMED);
    }
    cli_table_cell(t, CLI_PLAIN, buf_str(&b));
}

void cli_view_elsewhere(struct cli_view *v, const struct json *list, const struct json *table)
{
    static const char *const heads[] = { "ON OTHER NODES", "NODES", NULL };
    const struct json *images = json_get(list, "images");
    const struct json *all = json_get(table, "rows");
    size_t n = 0;
    AUTO_MEM const struct json **rows =
        images != NULL && all != NULL ? mem_calloc(all->count + 1, sizeof(*rows)) : NULL;
    if (rows == NULL) {
        return;
    }
    JSON_EACH (row, all) {
        struct str key = json_slice(row, "key");
        if (key.n > 0 && !is_here(images, key)) {
            rows[n++] = row;
        }
    }
    if (n == 0) {
        return;
    }
    qsort(rows, n, sizeof(*rows), by_key);
    struct cli_table t;
    cli_table_init(&t, heads);
    for (size_t i = 0, same; i < n; i += same) {
        struct str key = json_slice(rows[i], "key");
        for (same = 1; i + same < n && str_eq(json_slice(rows[i + same], "key"), key); same++) {
        }
        cli_table_cell(&t, CLI_PLAIN, key);
        nodes_cell(&t, rows + i, same);
    }
    (void)buf_addc(v->out, '\n');
    cli_table_finish(&t, v);
}
