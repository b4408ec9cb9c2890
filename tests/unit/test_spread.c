/* Copies of images: which of a member's tags are looked at. The store and the table are of paper.
 */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

enum { TAGS = 200, SECONDS = 2 * TAGS };

/* One member has so many tags. This node holds all but the last. */
static struct {
    unsigned unpacked, fetched;
} asked;
static bool third_holds; /* a third node holds them all */
static struct list members;
static uint64_t disk_free; /* of 1000 bytes */

static struct digest digest_of_tag(uint64_t i)
{
    return (struct digest){ .algo = DIGEST_SHA256, .b = { (uint8_t)i, 1 } };
}

const struct table *table_core(const struct table_shell *s)
{
    return NULL;
}

bool table_next(const struct table *t, struct table_walk *w, struct table_row_view *ret)
{
    static char key[16];
    static char value[4096];
    struct buf out = BUF_INIT(sizeof value);
    const struct row_tag tag = { .digest = digest_of_tag(w->at), .pushed_us = 1 };

    if (w->at == TAGS) {
        return false;
    }
    row_tag_write(&out, &tag);
    assert_int_equal(str_copy(value, sizeof value, buf_str(&out)), 0);
    buf_release(&out);
    (void)snprintf(key, sizeof key, "app:%zu", w->at++);
    *ret = (struct table_row_view){ .key = str_of(key), .value = str_of(value) };
    return true;
}

static uint64_t number_of(struct str key)
{
    uint64_t i = 0;

    assert_int_equal(str_u64(str_slice(key, 4, key.n), &i), 0);
    return i;
}

bool supply_tag_latest(const struct node *n, struct str key, struct tag_state *ret)
{
    *ret = (struct tag_state){ digest_of_tag(number_of(key)), 1 };
    return true;
}

bool supply_tag_held(const struct node *n, const char *member, struct str key,
                     const struct digest *d)
{
    return strcmp(member, n->settings.node.name) != 0 || number_of(key) != TAGS - 1;
}

bool supply_tag_ref(struct str key, struct image_ref *ret)
{
    *ret = (struct image_ref){ .repository = "app" };
    return true;
}

void supply_fetched(struct node *n, const struct image_ref *ref)
{
    fail();
}

const struct list *member_list(const struct node *n)
{
    return &members;
}

int image_store_resolve(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                        image_resolve_fn *fn, void *arg)
{
    const struct err e = { .code = -ENOTSUP };

    asked.unpacked++;
    fn(arg, -ENOTSUP, NULL, &e);
    return -EAGAIN; /* it is over: nothing is under way */
}

int supply_pull_digest(struct node *n, struct scope *scope, const char *repository,
                       const struct digest *d, const char *first, bool unpack, image_fetch_fn *fn,
                       void *arg, struct err *e)
{
    assert_int_equal(d->b[0], TAGS - 1);
    asked.fetched++;
    return -ENOENT;
}

void image_store_stats(struct image_store *s, struct image_store_stats *ret)
{
    *ret = (struct image_store_stats){ .limit_bytes = 0 };
}

int sys_space(int fd, struct sys_space *ret)
{
    *ret = (struct sys_space){ .total_bytes = 1000, .free_bytes = disk_free };
    return 0;
}

struct image_resolved *image_resolved_free(struct image_resolved *r)
{
    assert_null(r);
    return NULL;
}

struct supply_image *supply_find(struct node *n, const struct digest *d)
{
    return NULL;
}

struct supply_image *supply_add(struct node *n, struct image_resolved *resolved)
{
    fail();
    return NULL;
}

void supply_unpack(struct node *n, struct supply_image *img)
{
}

void supply_forget(struct node *n, struct supply_image *img)
{
}

static void look(uint64_t free_bytes)
{
    struct node *n = mem_zalloc(sizeof *n);
    struct supply supply = { .images_len = 0 };
    struct member other = { .name = "other", .id = 8, .alive = true };
    struct member third = { .name = "third", .id = 9, .alive = true };
    struct loop loop;
    uv_loop_t uv;

    asked.unpacked = asked.fetched = 0;
    disk_free = free_bytes;
    assert_int_equal(uv_loop_init(&uv), 0);
    assert_int_equal(loop_init(&loop, &uv), 0);
    n->loop = &loop;
    n->id32 = 7;
    n->ready = true;
    n->settings.store.replicas = 2;
    n->supply = &supply;
    list_init(&members);
    list_push_back(&members, &other.link);
    if (third_holds) {
        list_push_back(&members, &third.link);
    }
    supply.spread = supply_spread_new(n);
    for (unsigned i = 0; i < SECONDS; i++) {
        uv.time += 1000;
        supply_spread_look(n);
    }
    supply_spread_free(n);
    mem_free(n);
    loop_close(&loop);
    assert_int_equal(uv_run(&uv, UV_RUN_DEFAULT), 0);
    assert_int_equal(uv_loop_close(&uv), 0);
}

TEST(each_tag_has_its_turn)
{
    look(500);
    assert_int_equal(asked.unpacked, 0); /* it would count as a use */
    assert_true(asked.fetched > 1);
}

TEST(copies_leave_the_disk_to_runs)
{
    look(100);
    assert_int_equal(asked.unpacked + asked.fetched, 0);
}

TEST(no_more_copies_than_replicas)
{
    third_holds = true;
    look(500);
    third_holds = false;
    assert_int_equal(asked.fetched, 0);
}
