/*
 * Tags that may have moved at their upstream registry.
 *
 *   ASKING for the tag's digest ─> PULLING that digest ─> CONFIRMING the moved tag with the members
 *      ^   │                          │
 *      │   v                          │
 *     PAUSED <────────────────────────┘ after a failure, for longer each time
 *
 * Runs use the earlier image until the pull has ended. A tag that was pushed here is never touched.
 *
 * A refresh that fails or takes long gets the TABLE_DECISION row "refresh:TAG". By that row its
 * node resumes it after a restart, and the other nodes do while that node is away.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/backoff.h"
#include "common/log.h"
#include "common/sys/sys.h"

#define ROW_PREFIX "refresh:"

enum {
    ANSWER_MS = 10 * 1000, /* clients wait so long for the digest; the request itself goes on */
    RECORD_AFTER_MS = 1000,
    PAUSE_FIRST_MS = 2000,
    PAUSE_MAX_MS = 15 * 60 * 1000,
    UNNAMED_MS = 60 * 60 * 1000, /* a tag that no job names, such as a base, is tried so long */
};

enum step { ASKING, PULLING, CONFIRMING, PAUSED };

struct refresh {
    struct list link; /* in supply.refreshes */
    struct node *node;
    struct image_ref ref;
    char key[TABLE_KEY_MAX + 1];
    enum step step;
    struct image_pull *pull; /* while ASKING and PULLING */
    /* the tag's image before and after; new is DIGEST_NONE until the upstream names another */
    struct digest old, new;
    uint64_t wanted_ms, asked_ms;
    bool is_wanted_again; /* since asked_ms, so the upstream's answer may be too old */
    bool is_recorded;
    struct err failure; /* the latest; it stays during the next try */
    int64_t since_us;
    uint64_t failures; /* since the tag was last wanted */
    struct scope_timer pause;
};

static struct refresh *find_refresh(const struct node *n, const char *key)
{
    return map_get(&n->supply->refreshes_by_key, str_of(key));
}

/* Does the tag follow an upstream? If so, *ret is the image that it names in the cluster. */
static bool find_pulled_tag(const struct node *n, const struct image_ref *ref,
                            char key[TABLE_KEY_MAX + 1], struct digest *ret)
{
    struct tag_state now;

    if (ref->digest.algo != DIGEST_NONE || !supply_tag_key(ref, key) ||
        !supply_tag_latest(n, str_of(key), &now) || !now.pulled ||
        !supply_has_upstream(n, ref->repository)) {
        return false;
    }
    *ret = now.digest;
    return true;
}

/* Has the tag been pushed, removed or moved by another node since the upstream was asked? */
static bool is_overtaken(const struct refresh *r)
{
    char key[TABLE_KEY_MAX + 1];
    struct digest now;

    return !find_pulled_tag(r->node, &r->ref, key, &now) || !digest_eq(&now, &r->old);
}

static bool is_answer_late(const struct refresh *r)
{
    return r->step == ASKING && loop_now_ms(r->node->loop) - r->asked_ms >= ANSWER_MS;
}

/* ---- the row ---- */

/* Refreshes take at most half of the space of decisions, which others need more. */
static void record_refresh(struct refresh *r)
{
    struct table_shell *table = r->node->table;
    char key[sizeof ROW_PREFIX + TABLE_KEY_MAX];
    struct err e = { .code = 0 };

    if (r->is_recorded || r->node->closing) {
        return;
    }
    r->is_recorded = true;
    (void)snprintf(key, sizeof key, ROW_PREFIX "%s", r->key);
    const int rc = table_bytes(table_core(table), TABLE_DECISION) <
                           table_type_info(TABLE_DECISION)->rows_bytes / 2
                       ? table_write(table, TABLE_DECISION, str_of(key), STR("{}"), NULL, NULL, &e)
                       : err_say(&e, -EDQUOT, "too many tags are on record");
    if (rc != 0) {
        log_warn("a restart of this node would end its tries to pull %s: %s", r->key, err_text(&e));
    }
}

static void remove_record(struct node *n, const char *tag_key)
{
    char key[sizeof ROW_PREFIX + TABLE_KEY_MAX];

    (void)snprintf(key, sizeof key, ROW_PREFIX "%s", tag_key);
    if (!n->closing &&
        table_get(table_core(n->table), TABLE_DECISION, STR(""), str_of(key), NULL)) {
        (void)table_remove(n->table, TABLE_DECISION, str_of(key), NULL, NULL, NULL);
    }
}

/* ---- the steps ---- */

static void ask_upstream(struct refresh *r);

