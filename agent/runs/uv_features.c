/* What members of earlier releases do not understand. They pass over fields of a document that they
 * do not know, so a job with such a field would run there as if it were not said: the document is
 * refused until all members have been upgraded. */
#include <errno.h>

#include "agent/runs/uv_runs_internal.h"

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
