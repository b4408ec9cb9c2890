/*
 * The cluster's tags: one TABLE_TAG row for each, with a digest or a deletion (tag_state.h).
 *
 * A push or a deletion writes the row. So does a node whose store has a later tag than the row:
 * a tag that was pulled from an upstream, stored by release 0.3.0, or pushed just before a crash.
 * Such a write can replace a later row that its node had not received yet, so the table keeps the
 * later of the two (table_keep_joined()).
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/sys/sys.h"

/* Initializes a buffer for NUL-terminated row keys. Keys are collected first and their rows changed
 * later, because the table must not be written while it is iterated. */
#define KEYS_INIT BUF_INIT(256 * 1024 * 1024)

static void keys_add(struct buf *keys, struct str key)
{
    INSIST(buf_addstr(keys, key) == 0);
    INSIST(buf_addc(keys, '\0') == 0);
}

bool supply_tag_key(const struct image_ref *ref, char dst[TABLE_KEY_MAX + 1])
{
    return snprintf(dst, TABLE_KEY_MAX + 1, "%s:%s", ref->repository, ref->tag) <= TABLE_KEY_MAX;
}

bool supply_tag_ref(struct str key, struct image_ref *ret)
{
    const ptrdiff_t colon = str_rfind(key, ':');

    *ret = (struct image_ref){ .tag = "" };
    return colon > 0 &&
           str_copy(ret->repository, sizeof ret->repository, str_slice(key, 0, (size_t)colon)) ==
               0 &&
           str_copy(ret->tag, sizeof ret->tag, str_slice(key, (size_t)colon + 1, key.n)) == 0;
}

/* ---- reading ---- */

bool supply_tag_latest(const struct node *n, struct str key, struct tag_state *ret)
{
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_TAG, STR(""), key, &row) &&
           supply_tag_state_parse(row.value, ret);
}

static bool held_parse(struct str value, struct tag_state *ret)
{
    struct row_tag t;

    if (row_parse_image_tag(value, &t, NULL) != 0 || t.pushed_us < 0 ||
        t.pushed_us > INT64_MAX / 2) {
        return false;
    }
    *ret = (struct tag_state){ .digest = t.digest, .since_us = t.pushed_us };
    return true;
}

static bool held_read(const struct node *n, const char *member, struct str key,
                      struct tag_state *ret)
{
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_IMAGE, str_of(member), key, &row) &&
           held_parse(row.value, ret);
}

bool supply_tag_held(const struct node *n, const char *member, struct str key,
                     const struct digest *d)
{
    struct tag_state held;

    return held_read(n, member, key, &held) && digest_eq(&held.digest, d);
}

bool supply_may_hear_of_holder(struct node *n, const struct image_ref *ref)
{
    char key[TABLE_KEY_MAX + 1];
    struct table_row_view row;
    struct tag_state latest;

    if (ref->digest.algo != DIGEST_NONE || !supply_tag_key(ref, key) ||
        !table_get(table_core(n->table), TABLE_TAG, STR(""), str_of(key), &row) ||
        !supply_tag_state_parse(row.value, &latest) || latest.digest.algo == DIGEST_NONE) {
        return false;
    }
    const struct member *writer = member_find(n, row.writer);
    return writer != NULL && writer->alive && !supply_has(n, &latest.digest);
}

bool supply_tag(const struct node *n, const char *repository, const char *tag, struct digest *ret)
{
    char key[2 * (TABLE_KEY_MAX + 1)];
    struct tag_state latest;

    (void)snprintf(key, sizeof key, "%s:%s", repository, tag);
    if (!supply_tag_latest(n, str_of(key), &latest) || latest.digest.algo == DIGEST_NONE) {
        return false;
    }
    *ret = latest.digest;
    return true;
}

bool supply_is_tag_outdated(const struct node *n, const char *repository, const char *tag,
                            struct str digest)
{
    char key[2 * (TABLE_KEY_MAX + 1)];
    struct tag_state latest;

    (void)snprintf(key, sizeof key, "%s:%s", repository, tag);
    return supply_tag_latest(n, str_of(key), &latest) &&
           (latest.digest.algo == DIGEST_NONE || !str_eqs(digest, DIGEST_TEXT(&latest.digest)));
}

