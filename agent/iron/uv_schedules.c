/* The operations that create, read and change schedules. They write rows of the shared table, and
 * uv_plan.c fires the schedules. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/iron/uv_iron_internal.h"
#include "common/share.h"

enum {
    SCHEDULES_PER_PAGE = 30,
    ROW_MAX = 160 * 1024,
};

/* Does the schedule belong to the project? Also loads the job that it starts into c->job. */
static bool is_ours(struct iron_call *c, const struct iron_schedule *s)
{
    if (!str_starts(str_of(s->job), c->project.prefix) || strcmp(s->project, c->project.id) != 0) {
        return false;
    }
    /* If the schedule's job was deleted, do not look it up: a newer job of its name is unrelated.
     */
    if (s->deleted_code[0] != '\0') {
        c->job = job_free(c->job);
        return iron_project_has(&c->project, s->job, NULL);
    }
    if (c->job == NULL || strcmp(c->job->name, s->job) != 0) {
        job_free(c->job);
        c->job = iron_job(c->node, str_of(s->job));
    }
    return c->job != NULL && iron_project_has(&c->project, s->job, c->job);
}

bool iron_find_schedule(struct iron_call *c)
{
    const struct iron_schedule *s = iron_plan_find(c->iron, str_of(c->id));

    if (s == NULL || !is_ours(c, s)) {
        iron_say(c, 404, "Schedule not found");
        return false;
    }
    c->schedule = *s;
    return true;
}

/* ---- reading ---- */

static int show(struct iron_call *c, const struct iron_schedule *s)
{
    AUTO_BUF struct buf payload = BUF_INIT(IRON_SCHEDULE_PAYLOAD_MAX);
    struct iron_firings firings;
    const int rc = iron_plan_payload(c->iron, s->id, &payload);

    iron_plan_firings(c->iron, s->id, &firings);
    iron_schedule_write(&c->w, &c->project, s, &firings, c->job, buf_str(&payload));
    return rc;
}

void iron_schedule_get(struct iron_call *c)
{
    json_w_init(&c->w, &c->out, false);
    if (iron_ok(c, show(c, &c->schedule), NULL)) {
        iron_send(c);
    }
}

struct item {
    const struct iron_schedule *schedule;
};

static int newest_first(const void *a, const void *b)
{
    return strcmp(((const struct item *)b)->schedule->id, ((const struct item *)a)->schedule->id);
}

void iron_schedule_list(struct iron_call *c)
{
    const size_t cap = table_count(table_core(c->node->table), TABLE_IRON);
    const struct iron_schedule *s;
    size_t n = 0;
    size_t bytes = 0;
    int rc = 0;

    if (!iron_query_parse(c, "page per_page") || !iron_page(c, SCHEDULES_PER_PAGE)) {
        return;
    }
    struct item *all = scope_alloc(scope_of(c), (cap + 1) * sizeof *all, NULL);
    for (size_t pos = 0; n < cap && (s = iron_plan_next(c->iron, &pos, &bytes)) != NULL;) {
        if (str_starts(str_of(s->job), c->project.prefix) && s->deleted_code[0] == '\0') {
            all[n++].schedule = s;
        }
    }
    qsort(all, n, sizeof *all, newest_first);
    iron_begin(c, "schedules");
    for (size_t i = 0; rc == 0 && i < n && c->want != 0; i++) {
        rc = is_ours(c, all[i].schedule) && iron_page_takes(c) ? show(c, all[i].schedule) : 0;
    }
    if (iron_ok(c, rc, NULL)) {
        iron_send(c);
    }
}

/* ---- writing ---- */

/* May the project's schedules grow by `more` bytes in the shared table? If not, it sends 403,
 * IronWorker's status for limits, and returns false. */
static bool has_room(struct iron_call *c, size_t more)
{
    const struct iron_schedule *s;
    size_t bytes = 0;
    uint64_t used = 0;
    uint64_t held = 0;

    for (size_t pos = 0; (s = iron_plan_next(c->iron, &pos, &bytes)) != NULL;) {
        bytes = strcmp(s->id, c->id) != 0 ? bytes : 0;
        used += bytes;
        held += str_starts(str_of(s->job), c->project.prefix) ? bytes : 0;
    }
    if (c->project.prefix[0] != '\0' &&
        !share_admits(table_type_info(TABLE_IRON)->rows_bytes, used, held + more, more)) {
        iron_say(c, 403,
                 "the project has used up its share of the room for schedules; those that "
                 "have ended count until store.retention is over; deleting their code frees "
                 "their payloads");
        return false;
    }
    return true;
}

/* Called when a schedule's row is on disk, or could not be stored. Sends the response after the
 * last row; c->done counts the rows that are still pending. */
static void written(void *arg, int status)
{
    struct iron_call *c = arg;

    if (status != 0) {
        table_forget(c->node->table, c);
        iron_say(c, 507, "the schedule is in force, but not on this node's disk yet: %s",
                 err_name(status));
    } else if (--c->done == 0) {
        iron_send(c);
    }
}

/* Writes a schedule's row. Returns false after it has sent an error response. */
static bool write_row(struct iron_call *c, const char *id, struct str row)
{
    struct err e = { 0 };
    const int rc = table_write(c->node->table, TABLE_IRON, str_of(id), row, written, c, &e);

    if (rc != 0) {
        table_forget(c->node->table, c);
        iron_say(c, rc == -EDQUOT ? 403 : 503, "the schedule could not be stored: %s",
                 err_text(&e));
    }
    c->done += rc == 0 ? 1 : 0;
    return rc == 0;
}

/* Updates c->schedule from the JSON object o, and appends its row. Returns false after it has sent
 * an error response. */
