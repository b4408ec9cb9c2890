/* Where a job runs best, and whether the processor, the disk or a card is the cause. */
#include <string.h>

#include "agent/routing/ranking.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"

struct machine {
    const char *name, *class_id;
    unsigned ms, cpu_ms, disk_ms; /* of each of its six runs; 0 ms: the job has not run there */
    uint8_t bits;
    bool is_dead, fails;
};

static void run_job(struct route_learn *to, const struct machine *m)
{
    struct route_learn *there = learners_new(m->name, m->class_id, m->bits);
    struct route_observation o = learners_took(m->ms * UINT64_C(1000));

    o.cpu_us = m->cpu_ms * UINT64_C(1000);
    o.disk_wait_us = m->disk_ms * UINT64_C(1000);
    o.outcome = m->fails ? ROUTE_OUTCOME_FAILED : ROUTE_OUTCOME_OK;
    for (int i = 0; i < 6 && m->ms != 0; i++) {
        learners_pass_on(to, learners_observe(there, "j", 1, &o));
    }
    (void)route_learn_free(there);
}

/* `expected` has a line for each row, and then the finding. */
static void assert_ranking(const char *device, const struct machine *machines, const char *expected)
{
    struct route_learn *l = learners_new("asked", "other", 0);
    AUTO_BUF struct buf text = BUF_INIT(1 << 16);
    AUTO_BUF struct buf lines = BUF_INIT(1 << 16);
    AUTO_JSON struct json_doc *doc = NULL;
    struct route_ranked_machine all[4];
    struct route_ranking_args args = { .job = STR("j"), .device = str_of(device), .machines = all };
    struct json_w w;

    for (const struct machine *m = machines; m->name != NULL; m++) {
        run_job(l, m);
        all[args.machines_len++] = (struct route_ranked_machine){ .name = str_of(m->name),
                                                                  .class_id = str_of(m->class_id),
                                                                  .is_alive = !m->is_dead };
    }
    json_w_begin(&w, &text);
    route_ranking_write(l, &args, &w);
    json_w_end(&w);
    (void)route_learn_free(l);
    assert_int_equal(json_parse(text.data, text.len, NULL, &doc, NULL), 0);
    JSON_EACH (rank, json_list(json_root(doc), "ranking")) {
        JSON_EACH (node, json_list(rank, "nodes")) {
            (void)buf_addf(&lines, "%s ", json_text(node, "node"));
        }
        (void)buf_addf(&lines, "%s\n", json_text(rank, "comparison"));
    }
    (void)buf_adds(&lines, json_text(json_root(doc), "finding"));
    assert_string_equal(buf_cstr(&lines), expected);
}

#define ON(...) ((const struct machine[]){ __VA_ARGS__, { .name = NULL } })
#define AT(node, class, all_ms, ...) \
    { \
        .name = node, .class_id = class, .ms = all_ms, __VA_ARGS__ \
    }

TEST(a_processor_with_aes)
{
    assert_ranking(
        "",
        ON(AT("new", "x", 100, .cpu_ms = 100, .bits = ROUTE_HAS_AES),
           AT("old", "y", 400, .cpu_ms = 400)),
        "new best\nold 3.8 x as long; lacks aes\n"
        "It runs best on new: 3.8 times as fast as on old, with a processor that has aes.");
}

TEST(a_disk_among_equal_processors)
{
    assert_ranking("",
                   ON(AT("a", "x", 100, .cpu_ms = 80), AT("b", "x", 100, .cpu_ms = 80),
                      AT("c", "x", 400, .cpu_ms = 80, .disk_ms = 320)),
                   "a b best\nc 4.0 x as long; slower disk\n"
                   "It runs best on a, b: 4.0 times as fast as on c, with a faster disk.");
}

TEST(a_disk_is_not_blamed_on_missing_instructions)
{
    assert_ranking("",
                   ON(AT("new", "x", 100, .cpu_ms = 80, .bits = ROUTE_HAS_AES),
                      AT("old", "y", 400, .cpu_ms = 80, .disk_ms = 320)),
                   "new best\nold 3.8 x as long; slower disk\n"
                   "It runs best on new: 3.8 times as fast as on old, with a faster disk.");
}

TEST(a_card_is_named_only_for_a_job_that_holds_one)
{
    const struct machine *both = ON(AT("a", "x", 100, .cpu_ms = 5), AT("b", "x", 400, .cpu_ms = 5));

    assert_ranking(
        "x.com/gpu", both,
        "a best\nb 3.9 x as long; slower card\n"
        "It runs best on a: 3.9 times as fast as on b, probably with a faster card (x.com/gpu).");
    assert_ranking("", both,
                   "a best\nb 3.9 x as long\nIt runs best on a: 3.9 times as fast as on b.");
}

TEST(dead_and_failing_nodes_are_not_compared)
{
    assert_ranking("",
                   ON(AT("sold", "x", 100, .is_dead = true), AT("left", "y", 400, .cpu_ms = 1),
                      AT("broken", "z", 100, .fails = true)),
                   "sold no such node is up\nleft best\nbroken no time measured\n");
}

TEST(without_a_difference)
{
    assert_ranking("", ON(AT("a", "x", 100, .cpu_ms = 1), AT("b", "y", 110, .cpu_ms = 1)),
                   "a best\nb no clear difference\n"
                   "No clear difference between the nodes on which it has run.");
    assert_ranking("", ON(AT("a", "x", 100, .cpu_ms = 1), AT("b", "y", 0, .cpu_ms = 0)),
                   "a best\nStill learning: it has run on one kind of processor.");
    /* A node that has replaced another is taken to be like it. */
    assert_ranking("", ON(AT("a", "x", 100, .is_dead = true), AT("b", "x", 0, .cpu_ms = 0)),
                   "a best\n");
}
