/* Writes the summary of a run (answer_summary.h). */
#include "agent/base/answer_summary.h"

#include "agent/jobs/job_fields.h"

void answer_write_summary(struct json_w *w, const struct run *r)
{
    static const char members[] = "id job node state reason exit_code signal waits_for debug batch "
                                  "created_at ended_at run_seconds";
    const bool is_one_off = r->job[0] == '\0'; /* such a run is known by its image */

    json_w_obj(w);
    FIELDS_EACH (f, run_fields) {
        if (str_among(f->name, members) || (is_one_off && str_eqs(f->name, "image"))) {
            fields_write_row(w, f, r, FIELDS_EXTERNAL);
        }
    }
    json_w_end(w);
}
