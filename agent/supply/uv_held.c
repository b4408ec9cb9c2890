/*
 * Which node holds which image. The registry serves an image by repository and digest, so here an
 * image is identified by the hash of "repository@digest".
 *
 * This node's images are read from its store. Other members publish theirs in TABLE_HELD rows: one
 * row for each value of a hash's first six bits, with the hashes in row_write_ready_images()'s
 * format.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/num.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum { ROWS = 64, ROW_SHIFT = 58, ROW_KEY_CAP = 4, HASH_DIGITS = 16, AGAIN_MS = 10 * 1000 };

struct supply_held {
    char *text;        /* the output of image_store_holds(); NULL: not read yet */
    struct map images; /* from "repository@digest" to the rest of its line in text */
    uint64_t stamp;    /* the store's change counter when `text` was requested */
    uint64_t reading_stamp;
    uint64_t again_ms; /* after a failed read: no retry before this time */
    bool reading;
    void (*done)(struct node *n);
};

static struct str image_name(char dst[IMAGE_REF_CAP], const char *repository,
                             const struct digest *d)
{
    (void)snprintf(dst, IMAGE_REF_CAP, "%.*s@%s", IMAGE_NAME_MAX, repository, DIGEST_TEXT(d));
    return str_of(dst);
}

uint64_t supply_held_hash(const char *repository, const struct digest *d)
{
    char name[IMAGE_REF_CAP];

    return rendezvous_key(image_name(name, repository, d));
}

/* ---- this node's store ---- */

static void take_text(struct supply_held *h, struct str text)
{
    struct str line;

    map_release(&h->images);
    map_init(&h->images, SIZE_MAX, sys_random_u64(), sys_random_u64());
    mem_free(h->text);
    h->text = mem_zalloc(text.n + 1);
    (void)str_copy(h->text, text.n + 1, text);
    for (struct str rest = str_of(h->text); str_split(&rest, '\n', &line) && line.n != 0;) {
        char *begin = h->text + (line.p - h->text);
        const size_t name_len = strcspn(begin, " \n");
        INSIST(map_add(&h->images, (struct str){ begin, name_len }, begin + name_len) == 0);
    }
}

static void on_holds(void *arg, int status, struct str text, const struct err *e)
{
    struct node *n = arg;
    struct supply_held *h = n->supply->held;

    h->reading = false;
    if (status != 0) {
        log_warn("cannot list the stored images to maintain their replicas: %s", err_text(e));
        h->again_ms = loop_now_ms(n->loop) + AGAIN_MS;
        return;
    }
    if (h->text == NULL || !str_eq(str_of(h->text), text)) {
        take_text(h, text);
        n->supply->replicas_due = true;
    }
    h->stamp = h->reading_stamp;
    h->done(n);
}

static uint64_t store_stamp(struct node *n)
{
    struct image_store_stats st;

    image_store_stats(n->images, &st);
    return st.changes_total;
}

bool supply_held_is_current(struct node *n)
{
    return n->supply->held->text != NULL && n->supply->held->stamp == store_stamp(n);
}

void supply_held_read(struct node *n, void (*done)(struct node *n))
{
    struct supply_held *h = n->supply->held;

    if (!h->reading && loop_now_ms(n->loop) >= h->again_ms) {
        h->done = done;
        h->reading_stamp = store_stamp(n);
        image_store_holds(n->images, &n->scope, on_holds, n);
        h->reading = true;
    }
}

bool supply_held_here(const struct node *n, const struct image_ref *ref, struct str *ret_parts)
{
    char name[IMAGE_REF_CAP];
    const char *rest =
        map_get(&n->supply->held->images, image_name(name, ref->repository, &ref->digest));

    if (rest != NULL) {
        *ret_parts = str_trim((struct str){ rest, strcspn(rest, "\n") });
    }
    return rest != NULL;
}

/* ---- the TABLE_HELD rows ---- */

static struct str row_key(char dst[ROW_KEY_CAP], uint64_t row)
{
    (void)snprintf(dst, ROW_KEY_CAP, "%02x", (unsigned)(row % ROWS));
    return str_of(dst);
}

bool supply_held_by(const struct node *n, const char *member, uint64_t hash)
{
    char key[ROW_KEY_CAP];
    char digits[HASH_DIGITS + 1];
    struct table_row_view row;

    if (!table_get(table_core(n->table), TABLE_HELD, str_of(member),
                   row_key(key, hash >> ROW_SHIFT), &row)) {
        return false;
    }
    (void)snprintf(digits, sizeof digits, "%016llx", (unsigned long long)hash);
    for (size_t at = 0; at + HASH_DIGITS <= row.value.n; at += HASH_DIGITS) {
        if (memcmp(row.value.p + at, digits, HASH_DIGITS) == 0) {
            return true;
        }
    }
    return false;
}

void supply_held_publish(struct node *n, uint64_t *hashes, size_t len)
{
    const size_t row_max = table_type_info(TABLE_HELD)->value_max;
    char key[ROW_KEY_CAP];
    size_t at = 0;

    qsort(hashes, len, sizeof *hashes, num_order);
    for (uint64_t row = 0; row < ROWS; row++) {
        AUTO_BUF struct buf value = BUF_INIT(row_max + 1);
        const size_t first = at;
        while (at < len && hashes[at] >> ROW_SHIFT == row) {
            at++;
        }
        if (at == first) {
            (void)table_remove(n->table, TABLE_HELD, row_key(key, row), NULL, NULL, NULL);
            continue;
        }
        if ((at - first) * HASH_DIGITS > row_max && base_may_warn(n)) {
            log_warn("this node holds too many images to report them all to the cluster: some "
                     "will appear to lack replicas");
        }
        row_write_ready_images(&value, hashes + first, at - first, row_max);
        INSIST(buf_error(&value) == 0);
        cluster_publish_node_row(n, TABLE_HELD, row_key(key, row), buf_str(&value));
    }
}

/* ---- startup and shutdown ---- */

static void row_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    const struct table_row_view *any = row != NULL ? row : old;
    struct node *n = arg;

    if (any != NULL && !base_is_self(n, any->owner)) {
        n->supply->replicas_due = true;
    }
}

static void held_release(void *p)
{
    struct supply_held *h = p;

    map_release(&h->images);
    mem_free(h->text);
}

int supply_held_start(struct node *n)
{
    n->supply->held = scope_alloc(&n->scope, sizeof(struct supply_held), held_release);
    map_init(&n->supply->held->images, SIZE_MAX, 0, 0);
    return table_watch(n->table, &n->scope, TABLE_HELD, row_came, n);
}
