/* The operations on IronWorker's projects and code packages. A code package is a job, and every
 * node has every job in the shared table, so reads need no other node. */
#include <errno.h>
#include <stdlib.h>

#include "agent/cluster/rows.h"
#include "agent/iron/uv_iron_internal.h"

/* A default page has 100 code packages, because IronWorker's two Ruby clients search page by page
 * and stop at a page with fewer. */
enum { CODES_PER_PAGE = 100, REVISIONS_PER_PAGE = 30 };

struct job *iron_job(const struct node *n, struct str name)
{
    struct table_row_view row;
    struct job *job = NULL;

    if (table_get(table_core(n->table), TABLE_JOB, STR(""), name, &row)) {
        (void)row_job_parse(row.key, row.value, &job, NULL);
    }
    return job;
}

/* Loads the job into c->job. Returns false, with c->job NULL, unless it belongs to the project. */
static bool take_job(struct iron_call *c, struct str name)
{
    job_free(c->job);
    c->job = iron_job(c->node, name);
    if (c->job != NULL && !iron_project_has(&c->project, c->job->name, c->job)) {
        c->job = job_free(c->job);
    }
    return c->job != NULL;
}

int iron_find_code(struct iron_call *c, struct str name, struct err *e)
{
    char job[RUN_JOB_CAP];
    const int rc = iron_job_name(&c->project, name, job, e);

    return rc != 0 || take_job(c, str_of(job))
               ? rc
               : err_say(e, -ENOENT, "Code package not found: this project has no code '%.*s'",
                         STR_ARG(name));
}

bool iron_find_code_id(struct iron_call *c)
{
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;
    char id[IRON_ID_CAP];

    while (table_next(table_core(c->node->table), &walk, &row)) {
        iron_code_id(row.key, 0, 0, id);
        if (strncmp(id, c->id, IRON_ID_NAME_LEN) == 0 && take_job(c, row.key)) {
            iron_code_id(row.key, c->job->created_us, 0, id);
            if (strcmp(id, c->id) == 0) {
                return true;
            }
        }
    }
    iron_say(c, 404, "Code package not found");
    return false;
}

static int by_name(const void *a, const void *b)
{
    return str_cmp(*(const struct str *)a, *(const struct str *)b);
}

/* Sets c->state to the sorted names of the jobs under the project's prefix, and returns their
 * number. The names are valid until the table changes. */
static size_t job_names(struct iron_call *c)
{
    const struct table *table = table_core(c->node->table);
    const size_t cap = table_count(table, TABLE_JOB);
    struct str *names = scope_alloc(scope_of(c), (cap + 1) * sizeof *names, NULL);
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;
    size_t n = 0;

    while (n < cap && table_next(table, &walk, &row)) {
        if (str_starts(row.key, c->project.prefix)) {
            names[n++] = row.key;
        }
    }
    qsort(names, n, sizeof *names, by_name);
    c->state = names;
    return n;
}

/* ---- projects ---- */

static void project_write(struct iron_call *c, const char *id)
{
    json_kv_cstr(&c->w, "id", id);
    json_kv_cstr(&c->w, "name", c->token.name[0] != '\0' ? c->token.name : "default");
}

void iron_project_get(struct iron_call *c)
{
    iron_begin(c, NULL);
    project_write(c, c->project.id);
    iron_send(c);
}

/* Lists the projects. They are not stored, so the list is derived from the project ids of the
 * uploaded code packages. */
