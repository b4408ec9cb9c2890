/* A list that is put together from shares equals the list for which every member is asked for the
 * whole limit, and moves little more than it shows. */
#include <stdio.h>

#include "agent/api/api_shares.h"
#include "common/http1.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

enum { NODES_MAX = 60, RUNS = 1200 };

/* The run `id` belongs to the job "a" if id % 3 == 0, and else to "b". */
struct world {
    size_t nodes;
    uint64_t holders[RUNS]; /* for each id, the set of the nodes that list it */
    size_t moved, rounds;
};

typedef size_t choose_node_fn(size_t id, size_t nodes);

static size_t hash_number(size_t x)
{
    x = (x + 1) * 0x9e3779b97f4a7c15U;
    return ((x ^ x >> 29) * 0xbf58476d1ce4e5b9U) >> 33;
}

static size_t choose_any(size_t id, size_t nodes)
{
    return hash_number(id) % nodes;
}

static size_t choose_last(size_t id, size_t nodes)
{
    return nodes - 1;
}

static size_t choose_last_lately(size_t id, size_t nodes)
{
    return id >= RUNS - 300 ? nodes - 1 : choose_any(id, nodes);
}

static size_t choose_few_lately(size_t id, size_t nodes)
{
    return id >= RUNS - 300 ? (1 + hash_number(id) % 5) % nodes : choose_any(id, nodes);
}

static size_t choose_in_turns(size_t id, size_t nodes)
{
    return id / 17 % nodes;
}

static uint64_t read_number(struct str query, const char *name, uint64_t otherwise)
{
    char text[32];

    if (http1_query(query, name, 0, text, sizeof text) == 0) {
        assert_int_equal(str_u64(str_of(text), &otherwise), 0);
    }
    return otherwise;
}

/* Writes the members of one page. Ids are four digits, from 1000. job: 'a', 'b', or 0 for all. */
static void write_page(struct world *w, struct buf *out, size_t node, char job, size_t below,
                       size_t limit, bool has_cursor)
{
    size_t sent = 0, last = 0;
    bool more = false;

    (void)buf_adds(out, "\"runs\":[");
    for (size_t id = below - 1000; !more && id-- > 0;) {
        if ((w->holders[id] >> node & 1) == 0 || (job != 0 && (job == 'a') != (id % 3 == 0))) {
            continue;
        }
        more = sent == limit;
        if (!more) {
            last = id + 1000;
            (void)buf_addf(out, "%s{\"id\":\"%zu\",\"at\":%zu}", sent++ != 0 ? "," : "", last,
                           node);
        }
    }
    w->moved += node != 0 ? sent : 0;
    if (!has_cursor) {
        (void)buf_addf(out, "],\"more\":%s", more ? "true" : "false");
    } else if (more) {
        (void)buf_addf(out, "],\"next\":\"%zu\"", last);
    } else {
        (void)buf_adds(out, "],\"next\":null");
    }
}

static struct json_doc *parse_text(const struct buf *text)
{
    struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text->data, text->len, NULL, &doc, NULL), 0);
    return doc;
}

static struct json_doc *ask_node(struct world *w, enum api_merge how, size_t node, struct str query)
{
    AUTO_BUF struct buf out = BUF_INIT(1 << 20);
    struct str job;
    char jobs[32];

    assert_true(str_split(&query, '?', &job));
    const size_t limit = read_number(query, "limit", 100);
    assert_in_range(limit, 1, 1000);
    if (how != API_MERGE_LISTS) {
        (void)buf_adds(&out, read_number(query, "counts", 0) ? "{\"counts\":{\"n\":1}," : "{");
        write_page(w, &out, node, 0, read_number(query, "after", RUNS + 1000), limit,
                   how == API_MERGE_RUNS);
    } else {
        assert_int_equal(http1_query(query, "jobs", 0, jobs, sizeof jobs), 0);
        (void)buf_adds(&out, "{\"lists\":{");
        for (struct str rest = str_of(jobs); str_split(&rest, ',', &job);) {
            (void)buf_addf(&out, "\"%c\":{", job.p[0]);
            uint64_t own_limit = limit;
            assert_true(job.n == 1 || str_u64(str_slice(job, 2, job.n), &own_limit) == 0);
            write_page(w, &out, node, job.p[0], RUNS + 1000, own_limit, false);
            (void)buf_adds(&out, rest.n != 0 ? "}," : "}}");
        }
    }
    (void)buf_addc(&out, '}');
    return parse_text(&out);
}