bool supply_find_movable_tag(const struct node *n, struct str image, struct image_ref *ret_ref,
                             struct digest *ret_now)
{
    char hex[DIGEST_TEXT_CAP];

    *ret_now = (struct digest){ .algo = DIGEST_NONE };
    if (image_ref_parse(image, ret_ref, NULL) != 0 || ret_ref->digest.algo != DIGEST_NONE) {
        return false;
    }
    if (!supply_tag(n, ret_ref->repository, ret_ref->tag, ret_now)) {
        return true;
    }
    digest_hex(ret_now, hex)[IMAGE_CODE_TAG_DIGITS] = '\0';
    return !str_ends(str_of(ret_ref->tag), hex);
}

struct supply_tag_times supply_get_tag_times(const struct node *n, const struct image_ref *ref)
{
    char key[TABLE_KEY_MAX + 1];
    struct tag_state s;

    if (!supply_tag_key(ref, key) || !supply_tag_latest(n, str_of(key), &s) ||
        s.digest.algo == DIGEST_NONE) {
        return (struct supply_tag_times){ .moved_us = 0 };
    }
    return (struct supply_tag_times){ s.moved_us, s.pulled ? s.moved_us : s.since_us };
}

uint64_t supply_tag_count(const struct node *n)
{
    struct table_walk walk = { .type = TABLE_TAG };
    struct table_row_view row;
    uint64_t count = 0;

    while (table_next(table_core(n->table), &walk, &row)) {
        /* Count the rows that have a digest; the others are deletions. Parsing each row instead
         * would make every status request slow. */
        count += memmem(row.value.p, row.value.n, "\"digest\"", 8) != NULL ? 1 : 0;
    }
    return count;
}

/* ---- writing ---- */

/* Writes a tag's state to its TABLE_TAG row. Returns true if the row was written; only then is done
 * called. */
static bool row_write(struct node *n, struct str key, const struct tag_state *s,
                      table_done_fn *done, void *arg)
{
    AUTO_BUF struct buf value = BUF_INIT(SUPPLY_TAG_STATE_MAX);
    struct tag_state now = *s;
    struct tag_state known;
    struct err e = { 0 };

    if (s->digest.algo != DIGEST_NONE && supply_tag_latest(n, key, &known)) {
        now.moved_us = digest_eq(&known.digest, &s->digest) ? known.moved_us : s->since_us;
    }
    supply_tag_state_write(&value, &now);
    INSIST(buf_error(&value) == 0);
    int rc = table_write(n->table, TABLE_TAG, key, buf_str(&value), done, arg, &e);
    if (rc != 0 && base_may_warn(n)) {
        log_warn("cannot publish a tag to the cluster: %s", err_text(&e));
    }
    return rc == 0;
}

/* Returns the timestamp for a change made now. It is later than the tag's known state, even if
 * clocks disagree. */
static int64_t next_us(const struct node *n, struct str key)
{
    const int64_t now_us = sys_wall_us();
    struct tag_state latest;

    return supply_tag_latest(n, key, &latest) && latest.since_us >= now_us ? latest.since_us + 1
                                                                           : now_us;
}

static int push_check(void *arg, const struct image_ref *ref, size_t count, struct err *e)
{
    const struct node *n = arg;
    const uint32_t most = table_type_info(TABLE_TAG)->rows_bytes;
    char key[TABLE_KEY_MAX + 1];
    struct tag_state row;

    if (!supply_tag_key(ref, key) ||
        (supply_tag_latest(n, str_of(key), &row) && row.digest.algo != DIGEST_NONE) ||
        table_bytes(table_core(n->table), TABLE_TAG) +
                count * (strlen(key) + SUPPLY_TAG_STATE_MAX) <=
            most) {
        return 0;
    }
    return err_say(e, -EDQUOT,
                   "the cluster's list of image tags has reached its limit of %u MiB: "
                   "remove some first (agent images rm)",
                   most >> 20);
}

static void pushed(void *arg, const struct image_ref *ref, uint64_t bytes)
{
    struct node *n = arg;
    char key[TABLE_KEY_MAX + 1];

    if (supply_tag_key(ref, key)) {
        const struct tag_state now = { .digest = ref->digest,
                                       .since_us = next_us(n, str_of(key)),
                                       .pushed = supply_has_upstream(n, ref->repository) };
        /* A member that knows the tag cannot use it until it knows a holder too. */
        supply_publish_pushed_tag(n, str_of(key), &now, bytes);
        (void)row_write(n, str_of(key), &now, NULL, NULL);
    }
}