void iron_project_list(struct iron_call *c)
{
    AUTO_BUF struct buf ids = BUF_INIT(IRON_ITEMS_MAX * sizeof c->project.id);
    const size_t n = c->project.of_task ? 0 : job_names(c);
    const struct str *names = c->state;
    struct str id;

    for (size_t i = 0; i < n; i++) {
        AUTO_JOB_IRON struct job_iron iron = { 0 };
        struct job *job = iron_job(c->node, names[i]);
        if (job != NULL) {
            job_iron_read(job, &iron);
        }
        if (iron.doc != NULL && !str_among(str_of(iron.project), buf_cstr(&ids))) {
            (void)buf_addf(&ids, "%s%s", ids.len != 0 ? " " : "", iron.project);
        }
        job_free(job);
    }
    if (ids.len == 0) {
        (void)buf_adds(&ids, c->project.of_task ? c->project.id : "000000000000000000000001");
    }
    iron_begin(c, "projects");
    for (struct str rest = buf_str(&ids); str_split(&rest, ' ', &id);) {
        (void)str_copy(c->project.id, sizeof c->project.id, id);
        json_w_obj(&c->w);
        project_write(c, c->project.id);
        json_w_end(&c->w);
    }
    iron_send(c);
}

/* ---- code packages ---- */

void iron_code_list(struct iron_call *c)
{
    if (!iron_query_parse(c, "page per_page") || !iron_page(c, CODES_PER_PAGE)) {
        return;
    }
    const size_t n = job_names(c);
    const struct str *names = c->state;
    iron_begin(c, "codes");
    for (size_t i = 0; i < n && c->want != 0; i++) {
        if (take_job(c, names[i]) && iron_page_takes(c)) {
            iron_code_write(&c->w, &c->project, c->job, NULL);
        }
    }
    iron_send(c);
}

void iron_code_get(struct iron_call *c)
{
    json_w_init(&c->w, &c->out, false);
    iron_code_write(&c->w, &c->project, c->job, NULL);
    iron_send(c);
}

static void deleted(struct iron_call *c)
{
    if (iron_agreed(c)) {
        iron_say(c, 200, "Deleted");
    }
}

void iron_code_delete(struct iron_call *c)
{
    iron_ask(c, IRON_AS_CALLER, "DELETE", deleted, "/v1/jobs/%s", c->job->name);
}

/* ---- a code package's revisions, newest first; a node that was down may lack some ---- */

static void next_revision(struct iron_call *c);

static void revision_came(void *arg, const struct answer_error *error, const struct job *job,
                          bool created, bool changed)
{
    struct iron_call *c = arg;

    if (error != NULL && error->code != ANSWER_UNKNOWN_JOB) {
        iron_say(c, 503, "%s", error->detail);
        return;
    }
    if (error == NULL && iron_project_has(&c->project, job->name, job)) {
        iron_code_write(&c->w, &c->project, job, c->job);
    }
    next_revision(c);
}

static void next_revision(struct iron_call *c)
{
    if (c->want == 0 || c->skip >= c->job->revision) {
        iron_send(c);
        return;
    }
    c->want--;
    node_job_get(c->node, str_of(c->job->name), c->job->revision - (uint32_t)c->skip++,
                 revision_came, c);
}

void iron_code_revisions(struct iron_call *c)
{
    if (iron_query_parse(c, "page per_page") && iron_page(c, REVISIONS_PER_PAGE)) {
        iron_begin(c, "revisions");
        next_revision(c);
    }
}

/* ---- pause ---- */

static void paused(struct iron_call *c)
{
    if (iron_agreed(c)) {
        iron_say(c, 200, "%s", c->done != 0 ? "Already paused" : "Paused");
    }
}

static void resumed(struct iron_call *c)
{
    if (iron_agreed(c)) {
        iron_say(c, 200, "%s", c->done != 0 ? "Already resumed" : "Resumed");
    }
}

void iron_code_pause(struct iron_call *c)
{
    c->done = runs_is_job_paused(c->node, c->job->name) ? 1 : 0;
    iron_ask(c, IRON_AS_CALLER, "POST", paused, "/v1/jobs/%s/pause", c->job->name);
}

void iron_code_resume(struct iron_call *c)
{
    c->done = runs_is_job_paused(c->node, c->job->name) ? 0 : 1;
    iron_ask(c, IRON_AS_CALLER, "POST", resumed, "/v1/jobs/%s/resume", c->job->name);
}
