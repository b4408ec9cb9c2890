/*
 * Decides whether Docker Hub may be asked for a repository (registry.docker_hub).
 *
 * Two decisions have to outlast their causes, so they are TABLE_DECISION rows:
 *
 *   hub-off            A member did not use the Hub. Without this row, replacing a cluster's
 *                      machines with new installations would turn the Hub on.
 *   hub-pushed:NAME    A pushed tag of this repository was removed. Without this row, a job that
 *                      still names the tag would run the Hub's image.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"

#define KEY_OFF "hub-off"
#define KEY_PUSHED "hub-pushed:"

enum { CHECK_EVERY_MS = 1000, KEY_CAP = sizeof KEY_PUSHED + IMAGE_NAME_MAX };

static bool has_decision(const struct node *n, const char *key)
{
    struct table_row_view row;

    return table_get(table_core(n->table), TABLE_DECISION, STR(""), str_of(key), &row);
}

static void store_decision(struct node *n, const char *key)
{
    struct err e = { 0 };

    if (!has_decision(n, key) &&
        table_write(n->table, TABLE_DECISION, str_of(key), STR("{}"), NULL, NULL, &e) != 0 &&
        base_may_warn(n)) {
        log_warn("cannot store that Docker Hub must not be asked (%s): %s", key, err_text(&e));
    }
}

/* ---- repositories ---- */

static struct str drop_prefix(struct str s, const char *prefix)
{
    return str_starts(s, prefix) ? str_slice(s, strlen(prefix), s.n) : s;
}

/* The spellings of an official image's name count as one repository. */
static struct str shorten_name(struct str name)
{
    return drop_prefix(drop_prefix(name, "docker.io/"), "library/");
}

static void format_pushed_key(const char *repository, char key[KEY_CAP])
{
    (void)snprintf(key, KEY_CAP, KEY_PUSHED "%s", shorten_name(str_of(repository)).p);
}

static bool is_official_image(const struct node *n, const char *repository)
{
    return str_is_listed(shorten_name(str_of(repository)),
                         str_of(n->settings.registry.official_images), ',');
}

static bool is_pushed_tag(const struct table_row_view *row)
{
    struct tag_state s;

    return supply_tag_state_parse(row->value, &s) && s.digest.algo != DIGEST_NONE && !s.pulled;
}

static bool was_repository_pushed(const struct node *n, const char *repository)
{
    struct table_walk walk = { .type = TABLE_TAG };
    struct table_row_view row;
    char key[KEY_CAP];

    (void)snprintf(key, sizeof key, "%s:", shorten_name(str_of(repository)).p);
    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_starts(shorten_name(row.key), key) && is_pushed_tag(&row)) {
            return true;
        }
    }
    format_pushed_key(repository, key);
    return has_decision(n, key);
}

void supply_hub_note_removed_tag(struct node *n, const char *repository,
                                 const struct table_row_view *old)
{
    char key[KEY_CAP];

    if (n->settings.registry.docker_hub != SETTINGS_HUB_NO && is_pushed_tag(old) &&
        is_official_image(n, repository)) {
        format_pushed_key(repository, key);
        store_decision(n, key);
    }
}

/* ---- the cluster ---- */

enum members_setting { ALL_ALLOW_HUB, SOME_FORBID_HUB, NOT_KNOWN_YET };

static enum members_setting read_members_setting(const struct node *n)
{
    const struct table *table = table_core(n->table);
    struct roster_absent absent;
    struct table_sizes sizes;
    size_t pos = 0;
    bool knows_all = true;
    bool has_cluster_rows = n->settings.gossip.join[0] == '\0' ||
                            (fitness_is_active(n) && roster_next_absent_node(n, &pos, &absent));

    table_sizes(table, &sizes);
    LIST_EACH (at, member_list(n)) {
        const struct member *m = LIST_ITEM(at, struct member, link);
        struct table_row_view row;
        if (!member_is_alive(m)) {
            continue;
        }
        if (!table_get(table, TABLE_CAPABILITY, str_of(m->name), STR(""), &row)) {
            /* The member is starting. What it published before that decides nothing for good. */
            knows_all = knows_all && str_contains(roster_get_capabilities(n, m->name), FACT_HUB);
        } else if (!str_contains(row.value, FACT_HUB)) {
            return SOME_FORBID_HUB;
        }
        has_cluster_rows = has_cluster_rows || sizes.has_matched ||
                           table_read_comparison(table, str_of(m->name)).was_current;
    }
    return knows_all && has_cluster_rows ? ALL_ALLOW_HUB : NOT_KNOWN_YET;
}

void supply_hub_tick(struct node *n)
{
    const unsigned own = n->settings.registry.docker_hub;
    const uint64_t now_ms = loop_now_ms(n->loop);

    if (own == SETTINGS_HUB_NO || now_ms < n->supply->hub_check_ms) {
        return;
    }
    n->supply->hub_check_ms = now_ms + CHECK_EVERY_MS;
    const enum members_setting members = read_members_setting(n);
    const bool is_off = has_decision(n, KEY_OFF);
    if (own == SETTINGS_HUB_AUTO && members == SOME_FORBID_HUB && !is_off) {
        log_info("Docker Hub is not used, because a member of the cluster does not use it "
                 "(registry.docker_hub)");
        store_decision(n, KEY_OFF);
    } else if (own == SETTINGS_HUB_YES && members == ALL_ALLOW_HUB && is_off) {
        (void)table_remove(n->table, TABLE_DECISION, STR(KEY_OFF), NULL, NULL, NULL);
    }
}

/* ---- the answer ---- */

/* Returns why this node does not use the Hub, or NULL if it does. */
static const char *find_reason_against_hub(const struct node *n)
{
    const unsigned own = n->settings.registry.docker_hub;

    if (own != SETTINGS_HUB_AUTO) {
        return own == SETTINGS_HUB_YES ? NULL : "this node does not use Docker Hub";
    }
    const enum members_setting members = read_members_setting(n);
    if (members == SOME_FORBID_HUB || has_decision(n, KEY_OFF)) {
        return "this cluster does not use Docker Hub";
    }
    return members == ALL_ALLOW_HUB ? NULL
                                    : "it is not known yet whether the cluster uses Docker Hub";
}

bool supply_hub_allows_repository(void *node, const char *repository)
{
    return is_official_image(node, repository) && find_reason_against_hub(node) == NULL &&
           !was_repository_pushed(node, repository);
}

bool supply_hub_explain_missing_image(const struct node *n, const char *repository, struct err *e)
{
    if (!is_official_image(n, repository)) {
        return false;
    }
    const char *reason = find_reason_against_hub(n);
    if (was_repository_pushed(n, repository)) {
        (void)err_say(e, -ENOENT,
                      "it is not here: push it (agent push). Docker Hub is not asked, because "
                      "'%s' was pushed to this cluster; 'agent images' has the exact names",
                      repository);
        return true;
    }
    if (reason != NULL) {
        (void)err_say(e, -ENOENT,
                      "it is not here, and %s: push it (agent push), or put 'docker_hub = yes' "
                      "under [registry] in each node's agent.conf and reload",
                      reason);
    }
    return reason != NULL;
}
