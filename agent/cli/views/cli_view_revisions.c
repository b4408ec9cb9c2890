/* A job's revisions: their list, the comparison of two, and the result of a rollback. */
#include "agent/cli/cli_internal.h"

static void add_row(const struct cli_view *v, struct cli_table *t, const struct json *job)
{
    AUTO_BUF struct buf fields = BUF_INIT(4096);

    if (job->next != NULL) {
        cli_documents_name_changes(&fields, job->next, job);
    }
    cli_table_cellf(t, CLI_PLAIN, "%.0f", cli_json_num(job, "revision"));
    cli_table_text(t, str_of(CLI_AGE(v->now_us, cli_json_time(job, "updated_at"))));
    cli_table_text(t, json_slice(job, "applied_by"));
    cli_table_cell(t, CLI_PLAIN, json_slice(job, "image"));
    cli_table_text(t, buf_str(&fields));
}

static void end_json(struct json_w *w)
{
    json_w_end(w);
    cli_text_json(w->out, 0);
    (void)buf_addc(w->out, '\n');
}

void cli_view_revisions(struct cli_view *v, const struct json *array, size_t limit)
{
    static const char *const heads[] = { ">REV", ">AGE", "1BY", "IMAGE", "CHANGES", NULL };
    const struct json *end = json_at(array, limit);
    const struct json *job = array->child;

    if (v->format == CLI_FORMAT_JSON) {
        struct json_w w;
        json_w_init(&w, v->out, true);
        json_w_obj(&w);
        json_kv_arr(&w, "revisions");
        for (; job != end; job = job->next) {
            json_w_value(&w, job);
        }
        json_w_end(&w);
        end_json(&w);
    } else if (v->format == CLI_FORMAT_TABLE) {
        struct cli_table t;
        cli_table_init(&t, heads);
        for (; job != end; job = job->next) {
            add_row(v, &t, job);
        }
        cli_table_finish(&t, v);
    } else {
        for (; job != end; job = job->next) {
            (void)buf_addf(v->out, "%.0f\n", cli_json_num(job, "revision"));
        }
    }
}

void cli_view_comparison(struct cli_view *v, const struct json *from, const struct json *to)
{
    if (v->format == CLI_FORMAT_JSON) {
        struct json_w w;
        json_w_init(&w, v->out, true);
        json_w_obj(&w);
        json_kv_value(&w, "from", from);
        json_kv_value(&w, "to", to);
        end_json(&w);
        return;
    }
    (void)buf_addf(v->out, "from revision %.0f to %.0f%s\n", cli_json_num(from, "revision"),
                   cli_json_num(to, "revision"),
                   cli_documents_same(from, to) ? ": no difference" : "");
    cli_documents_diff(v, from, to);
}

void cli_view_rollback(struct cli_view *v, const struct json *before, const struct json *answer)
{
    const struct json *job = json_get(answer, "job");
    const double restored = cli_json_num(answer, "restored");

    if (v->format == CLI_FORMAT_JSON) {
        cli_view_json(v, answer);
        return;
    }
    cli_text_safef(v->out, "job/%s", json_text(job, "name"));
    if (v->format != CLI_FORMAT_TABLE) {
        (void)buf_addc(v->out, '\n');
    } else if (json_flag(answer, "changed")) {
        (void)buf_addf(v->out, " rolled back to revision %.0f (as revision %.0f)\n", restored,
                       cli_json_num(job, "revision"));
        cli_documents_diff(v, before, job);
        if (str_contains(json_slice(job, "image"), "@") &&
            !str_contains(json_slice(before, "image"), "@")) {
            (void)buf_adds(v->out,
                           "The job keeps this image until its next apply, also after a push.\n");
        }
    } else {
        (void)buf_addf(v->out, " unchanged: it equals revision %.0f\n", restored);
    }
}