static void end_refresh(struct refresh *r)
{
    remove_record(r->node, r->key);
    list_remove(&r->link);
    (void)map_remove(&r->node->supply->refreshes_by_key, str_of(r->key));
    (void)scope_end(scope_of(r));
}

static void finish_try(struct refresh *r)
{
    r->failure.code = 0;
    if (r->is_wanted_again) {
        ask_upstream(r);
    } else {
        end_refresh(r);
    }
}

static void on_pause_over(void *arg)
{
    struct refresh *r = arg;

    if (loop_now_ms(r->node->loop) - r->wanted_ms < UNNAMED_MS ||
        supply_kept_names_tag(r->node, r->key)) {
        ask_upstream(r);
    } else {
        end_refresh(r);
    }
}

static void fail_try(struct refresh *r, int rc, const char *why)
{
    log_warn("the upstream's current image for %s could not be pulled: %s", r->key, why);
    (void)err_say(&r->failure, rc, "%s", why);
    record_refresh(r);
    r->step = PAUSED;
    scope_timer_start(scope_of(r), &r->pause,
                      backoff_get_pause_ms(++r->failures, PAUSE_FIRST_MS, PAUSE_MAX_MS), 0,
                      on_pause_over, r);
}

static void on_confirmed(void *arg, const char *missing)
{
    finish_try(arg);
}

static void on_pulled(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct refresh *r = arg;

    r->pull = NULL;
    if (is_overtaken(r) || (rc != 0 && r->is_wanted_again)) {
        ask_upstream(r);
    } else if (rc != 0) {
        fail_try(r, rc, why);
    } else {
        log_info("the tag %s has changed in its upstream registry, and names %s now", r->key,
                 DIGEST_TEXT(&r->new));
        r->step = CONFIRMING;
        supply_tag_pulled(r->node, &r->ref, &r->new);
        if (!is_overtaken(r)) {
            fail_try(r, -EIO, "this node cannot publish the moved tag: see its log");
            return;
        }
        supply_retag(r->node, str_of(r->key));
        supply_retags_tick(r->node);
        supply_tag_hooks.confirm(r->node, scope_of(r), on_confirmed, r);
    }
}

static void on_digest(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct refresh *r = arg;
    const struct image_layer_hook on_layer = { supply_unpack_early, r->node };
    struct image_ref by_digest = r->ref;
    struct err e = { .code = 0 };

    r->pull = NULL;
    if (rc != 0) {
        fail_try(r, rc, why);
        return;
    }
    if (digest_eq(&got->digest, &r->old)) {
        finish_try(r);
        return;
    }
    r->step = PULLING;
    r->new = by_digest.digest = got->digest;
    by_digest.tag[0] = '\0';
    rc = image_pull_start(r->node->supply->puller, &by_digest, &on_layer, on_pulled, r, &r->pull,
                          &e);
    if (rc != 0) {
        fail_try(r, rc, err_text(&e));
    }
}

static void ask_upstream(struct refresh *r)
{
    struct err e = { .code = 0 };

    scope_timer_stop(&r->pause);
    image_pull_cancel(r->pull);
    r->pull = NULL;
    if (!find_pulled_tag(r->node, &r->ref, r->key, &r->old)) {
        end_refresh(r);
        return;
    }
    r->step = ASKING;
    r->new = (struct digest){ .algo = DIGEST_NONE };
    r->asked_ms = loop_now_ms(r->node->loop);
    r->is_wanted_again = false;
    const int rc =
        image_pull_digest_of(r->node->supply->puller, &r->ref, on_digest, r, &r->pull, &e);
    if (rc != 0) {
        fail_try(r, rc, err_text(&e));
    }
}

int supply_refresh_start(struct node *n, const struct image_ref *ref, struct err *e)
{
    char key[TABLE_KEY_MAX + 1];
    struct digest now;

    if (!find_pulled_tag(n, ref, key, &now)) {
        return 0;
    }
    struct refresh *r = find_refresh(n, key);
    if (r == NULL && n->supply->refreshes_by_key.len == SUPPLY_REFRESHES_MAX) {
        return err_say(e, -ENOBUFS,
                       "this node already waits for upstream registries for %d tags, which is the "
                       "limit: see 'agent status'",
                       SUPPLY_REFRESHES_MAX);
    }
    if (r == NULL) {
        r = scope_open(&n->scope, sizeof *r, NULL);
        *r = (struct refresh){ .node = n, .ref = *ref, .step = PAUSED, .since_us = sys_wall_us() };
        memcpy(r->key, key, sizeof r->key);
        list_push_back(&n->supply->refreshes, &r->link);
        INSIST(map_add(&n->supply->refreshes_by_key, str_of(r->key), r) == 0);
    }
    r->wanted_ms = loop_now_ms(n->loop);
    r->failures = 0;
    r->is_wanted_again = true;
    if (r->step == PAUSED || is_answer_late(r)) {
        ask_upstream(r);
    }
    return 0;
}