void supply_tag_pulled(struct node *n, const struct image_ref *ref, const struct digest *d)
{
    char key[TABLE_KEY_MAX + 1];
    struct tag_state known;

    if (supply_tag_key(ref, key) && !(supply_tag_latest(n, str_of(key), &known) && known.pushed)) {
        const struct tag_state now = { .digest = *d,
                                       .since_us = next_us(n, str_of(key)),
                                       .pulled = true };
        (void)row_write(n, str_of(key), &now, NULL, NULL);
    }
}

/* Collects the repository's tag keys. */
static void repository_keys(const struct node *n, const char *repository, struct buf *keys)
{
    struct table_walk walk = { .type = TABLE_TAG };
    char prefix[IMAGE_NAME_MAX + 2];
    struct table_row_view row;

    (void)snprintf(prefix, sizeof prefix, "%s:", repository);
    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_starts(row.key, prefix)) {
            keys_add(keys, row.key);
        }
    }
}

size_t supply_tags_delete(struct node *n, const struct image_ref *ref, table_done_fn *done,
                          void *arg, bool *ret_waits)
{
    const bool by_digest = ref->digest.algo != DIGEST_NONE;
    AUTO_BUF struct buf keys = KEYS_INIT;
    char one[TABLE_KEY_MAX + 1];
    struct str last = { NULL, 0 };
    struct tag_state gone = { .since_us = 0 };
    size_t count = 0;

    if (by_digest || ref->tag[0] == '\0') {
        repository_keys(n, ref->repository, &keys);
    } else if (supply_tag_key(ref, one)) {
        keys_add(&keys, str_of(one));
    }
    for (size_t at = 0; at < keys.len;) {
        const struct str key = str_of(buf_str(&keys).p + at);
        struct tag_state latest;
        at += key.n + 1;
        if (!supply_tag_latest(n, key, &latest) || latest.digest.algo == DIGEST_NONE ||
            (by_digest && !digest_eq(&latest.digest, &ref->digest))) {
            continue;
        }
        /* Write the previous tag's deletion now. Rows become durable in order, so only the last
         * write, after the loop, needs the callback. */
        if (count++ != 0) {
            (void)row_write(n, last, &gone, NULL, NULL);
        }
        last = key;
        gone.since_us = next_us(n, key);
    }
    const bool waits = count != 0 && row_write(n, last, &gone, done, arg);
    if (ret_waits != NULL) {
        *ret_waits = waits;
    }
    return count;
}

static size_t deleted(void *arg, const struct image_ref *ref)
{
    return supply_tags_delete(arg, ref, NULL, NULL, NULL);
}

struct confirming {
    struct node *node;
    struct scope_hook forget;
    struct scope_defer failed;
    image_tags_confirmed_fn *done;
    void *arg;
};

static void confirming_forget(void *arg)
{
    const struct confirming *x = arg;

    if (x->node->table != NULL) {
        table_forget(x->node->table, x);
    }
}

/* Tells the registry that its tag change is confirmed, and which nodes have not confirmed it.
 * status is ignored: even if the disk is full, the change is in effect and the table retries the
 * write. */
static void on_confirmed(void *arg, int status)
{
    const struct confirming *x = arg;
    char missing[ROSTER_UNCONFIRMED_CAP];

    x->done(x->arg, roster_list_unconfirmed_nodes(x->node, missing));
}

static void on_not_confirmed(void *arg)
{
    const struct confirming *x = arg;

    x->done(x->arg, "");
}

static void confirm(void *arg, struct scope *scope, image_tags_confirmed_fn *done, void *done_arg)
{
    struct confirming *x = scope_alloc(scope, sizeof *x, NULL);

    *x = (struct confirming){ .node = arg, .done = done, .arg = done_arg };
    scope_hook_add(scope, &x->forget, confirming_forget, x);
    if (table_confirm(x->node->table, on_confirmed, x) != 0) {
        scope_defer_post(scope, &x->failed, on_not_confirmed, x);
    }
}

const struct image_tag_hooks supply_tag_hooks = { push_check, pushed, deleted, confirm };

/* ---- the store and the table ---- */

