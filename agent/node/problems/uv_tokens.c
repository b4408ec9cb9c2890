/* Tokens that are in use although they expire soon, or have expired. Each node knows only of the
 * requests that it has received since its start. */
#include "agent/node/problems/uv_list.h"
#include "agent/node/uv_node_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

#define MINUTE_US (INT64_C(60) * 1000000)
#define DAY_US (1440 * MINUTE_US)

struct use {
    char name[TOKEN_NAME_CAP]; /* the map's key */
    int64_t expires_us;        /* tells the token from a later token of the same name */
    int64_t used_us;
};

struct token_uses {
    struct map by_name;
};

static int64_t compute_lifetime_us(const struct token *t)
{
    return t->expires_us - t->created_us;
}

/* Returns the time from which a use is a problem: the last tenth of the token's lifetime, and a
 * week at most. A token for less than a day is meant to expire, and gets no warning. */
static int64_t compute_warning_time_us(const struct token *t)
{
    const int64_t lifetime_us = compute_lifetime_us(t);

    if (lifetime_us < DAY_US) {
        return t->expires_us;
    }
    return t->expires_us - (lifetime_us / 10 < 7 * DAY_US ? lifetime_us / 10 : 7 * DAY_US);
}

/* Frees the entry that was used longest ago. Only deleted tokens can fill the map. */
static void drop_oldest_use(struct map *uses)
{
    struct use *oldest = NULL;
    struct use *u;

    for (size_t pos = 0; (u = map_next(uses, &pos)) != NULL;) {
        oldest = oldest == NULL || u->used_us < oldest->used_us ? u : oldest;
    }
    if (oldest != NULL) {
        mem_free(map_remove(uses, str_of(oldest->name)));
    }
}

void node_note_token_use(struct node *n, const struct token *t)
{
    const int64_t now_us = t->expires_us != 0 ? sys_wall_us() : 0;

    if (now_us == 0 || now_us < compute_warning_time_us(t)) {
        return;
    }
    struct map *uses = &n->token_uses->by_name;
    struct use *u = map_get(uses, str_of(t->name));
    if (u == NULL) {
        if (uses->len == TOKEN_ENTRIES_MAX) {
            drop_oldest_use(uses);
        }
        u = mem_zalloc(sizeof *u);
        (void)str_copy(u->name, sizeof u->name, str_of(t->name));
        INSIST(map_add(uses, str_of(u->name), u) == 0);
    }
    u->expires_us = t->expires_us;
    u->used_us = now_us;
}

static void report_token(const struct token *t, int64_t used_us, const struct problem_sink *sink)
{
    /* Two days, so that the entry lasts between the requests of a daily job. */
    const int64_t listed_us = compute_lifetime_us(t) < DAY_US ? 10 * MINUTE_US : 2 * DAY_US;
    const bool has_expired = token_expired(t, sink->now_us);
    const struct problem p = { has_expired ? PROBLEM_TOKEN_EXPIRED : PROBLEM_TOKEN_EXPIRES,
                               .part = str_of(t->name), .id = str_of(t->name), .at_us = used_us,
                               .tenant = t->tenant ? t->prefix : NULL };
    char time[TIME_TEXT_CAP];

    if (sink->now_us - used_us < listed_us) {
        problem_report(sink, p, "the token %s is in use, and %s at %.10s %.5s UTC", t->name,
                       has_expired ? "expired" : "expires", time_format(t->expires_us, time),
                       time + 11);
    }
}

void node_report_tokens(struct node *n, const struct problem_sink *sink)
{
    for (size_t i = 0; n->tokens != NULL && i < token_table_len(n->tokens); i++) {
        const struct token *t = token_table_at(n->tokens, i);
        const struct use *u = map_get(&n->token_uses->by_name, str_of(t->name));
        if (u != NULL && u->expires_us == t->expires_us) {
            report_token(t, u->used_us, sink);
        }
    }
}

static int start_token_uses(struct node *n, struct err *e)
{
    n->token_uses = mem_zalloc(sizeof *n->token_uses);
    map_init(&n->token_uses->by_name, TOKEN_ENTRIES_MAX, sys_random_u64(), sys_random_u64());
    return 0;
}

static void release_token_uses(struct node *n)
{
    map_release_with_values(&n->token_uses->by_name);
    n->token_uses = mem_free(n->token_uses);
}

const struct node_part node_tokens_part = { .start = start_token_uses,
                                            .release = release_token_uses };