/* Finds a recorded refresh that no live node works on, unless its tag has no upstream here. */
static bool find_abandoned(const struct node *n, char key[TABLE_KEY_MAX + 1], bool *ret_is_pulled)
{
    struct table_walk walk = { .type = TABLE_DECISION };
    struct table_row_view row;
    struct image_ref ref;
    struct tag_state now;

    while (table_next(table_core(n->table), &walk, &row)) {
        const struct member *writer = member_find(n, row.writer);
        const struct str tag = str_slice(row.key, strlen(ROW_PREFIX), SIZE_MAX);
        if (!str_starts(row.key, ROW_PREFIX) || (writer != NULL && writer->alive) ||
            !supply_tag_ref(tag, &ref) || !supply_tag_key(&ref, key) ||
            find_refresh(n, key) != NULL) {
            continue;
        }
        *ret_is_pulled = supply_tag_latest(n, tag, &now) && now.pulled;
        if (!*ret_is_pulled || supply_has_upstream(n, ref.repository)) {
            return true;
        }
    }
    return false;
}

void supply_refresh_tick(struct node *n)
{
    const uint64_t now_ms = loop_now_ms(n->loop);
    char key[TABLE_KEY_MAX + 1];
    bool is_pulled = false;
    struct image_ref ref;

    LIST_EACH (pos, &n->supply->refreshes) {
        struct refresh *r = LIST_ITEM(pos, struct refresh, link);
        if (now_ms - r->asked_ms >= RECORD_AFTER_MS) {
            record_refresh(r);
        }
    }
    if (!fitness_is_active(n) || !find_abandoned(n, key, &is_pulled)) {
        return;
    }
    if (is_pulled && supply_tag_ref(str_of(key), &ref)) {
        (void)supply_refresh_start(n, &ref, NULL); /* at the limit, a later tick tries again */
    } else {
        remove_record(n, key);
    }
}

/* ---- what clients see ---- */

static enum supply_refresh_state get_state(const struct refresh *r)
{
    if (r->step == PAUSED) {
        return r->new.algo != DIGEST_NONE ? SUPPLY_REFRESH_FAILED : SUPPLY_REFRESH_UNANSWERED;
    }
    if (r->step == ASKING) {
        return is_answer_late(r) ? SUPPLY_REFRESH_UNANSWERED : SUPPLY_REFRESH_ASKING;
    }
    return SUPPLY_REFRESH_PULLING;
}

static void explain_state(const struct refresh *r, char dst[ERR_TEXT_MAX])
{
    static const char kept[] = "runs use the copy that was pulled earlier";
    const bool has_moved = r->new.algo != DIGEST_NONE;

    if (r->failure.code != 0) {
        (void)snprintf(dst, ERR_TEXT_MAX, "%s, since %s: %.400s", kept,
                       has_moved ? "the newer one could not be pulled" : "its upstream failed",
                       err_text(&r->failure));
    } else {
        (void)snprintf(dst, ERR_TEXT_MAX, "%s until %s", kept,
                       has_moved ? "its upstream's newer image has come" : "its upstream answers");
    }
}

void supply_refresh_get_status(const struct node *n, const struct image_ref *ref,
                               struct supply_refresh_status *ret)
{
    char key[TABLE_KEY_MAX + 1];
    struct digest now;
    const struct refresh *r = find_pulled_tag(n, ref, key, &now) ? find_refresh(n, key) : NULL;

    *ret = (struct supply_refresh_status){ .state = SUPPLY_REFRESH_CURRENT };
    if (r == NULL || (r->step == PAUSED && is_overtaken(r))) {
        return;
    }
    ret->state = get_state(r);
    ret->age_ms = loop_now_ms(n->loop) - r->wanted_ms;
    if (r->pull != NULL) {
        ret->progress = image_pull_get_progress(r->pull);
    }
    explain_state(r, ret->why);
}

void supply_refresh_report_problems(struct node *n, const struct problem_sink *sink)
{
    char why[ERR_TEXT_MAX];

    LIST_EACH (pos, &n->supply->refreshes) {
        const struct refresh *r = LIST_ITEM(pos, struct refresh, link);
        if ((r->failure.code != 0 || is_answer_late(r)) && !is_overtaken(r)) {
            const struct problem p = { PROBLEM_IMAGE_OUTDATED, .part = str_of(r->key),
                                       .at_us = r->since_us };
            explain_state(r, why);
            problem_report(sink, p, "image %s: %s", r->key, why);
        }
    }
}
