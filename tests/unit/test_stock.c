/* A node's disk, volumes, caches and devices: from its inventory to what placement makes of them.
 */
#include <string.h>

#include "agent/executor/inventory.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

#define GIB (UINT64_C(1) << 30)

static const char inventory[] =
    "{\"disk\":{\"bytes\":10737418240},"
    "\"volumes\":[{\"name\":\"data\",\"read_only\":true},{\"name\":\"lost\",\"out\":\"gone\"},"
    "{\"name\":\"films\",\"jobs\":\"render-* backup\"}],"
    "\"caches\":{\"list\":[{\"job\":\"build\",\"name\":\"cc\",\"bytes\":1048576}]},"
    "\"devices\":[{\"kind\":\"v.com/gpu\",\"names\":[\"a\",\"0\"]},"
    "{\"kind\":\"v.com/gpu\",\"names\":[\"b\",\"1\"]},"
    "{\"kind\":\"v.com/gpu\",\"names\":[\"c\"],\"out\":\"unhealthy\"}]}";

static struct inventory *stock;
static struct facts facts;
static struct needs needs;

static void set(const char *text)
{
    struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, NULL), 0);
    inventory_set(stock, doc);
}

static int begin(void **state)
{
    stock = inventory_new();
    memset(&needs, 0, sizeof needs);
    set(inventory);
    return 0;
}

static int end(void **state)
{
    stock = inventory_free(stock);
    return 0;
}

static struct route_candidate candidate(void)
{
    facts.len = 0;
    inventory_facts(stock, &facts);
    return (struct route_candidate){ .facts = facts.v,
                                     .facts_len = facts.len,
                                     .disk_bytes = 10 * GIB,
                                     .stock = inventory_free_now(stock) };
}

/* What the node lacks for a run of this job; "": nothing. */
static const char *lack(const char *job, uint64_t disk_bytes)
{
    static char text[ROUTE_LACK_CAP];
    const struct route_request req = { .job = str_of(job),
                                       .needs = &needs,
                                       .disk_bytes = disk_bytes };
    const struct route_candidate c = candidate();
    struct route_verdict v = { .kind = ROUTE_FIT };

    route_data_judge(&req, &c, &v);
    return route_data_lack(&req, &v, text) ? text : "";
}

static void want_devices(uint32_t count, const char *names)
{
    needs.devices_len = 1;
    needs.devices[0] = (struct needs_device){ .kind = "v.com/gpu", .count = count };
    (void)str_copy(needs.devices[0].names, NEEDS_NAMES_CAP, str_of(names));
}

static void chooses(const char *want)
{
    AUTO_BUF struct buf names = BUF_INIT(256);

    assert_int_equal(inventory_choose(stock, &needs, STR("j"), &names), want[0] == '\0');
    assert_string_equal(buf_cstr(&names), want);
}

TEST_BETWEEN(a_disk_is_there_free_or_taken, begin, end)
{
    assert_string_equal(lack("j", 10 * GIB), "");
    assert_string_equal(lack("j", 11 * GIB), "has no 11 GiB of disk for runs");
    inventory_hold(stock, 6 * GIB, STR(""));
    assert_string_equal(lack("j", 4 * GIB), "");
    assert_string_equal(lack("j", 5 * GIB), "has no 5 GiB of disk free");
    inventory_release(stock, 6 * GIB, STR(""));
    assert_string_equal(lack("j", 5 * GIB), "");
}

TEST_BETWEEN(a_volume_is_for_the_jobs_that_it_names, begin, end)
{
    static const struct {
        const char *volume, *job;
        bool has;
    } cases[] = { { "data", "j", true },        { "data", "", true },
                  { "lost", "j", false },       { "films", "render-", true },
                  { "films", "backup", true },  { "films", "backups", false },
                  { "films", "render", false }, { "films", "", false } };

    needs.mounts_len = 1;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        (void)str_copy(needs.mounts[0].name, NEEDS_NAME_CAP, str_of(cases[i].volume));
        assert_int_equal(lack(cases[i].job, 0)[0] == '\0', cases[i].has);
    }
    assert_string_equal(lack("", 0), "has no volume 'films'");
    needs.mounts[0].optional = true;
    assert_string_equal(lack("", 0), "");
}

