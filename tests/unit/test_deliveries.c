/* deliveries.db: what is kept, in which order, and what goes first. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/triggers/hooks/sys_deliveries.h"
#include "common/buf.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

static const struct delivery_limits wide = { .count = 100, .refused = 100, .bytes = 1 << 20 };

static void add(struct deliveries_db *db, unsigned n, unsigned result, size_t bytes,
                const struct delivery_limits *limits)
{
    static const char body[1000];
    char id[8];
    const struct delivery_row r = {
        .id = { id, (size_t)snprintf(id, sizeof id, "%03u", n) },
        .job = STR("job"),
        .hook = n % 2 == 0 ? STR("even") : STR("odd"),
        .sender = STR("127.0.0.1:1"),
        .at_us = n,
        .result = result,
        .headers = STR("{}"),
        .query = STR("a=1"),
        .body = { body, result == DELIVERY_REFUSED ? 0 : bytes },
        .bytes = bytes,
    };

    assert_int_equal(trigger_deliveries_add(db, &r, 1, limits), 0);
}

static void on_row(void *arg, const struct delivery_row *r)
{
    struct buf *out = arg;

    (void)buf_addf(out, "%.*s:%zu ", STR_ARG(r->id), r->body.n);
}

static void expect(struct deliveries_db *db, const char *hook, size_t limit, const char *ids)
{
    AUTO_BUF struct buf out = BUF_INIT(4096);

    assert_int_equal(trigger_deliveries_list(db, STR("job"), str_of(hook), limit, on_row, &out), 0);
    assert_string_equal(buf_cstr(&out), ids);
}

TEST(the_newest_stay)
{
    char dir[] = "/tmp/deliveries-XXXXXX";
    struct deliveries_db *db = NULL;
    AUTO_BUF struct buf out = BUF_INIT(4096);
    struct delivery_limits limits = wide;
    struct err e = { 0 };

    assert_non_null(mkdtemp(dir));
    assert_int_equal(trigger_deliveries_open(dir, &db, &e), 0);
    for (unsigned i = 1; i <= 5; i++) {
        add(db, i, DELIVERY_ACCEPTED, 100, &limits);
    }
    expect(db, "", 9, "005:0 004:0 003:0 002:0 001:0 ");
    expect(db, "odd", 2, "005:0 003:0 ");
    assert_int_equal(trigger_deliveries_get(db, STR("002"), on_row, &out), 0);
    assert_string_equal(buf_cstr(&out), "002:100 ");
    assert_int_equal(trigger_deliveries_get(db, STR("009"), on_row, &out), -ENOENT);
    /* By number; those that were refused do not push the others out. */
    limits.count = 4;
    limits.refused = 2;
    for (unsigned i = 6; i <= 9; i++) {
        add(db, i, DELIVERY_REFUSED, 25 << 20, &limits);
    }
    expect(db, "", 9, "009:0 008:0 005:0 004:0 003:0 002:0 ");
    /* By their bodies, by age. */
    limits.bytes = 1000;
    add(db, 10, DELIVERY_ACCEPTED, 750, &limits);
    expect(db, "", 9, "010:0 009:0 008:0 005:0 004:0 ");
    limits.after_us = 9;
    add(db, 11, DELIVERY_ACCEPTED, 10, &limits);
    expect(db, "", 9, "011:0 010:0 009:0 ");
    db = trigger_deliveries_close(db);
    assert_int_equal(trigger_deliveries_open(dir, &db, &e), 0);
    expect(db, "", 9, "011:0 010:0 009:0 ");
    db = trigger_deliveries_close(db);
    assert_int_equal(sys_remove_tree(AT_FDCWD, dir, &e), 0);
}