void supply_tag_stored(struct node *n, const struct supply_tag *tag, int64_t pushed_us)
{
    const struct tag_state here = { .digest = tag->digest, .since_us = pushed_us };
    const struct str key = str_of(tag->key);
    struct tag_state known;
    const bool has_row = supply_tag_latest(n, key, &known);

    if (has_row && !digest_eq(&known.digest, &here.digest) &&
        supply_tag_state_later(&known, &here)) {
        supply_retag(n, key);
    } else if (!has_row || supply_tag_state_later(&here, &known)) {
        (void)row_write(n, key, &here, NULL, NULL);
    }
}

/* Should the row be removed? A deletion expires after table.tombstone, and so does a tag whose
 * image no node has any more. The row's writer removes it, or any node once the writer is gone. A
 * node that still has such a tag writes the row anew. */
static bool has_expired(const struct node *n, const struct table_row_view *row,
                        const struct tag_state *s)
{
    if (sys_wall_us() / 1000 - row->written_ms < (int64_t)n->settings.table.tombstone_ms ||
        (!base_is_self(n, row->writer) && member_find(n, row->writer) != NULL)) {
        return false;
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        struct tag_state held;
        /* Keep the row while a member holds its image, or while it is a deletion that overrules a
         * member's tag. */
        if (held_read(n, m->name, row->key, &held) &&
            (s->digest.algo == DIGEST_NONE || digest_eq(&held.digest, &s->digest))) {
            return false;
        }
    }
    return true;
}

void supply_tags_tick(struct node *n, const struct map *here)
{
    struct table_walk walk = { .type = TABLE_TAG };
    AUTO_BUF struct buf expired = KEYS_INIT;
    struct table_row_view row;
    struct tag_state s;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (map_get(here, row.key) != NULL || !supply_tag_state_parse(row.value, &s)) {
            continue;
        }
        if (s.digest.algo != DIGEST_NONE && supply_has(n, &s.digest)) {
            supply_retag(n, row.key); /* the store has the image, but not yet its tag */
        } else if (has_expired(n, &row, &s)) {
            keys_add(&expired, row.key);
        }
    }
    for (size_t at = 0; at < expired.len;) {
        const struct str key = str_of(buf_str(&expired).p + at);
        (void)table_remove(n->table, TABLE_TAG, key, NULL, NULL, NULL);
        at += key.n + 1;
    }
}

/* ---- watching rows ---- */

/* Does the row only add a tag to an image whose replicas are already maintained? Then the replicas
 * need not be checked again. */
static bool is_alias(const struct node *n, const struct table_row_view *row,
                     const struct table_row_view *old)
{
    struct tag_state now;
    struct tag_state before;
    struct image_ref ref;

    if (row == NULL || !supply_tag_state_parse(row->value, &now) ||
        now.digest.algo == DIGEST_NONE || !supply_tag_ref(row->key, &ref)) {
        return false;
    }
    if (old != NULL &&
        !(supply_tag_state_parse(old->value, &before) && digest_eq(&before.digest, &now.digest))) {
        return false;
    }
    return (now.pushed || !supply_has_upstream(n, ref.repository)) &&
           supply_replicas_has_tagged(n, supply_held_hash(ref.repository, &now.digest));
}

static void row_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct node *n = arg;
    struct tag_state now;
    struct image_ref ref;

    n->supply->replicas_due = n->supply->replicas_due || !is_alias(n, row, old);
    const bool has_state = row != NULL && supply_tag_state_parse(row->value, &now);
    if (old != NULL && (!has_state || now.digest.algo == DIGEST_NONE) &&
        supply_tag_ref(old->key, &ref)) {
        supply_hub_note_removed_tag(n, ref.repository, old);
    }
    if (has_state) {
        supply_retag(n, row->key);
    }
}

static bool keep_later_state(const struct table_row_view *row, const struct table_row_view *old,
                             struct buf *out)
{
    struct tag_state now;
    struct tag_state before;

    if (!supply_tag_state_parse(row->value, &now) || !supply_tag_state_parse(old->value, &before) ||
        !supply_tag_state_later(&before, &now)) {
        return false;
    }
    (void)buf_addstr(out, old->value);
    return true;
}

int supply_tags_start(struct node *n)
{
    table_keep_joined(n->table, TABLE_TAG, keep_later_state);
    return table_watch(n->table, &n->scope, TABLE_TAG, row_came, n);
}
