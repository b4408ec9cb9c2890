/* Finds settings that make this node and other nodes refuse each other, for the warnings in GET
 * /v1/status. Problems that show in one node's settings alone are detected in common/settings.c. */
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_cluster_internal.h"

enum {
    REFUSALS_MIN = 3, /* refusals before a warning is shown: one stray packet is no reason for it */
    /* a refusal is remembered this long: twice the longest time between a node's tries to join */
    REFUSALS_MS = 60 * 1000,
    MEMBERS_NAMED = 8,
};

/* ---- gossip ---- */

static bool is_mismatch_recent(const struct node *n, const struct cluster_refusals *r)
{
    return loop_now_ms(n->loop) - r->last_ms < REFUSALS_MS;
}

void cluster_on_mismatch(struct node *n, enum gossip_mismatch why)
{
    if (n->closing) {
        return;
    }
    struct cluster_refusals *r = &n->cluster->refusals[why];
    r->count = is_mismatch_recent(n, r) ? r->count + 1 : 1;
    r->last_ms = loop_now_ms(n->loop);
}

/* ---- secrets ---- */

static void on_secret_row_changed(void *arg, const struct table_row_view *row,
                                  const struct table_row_view *old)
{
    struct node *n = arg;

    n->cluster->secrets_checked = false;
}

int cluster_start_mismatch_checks(struct node *n)
{
    return table_watch(n->table, &n->scope, TABLE_SECRET, on_secret_row_changed, n);
}

void cluster_check_secrets_decryptable(struct node *n)
{
    struct cluster *c = n->cluster;
    struct table_walk walk = { .type = TABLE_SECRET };
    struct table_row_view row;

    if (c->secrets_checked) {
        return;
    }
    c->secrets_checked = true;
    c->has_foreign_secret = c->has_old_secret = false;
    while (table_next(table_core(n->table), &walk, &row)) {
        const int key = cluster_find_secret_key(n, row.key, row.value);
        c->has_foreign_secret = c->has_foreign_secret || key < 0;
        c->has_old_secret = c->has_old_secret || key > 0;
    }
}

/* ---- the warnings ---- */

unsigned cluster_get_mismatch_warnings(const struct node *n)
{
    static const unsigned gossip_bits[GOSSIP_MISMATCHES] = {
        [GOSSIP_MISMATCH_KEY] = ROW_WARN_GOSSIP_KEY,
        [GOSSIP_MISMATCH_LABEL] = ROW_WARN_GOSSIP_LABEL,
        [GOSSIP_MISMATCH_VSN] = ROW_WARN_GOSSIP_VSN,
    };
    unsigned bits = row_find_settings_warnings(&n->settings, member_count(n) != 0);

    for (size_t i = 0; i < GOSSIP_MISMATCHES; i++) {
        const struct cluster_refusals *r = &n->cluster->refusals[i];
        /* One version mismatch is enough: only a real member gets as far as the version check, and
         * the gossip core reports that rarely. */
        const uint64_t least = i == GOSSIP_MISMATCH_VSN ? 1 : REFUSALS_MIN;
        bits |= r->count >= least && is_mismatch_recent(n, r) ? gossip_bits[i] : 0;
    }
    return bits | (n->cluster->has_foreign_secret ? ROW_WARN_SECRETS_KEY : 0);
}

const char *member_explain_foreign(const struct member *m)
{
    if (!m->has_other_origin) {
        return "its cluster.id differs from this node's";
    }
    return m->level < PROTOCOL_0_7
               ? "its release cannot show that its data and this node's are one cluster's; "
                 "upgrade it"
               : "both sides have data, and were never one cluster; on the new or reinstalled one, use "
                 "'agent join --fresh', or stop it and move its node.data_dir aside";
}

/* Returns why this node cannot work with the member, or NULL if no setting prevents it. */
static const char *explain_mismatch(const struct node *n, const struct member *m)
{
    if (!m->alive || m->port == 0 || m->outdated) {
        return NULL;
    }
    if (m->foreign) {
        return member_explain_foreign(m);
    }
    if (m->tls != (n->tls != NULL)) {
        return m->tls ? "it has http.tls_cert, and this node has not"
                      : "this node has http.tls_cert, and it has not";
    }
    return m->refused_ms != 0 ? "a certificate was refused; check http.tls_cert, "
                                "http.tls_client_ca and http.tls_crl on both nodes"
                              : NULL;
}

void cluster_write_member_mismatches(const struct node *n, struct json_w *w)
{
    char text[RUN_NODE_CAP + 256];
    size_t found = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        const char *why = explain_mismatch(n, m);
        if (why != NULL && ++found <= MEMBERS_NAMED) {
            (void)snprintf(text, sizeof text, "node '%s' gets no runs or replicas: %s", m->name,
                           why);
            json_w_cstr(w, text);
        }
    }
    if (found > MEMBERS_NAMED) {
        (void)snprintf(text, sizeof text, "more nodes get no runs or replicas, %zu in all", found);
        json_w_cstr(w, text);
    }
}
