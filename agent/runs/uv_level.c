/* Members of an earlier release skip the fields of a document that they do not know, so a job with
 * such a field would run there without it. The document is refused until they are upgraded. */
#include <errno.h>

#include "agent/jobs/job_fields.h"
#include "agent/runs/uv_runs_internal.h"

/* Is this member below the protocol level? A member that is down counts, because it may come back
 * with its old release; a member that has left does not. */
static bool has_older_release(const struct member *p, enum protocol_level level)
{
    return !p->hidden && p->state != GOSSIP_LEFT && p->level < level;
}

bool runs_cluster_supports_protocol(const struct node *n, enum protocol_level level)
{
    LIST_EACH (l, member_list(n)) {
        if (has_older_release(LIST_ITEM(l, struct member, link), level)) {
            return false;
        }
    }
    return true;
}

int runs_check_protocol_level(const struct node *n, const struct job_level *needed, struct err *e)
{
    enum { NAMED_MAX = 8 };
    struct buf AUTO_BUF names = BUF_INIT(NAMED_MAX * (RUN_NODE_CAP + 2) + 16);
    size_t found = 0;

    if (needed->level <= PROTOCOL_OLDEST) {
        return 0;
    }
    LIST_EACH (l, member_list(n)) {
        const struct member *p = LIST_ITEM(l, struct member, link);
        if (has_older_release(p, needed->level) && ++found <= NAMED_MAX) {
            buf_addf(&names, "%s%s", found > 1 ? ", " : "", p->name);
        }
    }
    return found == 0 ? 0
                      : err_say(e, -EBUSY,
                                "the field \"%s\" is not supported by nodes of an earlier release: "
                                "upgrade %s%s",
                                needed->field, buf_cstr(&names), found > NAMED_MAX ? ", ..." : "");
}
