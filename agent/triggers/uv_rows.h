/* uv_rows - writes the rows of the shared table in which triggers keep their state, and divides
 * their space among the tenants by the rule of common/share.h. */
#ifndef AGENT_TRIGGERS_UV_ROWS_H
#define AGENT_TRIGGERS_UV_ROWS_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"
#include "agent/table/uv_table.h"

enum { TRIGGERS_ROW_USAGES = 64 };

/* What a tenant holds of one type of rows. Counting walks all rows, and a sensor may write at each
 * message, so the most recent counts are cached. */
struct triggers_row_usage {
    char tenant[TOKEN_TENANT_MAX + 1];
    unsigned type;
    uint64_t bytes;
    uint64_t valid_until_ms;
    char refused_job[RUN_JOB_CAP]; /* the job whose row was refused last */
    uint64_t report_until_ms;
};

/* Like table_write(), for a key that begins with "JOB/". Also returns -EDQUOT if the job's tenant
 * has its share. */
int triggers_write_row(struct node *n, unsigned type, struct str key, struct str value,
                       table_done_fn *done, void *arg, struct err *e);
/* Removes the rows whose keys begin with `prefix`, if they were written before before_ms. */
void triggers_remove_rows(struct node *n, unsigned type, const char *prefix, int64_t before_ms);
/* Reports each tenant whose write was refused in the last hour. */
void triggers_report_refused_rows(struct node *n, const struct problem_sink *sink);

#endif
