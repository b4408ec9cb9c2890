/*
 * Pausing triggers. A pause is a row of the shared table for a job ("report") or one trigger
 * ("report/schedule/nightly"), so it applies on every node and survives restarts. After a resume
 * the row stays and has the time, so that a schedule does not make up for the paused period.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/table/uv_table.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    KEY_CAP = RUN_JOB_CAP + 16 + TRIGGER_NAME_MAX,
    KEYS_MAX = 1024 * 1024, /* bytes of one job's row keys; the whole table has no more */
};

/* Builds the shared table's key for the pause of one trigger, or of the whole job if kind is NULL.
 */
static char *row_key(char dst[KEY_CAP], const char *job, const char *kind, const char *name)
{
    if (kind == NULL) {
        (void)snprintf(dst, KEY_CAP, "%s", job);
    } else {
        (void)snprintf(dst, KEY_CAP, "%s/%s/%s", job, kind, name);
    }
    return dst;
}

/* Does the row say "paused"? If it records a resume, *resumed_us is raised to that time. */
static bool row_pauses(const struct node *n, const char *key, int64_t *resumed_us)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct table_row_view row;
    bool paused = false;
    int64_t since = 0;

    if (!table_get(table_core(n->table), TABLE_PAUSE, STR(""), str_of(key), &row) ||
        json_parse(row.value.p, row.value.n, NULL, &doc, NULL) != 0 ||
        !json_bool(json_get(json_root(doc), "paused"), &paused) ||
        !json_int(json_get(json_root(doc), "since_us"), &since)) {
        return false; /* no row, or a row in an unknown format */
    }
    if (!paused && since > *resumed_us) {
        *resumed_us = since;
    }
    return paused;
}

void triggers_pause_apply(const struct node *n, struct trigger_entry *x, size_t kind,
                          int64_t resumed_us[TRIGGER_PER_JOB_MAX])
{
    const struct trigger_set *s = x->set;
    char key[KEY_CAP];
    int64_t whole_us = 0;
    bool whole = row_pauses(n, x->name, &whole_us);

    for (size_t i = 0; i < s->lists[kind].len; i++) {
        struct trigger *t = trigger_at(s, kind, i);
        resumed_us[i] = whole_us;
        bool one =
            row_pauses(n, row_key(key, x->name, s->kinds[kind]->name, t->name), &resumed_us[i]);
        t->paused = t->paused_by_document || whole || one;
    }
}

void triggers_pause_drop(struct node *n, struct str job)
{
    AUTO_BUF struct buf keys = BUF_INIT(KEYS_MAX);
    struct table_walk walk = { .type = TABLE_PAUSE };
    struct table_row_view row;
    struct str key;

    while (table_next(table_core(n->table), &walk, &row)) {
        struct str rest = str_slice(row.key, job.n, row.key.n);
        if (str_eq(str_slice(row.key, 0, job.n), job) && !str_eqs(rest, "/queue") &&
            (rest.n == 0 || rest.p[0] == '/')) {
            (void)buf_addstr(&keys, row.key);
            (void)buf_addc(&keys, '\n');
        }
    }
    for (struct str rest = buf_str(&keys); str_split(&rest, '\n', &key);) {
        (void)table_remove(n->table, TABLE_PAUSE, key, NULL, NULL, NULL);
    }
}

/* ---- for the API ---- */

void triggers_pause(struct node *n, const struct caller *caller, struct str trigger, bool paused,
                    answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    AUTO_BUF struct buf value = BUF_INIT(128);
    struct triggers_one t;
    char key[KEY_CAP];
    struct json_w w;
    struct err e = { 0 };

    enum answer_code code = triggers_resolve(n, trigger, true, &t, &e);
    if (code != ANSWER_OK) {
        query_refuse(q, code, "%s", err_text(&e));
        return;
    }
    bool whole = t.kind == NULL;
    (void)row_key(key, t.job->name, whole ? NULL : t.kind->name, whole ? "" : t.common->name);
    json_w_begin(&w, &value);
    json_kv_bool(&w, "paused", paused);
    json_kv_int(&w, "since_us", sys_wall_us());
    json_w_end(&w);
    int rc = base_rows_admit(n, caller->prefix, TABLE_PAUSE, str_of(key), value.len, &e);
    rc = rc == 0 ? table_write(n->table, TABLE_PAUSE, str_of(key), buf_str(&value), query_written,
                               q, &e)
                 : rc;
    if (rc != 0) {
        query_refuse(q, rc == -EDQUOT || rc == -E2BIG ? ANSWER_QUEUE_FULL : ANSWER_INTERNAL, "%s",
                     err_text(&e));
        return;
    }
    log_info("trigger '%s' %s", key, paused ? "is paused" : "goes again");
}
