/* Plans the rounds in which the members are asked for their shares of a list (api_shares.h). */
#include "agent/api/api_shares.h"

#include "common/http1.h"
#include "common/mem.h"
#include "common/num.h"

/* What "&limit=1000&after=ID" can add to a target. */
enum { TARGET_GROWTH = 64 };

bool api_shares_are_used(const struct api_shares_args *a)
{
    return (a->how == API_MERGE_RUNS || a->how == API_MERGE_NEWEST || a->how == API_MERGE_LISTS) &&
           a->target.n + TARGET_GROWTH <= HTTP1_TARGET_MAX;
}

static void omit_parameters(struct buf *out, struct str target, const char *names)
{
    struct str path = target;
    struct str piece;

    (void)str_split(&target, '?', &path);
    (void)buf_addstr(out, path);
    for (char separator = '?'; str_split(&target, '&', &piece);) {
        const ptrdiff_t eq = str_find(piece, '=');
        if (piece.n != 0 && !str_among(eq < 0 ? piece : str_slice(piece, 0, (size_t)eq), names)) {
            (void)buf_addf(out, "%c%.*s", separator, STR_ARG(piece));
            separator = '&';
        }
    }
}

/* Writes the client's target into the empty `out`, with another limit and without `omitted`. */
static void write_target(struct buf *out, struct str target, size_t limit, const char *omitted)
{
    omit_parameters(out, target, omitted);
    (void)buf_addf(out, "%climit=%zu", str_find(buf_str(out), '?') < 0 ? '?' : '&', limit);
}

void api_shares_write_first_target(struct buf *out, const struct api_shares_args *a, size_t nodes)
{
    write_target(out, a->target, num_min(a->limit, a->limit / nodes + 1), "limit");
}

static bool has_more(const struct json *page)
{
    return json_flag(page, "more") || json_slice(page, "next").n != 0;
}

/* Sets extra[i] to the number of further elements that part i is asked for.
 *
 * A member whose last element has the rank r can add limit - r elements at most. The last round
 * asks for all of them. Before that, a member's share is doubled. But the member with the lowest
 * rank holds up the list, and the list is exact up to that rank. So this member is asked for the
 * fraction of the remainder that it has had so far. If that is all, the others may not be needed,
 * and wait for the next round. */
static void plan_list(const char *key, const struct api_part *parts, size_t n, size_t limit,
                      unsigned rounds, size_t *extra)
{
    AUTO_MEM size_t *ranks = mem_calloc(n, sizeof *ranks);
    size_t first = 0;

    api_merge_rank_ends(key, parts, n, limit, ranks);
    for (size_t i = 0; i < n; i++) {
        const bool is_used_up =
            i != 0 && parts[i].whole && has_more(parts[i].root) && ranks[i] != 0;
        extra[i] = is_used_up ? limit - ranks[i] : 0;
        first = extra[i] > extra[first] ? i : first;
    }
    if (first == 0 || rounds + 1 == API_SHARES_ROUNDS) {
        return;
    }
    const bool has_all =
        ranks[first] > 1 && ranks[first] == json_list(parts[first].root, key)->count;
    for (size_t i = 1; i < n; i++) {
        const size_t sent = json_list(parts[i].root, key)->count;
        if (i == first) {
            const size_t expected = sent * extra[i] / ranks[i];
            extra[i] = num_min(extra[i], expected > sent ? expected : sent);
        } else {
            extra[i] = has_all ? 0 : num_min(extra[i], sent);
        }
    }
}

/* Plans each list of API_MERGE_LISTS by itself. A member's request names only the lists that it
 * has used up, each with its own limit. */
static void plan_lists(const struct api_shares_args *a, const struct api_part *parts, size_t n,
                       unsigned rounds, size_t *extra, struct buf *targets)
{
    AUTO_MEM struct api_part *pages = mem_calloc(n, sizeof *pages);
    const struct json *own = json_get(parts[0].root, a->key);

    for (const struct json *list = own != NULL ? own->child : NULL; list != NULL;
         list = list->next) {
        api_merge_select_list(a->key, list->key.p, parts, n, pages);
        plan_list("runs", pages, n, a->limit, rounds, extra);
        for (size_t i = 0; i < n; i++) {
            if (extra[i] == 0) {
                continue;
            }
            const bool is_first = targets[i].len == 0;
            if (is_first) {
                write_target(&targets[i], a->target, a->limit, "limit jobs ids");
            }
            (void)buf_addf(&targets[i], "%s%.*s:%zu", is_first ? "&jobs=" : ",", STR_ARG(list->key),
                           json_list(pages[i].root, "runs")->count + extra[i]);
        }
    }
}

void api_shares_plan_round(const struct api_shares_args *a, const struct api_part *parts, size_t n,
                           unsigned rounds, struct buf *targets)
{
    if (rounds >= API_SHARES_ROUNDS) {
        return;
    }
    AUTO_MEM size_t *extra = mem_calloc(n, sizeof *extra);
    if (a->how == API_MERGE_LISTS) {
        plan_lists(a, parts, n, rounds, extra, targets);
        return;
    }
    plan_list(a->key, parts, n, a->limit, rounds, extra);
    for (size_t i = 0; i < n; i++) {
        if (extra[i] != 0 && a->how == API_MERGE_RUNS) {
            write_target(&targets[i], a->target, extra[i], "limit after counts");
            (void)buf_addf(&targets[i], "&after=%.*s", STR_ARG(json_slice(parts[i].root, "next")));
        } else if (extra[i] != 0) { /* without a cursor, the member begins its list again */
            write_target(&targets[i], a->target, json_list(parts[i].root, a->key)->count + extra[i],
                         "limit");
        }
    }
}

/* Writes the members of the object `earlier`, each replaced by its namesake in `later` if any. */
static void write_newer_members(struct json_w *w, const struct json *earlier,
                                const struct json *later)
{
    json_w_obj(w);
    JSON_EACH (m, earlier) {
        const struct json *newer = json_get(later, m->key.p);
        json_kv_value(w, m->key.p, newer != NULL ? newer : m);
    }
    json_w_end(w);
}

void api_shares_join_responses(struct buf *out, const struct api_shares_args *a,
                               const struct json *earlier, const struct json *later)
{
    struct json_w w;

    json_w_begin(&w, out);
    for (const struct json *m = earlier->type == JSON_OBJECT ? earlier->child : NULL; m != NULL;
         m = m->next) {
        const struct json *newer = json_get(later, m->key.p);
        const bool is_list = str_eqs(m->key, a->key);
        json_w_keystr(&w, m->key);
        if (is_list && a->how == API_MERGE_RUNS) {
            json_w_arr(&w);
            json_w_elements(&w, json_get(earlier, a->key));
            json_w_elements(&w, json_get(later, a->key));
            json_w_end(&w);
        } else if (is_list && a->how == API_MERGE_LISTS && m->type == JSON_OBJECT) {
            write_newer_members(&w, m, newer);
        } else {
            json_w_value(&w, newer != NULL ? newer : m);
        }
    }
    json_w_end(&w);
}
