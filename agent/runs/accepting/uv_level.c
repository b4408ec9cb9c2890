/* Members of an earlier release skip the fields of a document that they do not know, so a job with
 * such a field would run there without it. The document is refused until they are upgraded. */
#include <errno.h>

#include "agent/jobs/job_fields.h"
#include "agent/runs/uv_runs_internal.h"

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
        if (member_has_older_release(p, needed->level) && ++found <= NAMED_MAX) {
            buf_addf(&names, "%s%s", found > 1 ? ", " : "", p->name);
        }
    }
    return found == 0 ? 0
                      : err_say(e, -EBUSY,
                                "the field \"%s\" is not supported by nodes of an earlier release: "
                                "upgrade %s%s",
                                needed->field, buf_cstr(&names), found > NAMED_MAX ? ", ..." : "");
}
