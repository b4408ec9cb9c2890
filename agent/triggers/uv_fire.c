/* Fires a trigger by hand. */
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

void triggers_fire(struct node *n, const struct caller *caller, struct str trigger,
                   struct str payload, answer_run_fn *fn, void *arg)
{
    struct triggers_one t;
    struct err e = { 0 };
    enum answer_code code = triggers_resolve(n, trigger, false, &t, &e);

    if (code != ANSWER_OK) {
        triggers_refuse(n, code, err_text(&e), fn, arg);
        return;
    }
    enum run_trigger run = (enum run_trigger)t.kind->run;
    struct runs_submit_args s = { .job = str_of(t.job->name),
                                  .caller = *caller,
                                  .payload = payload.n != 0 ? payload : trigger_payload(t.common),
                                  .document = trigger_run_options(t.common),
                                  .trigger = run,
                                  .cause = { .trigger = str_of(t.common->name) },
                                  .scheduled_us = run == RUN_TRIGGER_SCHEDULE ? sys_wall_us() : 0 };
    runs_submit(n, &s, fn, arg);
}
