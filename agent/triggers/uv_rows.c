#include "agent/triggers/uv_rows.h"

#include <errno.h>

#include "agent/base/uv_tenants.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/share.h"

enum { RECOUNT_MS = 1000, REPORT_MS = 3600 * 1000 };

/* Returns the tenant's cache entry. A new one replaces the entry with the oldest count. */
static struct triggers_row_usage *find_tenant_usage(struct node *n, const char *tenant,
                                                    unsigned type)
{
    struct triggers_row_usage *all = n->triggers->row_usages;
    struct triggers_row_usage *oldest = all;

    for (struct triggers_row_usage *u = all; u < all + TRIGGERS_ROW_USAGES; u++) {
        if (u->type == type && strcmp(u->tenant, tenant) == 0) {
            return u;
        }
        oldest = u->valid_until_ms < oldest->valid_until_ms ? u : oldest;
    }
    *oldest = (struct triggers_row_usage){ .type = type };
    (void)str_copy(oldest->tenant, sizeof oldest->tenant, str_of(tenant));
    return oldest;
}

static bool row_fits_tenant_quota(struct node *n, unsigned type, struct str key, size_t bytes)
{
    const struct table *t = table_core(n->table);
    const uint64_t capacity = table_type_info(type)->rows_bytes;
    const uint64_t used = table_bytes(t, type);
    const uint64_t now_ms = loop_now_ms(n->loop);
    struct table_row_view row;
    struct str job;

    if (share_admits(capacity, used, used, key.n + bytes)) {
        return true;
    }
    const char *tenant = base_tenant_of(n, key);
    const bool exists = table_get(t, type, STR(""), key, &row);
    /* The + 1 lets a counter get another digit. */
    if (tenant[0] == '\0' || (exists && bytes <= row.value.n + 1)) {
        return true;
    }
    const uint64_t more = exists ? bytes - row.value.n : key.n + bytes;
    struct triggers_row_usage *u = find_tenant_usage(n, tenant, type);
    if (now_ms >= u->valid_until_ms) {
        u->bytes = base_rows_count_bytes(n, tenant, type);
        u->valid_until_ms = now_ms + RECOUNT_MS;
    }
    if (share_admits(capacity, used, u->bytes, more)) {
        u->bytes += more;
        return true;
    }
    (void)str_split(&key, '/', &job);
    (void)str_copy(u->refused_job, sizeof u->refused_job, job);
    u->report_until_ms = now_ms + REPORT_MS;
    return false;
}

int triggers_write_row(struct node *n, unsigned type, struct str key, struct str value,
                       table_done_fn *done, void *arg, struct err *e)
{
    if (!row_fits_tenant_quota(n, type, key, value.n)) {
        return err_say(
            e, -EDQUOT,
            "the job's tenant has used up its share of the cluster's storage for the state of triggers (%s)",
            table_type_info(type)->name);
    }
    return table_write(n->table, type, key, value, done, arg, e);
}

void triggers_remove_rows(struct node *n, unsigned type, const char *prefix, int64_t before_ms)
{
    AUTO_BUF struct buf keys = BUF_INIT(SIZE_MAX / 2);
    struct table_walk walk = { .type = type };
    struct table_row_view row;
    struct str key;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_starts(row.key, prefix) && row.written_ms < before_ms) {
            (void)buf_addf(&keys, "%.*s\n", STR_ARG(row.key));
        }
    }
    for (struct str rest = buf_str(&keys); str_split(&rest, '\n', &key);) {
        (void)table_remove(n->table, type, key, NULL, NULL, NULL);
    }
}

void triggers_report_refused_rows(struct node *n, const struct problem_sink *sink)
{
    for (size_t i = 0; i < TRIGGERS_ROW_USAGES; i++) {
        const struct triggers_row_usage *u = &n->triggers->row_usages[i];
        if (loop_now_ms(n->loop) >= u->report_until_ms) {
            continue;
        }
        const struct table_type_info *info = table_type_info(u->type);
        const struct problem p = { PROBLEM_TRIGGER_STATE_FULL, .subject = str_of(u->refused_job),
                                   .part = str_of(info->name) };
        problem_report(
            sink, p,
            "the state of a trigger of %s was not stored: the tenant '%s' has used up its share of the cluster's %u MiB for records of the type %s; delete some of its triggers",
            u->refused_job, u->tenant, info->rows_bytes >> 20, info->name);
    }
}