/* Does what uv_api_cluster.c does, or without shares asks every node for the whole list. */
static void merge_list(struct world *w, const struct api_shares_args *a, bool uses_shares,
                       struct buf *out)
{
    AUTO_BUF struct buf text = BUF_INIT(1 << 20);
    struct json_doc *docs[NODES_MAX] = { 0 };
    struct api_part parts[NODES_MAX];
    struct buf targets[NODES_MAX];
    bool has_asked = true;

    w->moved = w->rounds = 0;
    api_shares_write_first_target(&text, a, w->nodes);
    for (size_t i = 0; i < w->nodes; i++) {
        docs[i] = ask_node(w, a->how, i, uses_shares && i != 0 ? buf_str(&text) : a->target);
        parts[i] = (struct api_part){ .node = "n", .root = json_root(docs[i]), .whole = true };
        buf_init(&targets[i], HTTP1_TARGET_MAX);
    }
    while (uses_shares && has_asked) {
        api_shares_plan_round(a, parts, w->nodes, (unsigned)++w->rounds, targets);
        has_asked = false;
        for (size_t i = 0; i < w->nodes; i++) {
            if (targets[i].len != 0) {
                AUTO_JSON struct json_doc *later = ask_node(w, a->how, i, buf_str(&targets[i]));
                buf_reset(&text);
                api_shares_join_responses(&text, a, parts[i].root, json_root(later));
                json_free(docs[i]);
                docs[i] = parse_text(&text);
                parts[i].root = json_root(docs[i]);
                buf_release(&targets[i]);
                has_asked = true;
            }
        }
    }
    api_merge(out, a->how, a->key, parts, w->nodes, a->limit);
    for (size_t i = 0; i < w->nodes; i++) {
        json_free(docs[i]);
    }
}

static void assert_same_list(struct world *w, enum api_merge how, const char *query, size_t limit)
{
    AUTO_BUF struct buf target = BUF_INIT(256);
    AUTO_BUF struct buf whole = BUF_INIT(1 << 20);
    AUTO_BUF struct buf shared = BUF_INIT(1 << 20);

    (void)buf_addf(&target, "/v1/list?%s&limit=%zu", query, limit);
    const struct api_shares_args a = { how, how == API_MERGE_LISTS ? "lists" : "runs",
                                       buf_str(&target), limit };
    merge_list(w, &a, false, &whole);
    merge_list(w, &a, true, &shared);
    assert_string_equal(buf_cstr(&shared), buf_cstr(&whole));
    assert_in_range(w->rounds, 1, API_SHARES_ROUNDS);
}

static void fill_world(struct world *w, size_t nodes, choose_node_fn *choose, bool has_duplicates)
{
    w->nodes = nodes;
    for (size_t id = 0; id < RUNS; id++) {
        w->holders[id] = UINT64_C(1) << choose(id, nodes);
        if (has_duplicates && hash_number(id + RUNS) % 3 == 0) {
            w->holders[id] |= UINT64_C(1) << choose_any(id + 2 * RUNS, nodes);
        }
    }
}

static choose_node_fn *const spreads[] = { choose_any, choose_last, choose_last_lately,
                                           choose_few_lately, choose_in_turns };

TEST(shares_give_the_same_list)
{
    static const size_t sizes[] = { 2, 3, 11 }, limits[] = { 1, 2, 7, 40 };
    static struct world w;

    for (size_t i = 0; i < 2 * ARRAY_LEN(spreads) * ARRAY_LEN(sizes); i++) {
        fill_world(&w, sizes[i / 2 % ARRAY_LEN(sizes)], spreads[i / 2 / ARRAY_LEN(sizes)], i % 2);
        for (size_t k = 0; k < ARRAY_LEN(limits); k++) {
            assert_same_list(&w, API_MERGE_RUNS, "counts=1", limits[k]);
            assert_same_list(&w, API_MERGE_NEWEST, "", limits[k]);
            assert_same_list(&w, API_MERGE_LISTS, "jobs=a,b", limits[k]);
            /* The last pages: fewer runs than the limit, as many, and one more. */
            for (size_t left = limits[k] - 1; left <= limits[k] + 1; left++) {
                char query[32];
                (void)snprintf(query, sizeof query, "after=%zu", 1000 + left);
                assert_same_list(&w, API_MERGE_RUNS, query, limits[k]);
            }
        }
    }
}

TEST(sixty_nodes_send_a_few_times_what_is_shown)
{
    static struct world w;

    for (size_t i = 0; i < ARRAY_LEN(spreads); i++) {
        fill_world(&w, NODES_MAX, spreads[i], false);
        assert_same_list(&w, API_MERGE_RUNS, "", 100);
        print_message("spread %zu: %zu runs in %zu rounds\n", i, w.moved, w.rounds);
        assert_in_range(w.moved, 90, 600);
    }
}
