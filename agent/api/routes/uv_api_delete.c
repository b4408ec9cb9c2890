/* Deleting a run. */
#include "agent/api/api_internal.h"
#include "agent/runs/retention/uv_delete.h"

static void on_deleted(void *arg, const struct answer_error *error, struct str text)
{
    if (error != NULL) {
        api_fail_node(arg, error);
    } else {
        api_send_text(arg, 204, NULL, STR(""));
    }
}

void api_run_delete(struct api_call *c)
{
    static const char *const names[] = { NULL };
    struct ulid id;

    if (api_query_known(c, names) && api_param_run(c, &id)) {
        runs_delete(c->api->node, &c->caller, id, on_deleted, c);
    }
}

bool api_refuse_deleted(struct api_call *c, const struct run *run)
{
    if (run->is_deleted) {
        api_fail(c, 410, "gone", "this request has already started run %s, which was deleted",
                 ULID_TEXT(run->id));
    }
    return run->is_deleted;
}
