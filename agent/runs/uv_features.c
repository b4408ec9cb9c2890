/* What members of earlier releases do not understand. They pass over fields of a document that they
 * do not know, so a job with such a field would run there as if it were not said: the document is
 * refused until all members have been upgraded. */
#include <errno.h>
#include <string.h>

#include "agent/runs/uv_runs_internal.h"
#include "common/insist.h"

/* A member that is down may come back as it was; one that left has said that it does not. */
static bool lacks(const struct member *p, uint16_t feature)
{
    return !p->hidden && p->state != GOSSIP_LEFT && (p->features & feature) == 0;
}

int runs_feature_check(const struct node *n, const char *field, uint16_t feature, struct err *e)
{
    enum { NAMED_MAX = 8 };
    struct buf AUTO_BUF names = BUF_INIT(NAMED_MAX * (RUN_NODE_CAP + 2) + 16);
    size_t found = 0;

    LIST_EACH (l, member_list(n)) {
        const struct member *p = LIST_ITEM(l, struct member, link);
        if (lacks(p, feature) && ++found <= NAMED_MAX) {
            buf_addf(&names, "%s%s", found > 1 ? ", " : "", p->name);
        }
    }
    return found == 0
               ? 0
               : err_say(e, -EBUSY, "nodes of an earlier release do not know \"%s\": upgrade %s%s",
                         field, buf_cstr(&names), found > NAMED_MAX ? ", ..." : "");
}

int runs_features_check(const struct node *n, const struct job *job, struct err *e)
{
    int rc = 0;

    for (const struct limits_row *r = limits_table; rc == 0 && r->size != 0; r++) {
        if (r->feature != 0 && limits_get(&job->limits, r) != 0) {
            rc = runs_feature_check(n, r->document, r->feature, e);
        }
    }
    if (rc == 0 && job->init == JOB_INIT_JOB) { /* with true they do what they always did */
        rc = runs_feature_check(n, "init", GOSSIP_FEATURE_INIT, e);
    }
    if (rc == 0 && job->trigger_options != NULL) {
        rc = runs_feature_check(n, "trigger_options", GOSSIP_FEATURE_TRIGGERS, e);
    }
    if (rc == 0 && job->has_callers) {
        rc = runs_feature_check(n, "callers", GOSSIP_FEATURE_CALLS, e);
    }
    if (rc == 0 && job->rate.starts != 0) {
        rc = runs_feature_check(n, "rate", GOSSIP_FEATURE_CALLS, e);
    }
    if (rc == 0 && job->rate_per_key.starts != 0) {
        rc = runs_feature_check(n, "rate_per_key", GOSSIP_FEATURE_CALLS, e);
    }
    if (rc == 0 && job->output_type[0] != '\0') {
        rc = runs_feature_check(n, "output_type", GOSSIP_FEATURE_CALLS, e);
    }
    if (rc == 0 && job_data_field(job) != NULL) {
        rc = runs_feature_check(n, job_data_field(job), GOSSIP_FEATURE_DATA, e);
    }
    if (rc == 0 && job->worker.speaks != JOB_NO_WORKER) {
        rc = runs_feature_check(n, "worker", GOSSIP_FEATURE_WORKERS, e);
    }
    if (rc == 0 && job->iron != NULL) {
        rc = runs_feature_check(n, "iron", GOSSIP_FEATURE_IRON, e);
    }
    if (rc == 0 && job_has_secret_env(job)) {
        rc = runs_feature_check(n, "env\" of \"secrets", GOSSIP_FEATURE_CALLS, e);
    }
    return rc;
}