TEST_BETWEEN(devices_take_turns_and_holds_outlive_an_inventory, begin, end)
{
    want_devices(1, "");
    chooses("v.com/gpu=a");
    inventory_hold(stock, 0, STR("v.com/gpu=a"));
    set("{}");
    assert_string_equal(lack("j", 0), "has no v.com/gpu");
    set(inventory);
    chooses("v.com/gpu=b");
    want_devices(0, "0");
    chooses("");
    want_devices(0, "all");
    assert_string_equal(lack("j", 0), "has no free v.com/gpu=all");
    inventory_release(stock, 0, STR("v.com/gpu=a"));
    chooses("v.com/gpu=a,v.com/gpu=b");
    want_devices(1, "");
    chooses("v.com/gpu=b");
    want_devices(3, "");
    assert_string_equal(lack("j", 0), "has no 3 v.com/gpu");
    want_devices(0, "c");
    assert_string_equal(lack("j", 0), "has no v.com/gpu=c");
}

TEST_BETWEEN(a_held_card_is_taken_under_its_other_kind_even_when_its_own_is_gone, begin, end)
{
    static const char both[] =
        "{\"devices\":[{\"kind\":\"v.com/gpu\",\"names\":[\"a\"],\"overlaps\":[\"w.com/x=0\"]},"
        "{\"kind\":\"w.com/x\",\"names\":[\"0\"],\"overlaps\":[\"v.com/gpu=a\"]}]}";

    set(both);
    assert_true(inventory_devices_overlap(stock, STR("v.com/gpu=b,v.com/gpu=a"), STR("w.com/x=0")));
    assert_false(inventory_devices_overlap(stock, STR("v.com/gpu=b"), STR("w.com/x=0")));
    want_devices(1, "");
    inventory_hold(stock, 0, STR("w.com/x=0"));
    for (int i = 0; i < 3; i++) { /* Units before the held one are forgotten meanwhile. */
        assert_string_equal(lack("j", 0), "has no free v.com/gpu");
        chooses("");
        set("{\"devices\":[{\"kind\":\"v.com/gpu\",\"names\":[\"a\"]}]}");
    }
    inventory_release(stock, 0, STR("w.com/x=0"));
    chooses("v.com/gpu=a");
}

TEST_BETWEEN(a_device_rests_ten_minutes_after_three_jobs_failed_in_a_row, begin, end)
{
    static const char *const ends[] = { "-x", "-y", "+z", "-x", "-x", "-y", "-z" };
    AUTO_BUF struct buf resting = BUF_INIT(256);

    for (size_t i = 0; i < ARRAY_LEN(ends); i++) {
        assert_int_equal(inventory_learn_devices(stock, STR("v.com/gpu=a"), ends[i] + 1,
                                                 ends[i][0] == '-', 1000, &resting),
                         i == ARRAY_LEN(ends) - 1);
    }
    want_devices(0, "a");
    assert_false(inventory_wake(stock, 600999));
    chooses("");
    assert_true(inventory_wake(stock, 601000));
    chooses("v.com/gpu=a");
}

/* What the run's data costs on a node without anything, beyond what it costs on this one. */
static uint64_t elsewhere_costs_us(struct route_request req)
{
    struct route_candidate c[2] = { candidate(), { .local = false } };
    struct route_verdict v[2] = { { .kind = ROUTE_FIT }, { .kind = ROUTE_FIT } };

    req.needs = &needs;
    route_data_weigh(&req, c, 2, v);
    assert_int_equal(v[0].data_us, 0);
    return v[1].data_us;
}

TEST_BETWEEN(a_warm_cache_is_worth_what_it_has_saved, begin, end)
{
    const struct route_request req = { .job = STR("build") };

    needs.mounts_len = 1;
    needs.mounts[0] = (struct needs_mount){ .name = "cc", .cache_bytes = 1 << 20 };
    assert_true(elsewhere_costs_us(req) > 0); /* a guess, until it is measured */
    assert_false(inventory_learn_caches(stock, req.job, true, 50000000));
    assert_true(inventory_learn_caches(stock, req.job, false, 8000000));
    assert_int_equal(elsewhere_costs_us(req), 42000000);
    assert_false(
        inventory_learn_caches(stock, req.job, false, 9000000)); /* too little to tell all */
    for (int i = 0; i < 80; i++) {
        (void)inventory_learn_caches(stock, req.job, false, 51000000);
    }
    assert_int_equal(elsewhere_costs_us(req), 0);
}

TEST_BETWEEN(a_volumes_id_is_published_until_the_first_scan_has_ended, begin, end)
{
    const struct route_fact before = { STR(ROUTE_FACT_VOLUME_ID "gone"), STR("rw:0123") };
    const struct str requirement = STR(ROUTE_FACT_VOLUME_ID "gone=rw:0123");

    inventory_free(stock);
    stock = inventory_new();
    inventory_recall(stock, &before);
    struct route_candidate c = candidate();
    assert_true(route_require_holds(requirement, c.facts, c.facts_len));
    set(inventory);
    c = candidate();
    assert_false(route_require_holds(requirement, c.facts, c.facts_len));
}