static bool make_row(struct iron_call *c, const struct json *o, int64_t now_us, struct buf *row)
{
    AUTO_BUF struct buf payload = BUF_INIT(IRON_SCHEDULE_PAYLOAD_MAX);
    const struct json *given = json_get(o, "payload");
    struct err e = { 0 };
    int rc = iron_schedule_read(o, now_us, &c->schedule, &e);

    if (rc == 0) {
        rc = given != NULL && given->type != JSON_NULL
                 ? iron_read_blob(o, "payload", &payload, &e)
                 : iron_plan_payload(c->iron, c->schedule.id, &payload);
    }
    iron_schedule_row(&c->schedule, buf_str(&payload), row);
    if (rc == 0 && buf_error(row) != 0) {
        rc = err_say(&e, -EINVAL, "payload: takes more than %d bytes as JSON", ROW_MAX);
    }
    return iron_ok(c, rc, &e);
}

/* Checks the schedule's options now, because a firing has no token for /v1 to check. A tenant may
 * override only what the job allows its callers, since the operator may have given the job more
 * than the tenant could. Returns false after it has sent an error response. */
static bool options_ok(struct iron_call *c)
{
    AUTO_BUF struct buf spec = BUF_INIT(2048);
    struct err e = { 0 };

    iron_options_spec(&c->schedule.options, c->job, NULL, &spec);
    if (c->token.tenant && job_callers_check(c->job, buf_str(&spec), &e) != 0) {
        iron_say(c, 403, "%s", err_text(&e));
        return false;
    }
    return iron_options_ok(c, &c->schedule.options);
}

/* Like make_row(), for a new schedule. The id begins with the time, so ids sort in order of
 * creation. */
static bool make_new(struct iron_call *c, const struct json *o, int64_t now_us, uint64_t number,
                     struct buf *row)
{
    const uint64_t mask = (UINT64_C(1) << 48) - 1;

    if (!iron_item_code(c, o)) {
        return false;
    }
    c->schedule = (struct iron_schedule){ .options = IRON_OPTIONS_INIT };
    (void)snprintf(c->schedule.id, sizeof c->schedule.id, "%012llx%012llx",
                   (unsigned long long)((uint64_t)(now_us / 1000) & mask),
                   (unsigned long long)(number & mask));
    memcpy(c->schedule.job, c->job->name, sizeof c->schedule.job);
    memcpy(c->schedule.project, c->project.id, sizeof c->schedule.project);
    return make_row(c, o, now_us, row) && options_ok(c);
}

void iron_schedule_create(struct iron_call *c)
{
    /* The new schedules, one after another: id, NUL, the row's text, NUL. */
    AUTO_BUF struct buf rows = BUF_INIT((size_t)2 * IRON_BODY_MAX);
    const struct json *items = iron_items(c, "schedules");
    const int64_t now_us = iron_plan_now_us(c->node);
    uint64_t number = sys_random_u64() >> 17;

    for (const struct json *o = items != NULL ? items->child : NULL; o != NULL; o = o->next) {
        AUTO_BUF struct buf row = BUF_INIT(ROW_MAX);
        if (!make_new(c, o, now_us, number++, &row)) {
            return;
        }
        (void)buf_addf(&rows, "%s%c%s%c", c->schedule.id, '\0', buf_cstr(&row), '\0');
    }
    if (items == NULL || !iron_ok(c, buf_error(&rows) != 0 ? -ENOMEM : 0, NULL) ||
        !has_room(c, rows.len)) {
        return;
    }
    struct table_shell *table = c->node->table;
    iron_begin(c, NULL);
    json_kv_cstr(&c->w, "msg", "Scheduled");
    json_kv_arr(&c->w, "schedules");
    for (size_t at = 0; at < rows.len;
         at += IRON_ID_CAP + strlen(rows.data + at + IRON_ID_CAP) + 1) {
        json_w_obj(&c->w);
        json_kv_cstr(&c->w, "id", rows.data + at);
        json_w_end(&c->w);
        if (!write_row(c, rows.data + at, str_of(rows.data + at + IRON_ID_CAP))) {
            /* Create all or none: remove the rows written so far. None of them has fired yet. */
            for (size_t i = 0; i < at; i += IRON_ID_CAP + strlen(rows.data + i + IRON_ID_CAP) + 1) {
                (void)table_remove(table, TABLE_IRON, str_of(rows.data + i), NULL, NULL, NULL);
            }
            return;
        }
    }
}

static void change(struct iron_call *c, struct str row, const char *msg)
{
    iron_begin(c, NULL);
    json_kv_cstr(&c->w, "msg", msg);
    (void)write_row(c, c->schedule.id, row);
}

void iron_schedule_put(struct iron_call *c)
{
    AUTO_BUF struct buf row = BUF_INIT(ROW_MAX);
    const struct json *o = json_root(c->body);

    if (c->schedule.cancelled) {
        iron_say(c, 400, "the schedule is cancelled: make a new one");
        return;
    }
    if (json_text(o, "code_name")[0] != '\0' && !iron_item_code(c, o)) {
        return;
    }
    memcpy(c->schedule.job, c->job->name, sizeof c->schedule.job);
    if (make_row(c, o, iron_plan_now_us(c->node), &row) && options_ok(c) && has_room(c, row.len)) {
        change(c, buf_str(&row), "Updated");
    }
}

void iron_schedule_cancel(struct iron_call *c)
{
    AUTO_BUF struct buf row = BUF_INIT(ROW_MAX);

    c->schedule.cancelled = true;
    if (make_row(c, NULL, iron_plan_now_us(c->node), &row)) {
        change(c, buf_str(&row), "Cancelled");
    }
}
