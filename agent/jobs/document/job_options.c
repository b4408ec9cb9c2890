/* Recovers the options that were given for a run (arguments, variables, limits, …), so that they
 * can be applied to a newer revision of its job. A run stores only its whole document, so its
 * options are the differences from the job's document. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

/* Opens the member `key` unless *open says that it is open already. */
static void open_once(struct json_w *w, const char *key, bool is_array, bool *open)
{
    if (!*open) {
        (is_array ? json_kv_arr : json_kv_obj)(w, key);
    }
    *open = true;
}

static void close_if(struct json_w *w, bool open)
{
    if (open) {
        json_w_end(w);
    }
}

/* Writes "args" if the run's command extends the job's command, and "command" if it replaces it. */
static void w_command(struct json_w *w, const struct job_list *base, const struct job_list *run)
{
    size_t same = 0;

    while (same < base->n && same < run->n && strcmp(base->v[same], run->v[same]) == 0) {
        same++;
    }
    if (same == base->n && same == run->n) {
        return;
    }
    json_kv_arr(w, same == base->n ? "args" : "command");
    for (size_t i = same == base->n ? same : 0; i < run->n; i++) {
        json_w_cstr(w, run->v[i]);
    }
    json_w_end(w);
}

static void w_variables(struct json_w *w, const struct job_list *base, const struct job_list *run,
                        bool with_event, bool *open)
{
    for (size_t i = 0; i < run->n; i++) {
        struct str value = str_of(run->v[i]);
        struct str name = STR("");
        (void)str_split(&value, '=', &name);
        if (!job_list_has(base, run->v[i]) &&
            (with_event || !(str_starts(name, "HOOK_") || str_starts(name, "CE_")))) {
            open_once(w, "env", false, open);
            json_w_keystr(w, name);
            json_w_str(w, value.n != 0 ? value : STR(""));
        }
    }
}

/* Parses stored JSON. Returns NULL for an empty text, or after setting the error of `out` for an
 * invalid one. */
static const struct json *parsed(const char *text, struct json_doc **ret, struct buf *out)
{
    if (text == NULL || text[0] == '\0') {
        return NULL;
    }
    if (json_parse(text, strlen(text), NULL, ret, NULL) != 0) {
        out->error = -EINVAL;
        return NULL;
    }
    return json_root(*ret);
}

static void w_labels(struct json_w *w, const struct job *base, const struct job *run,
                     struct buf *out)
{
    AUTO_JSON struct json_doc *base_doc = NULL;
    AUTO_JSON struct json_doc *run_doc = NULL;
    const struct json *of_base = parsed(base->labels, &base_doc, out);
    const struct json *of_run = parsed(run->labels, &run_doc, out);
    bool open = false;

    for (const struct json *m = of_run != NULL ? of_run->child : NULL; m != NULL; m = m->next) {
        struct str value;
        if (!json_str(json_get(of_base, m->key.p), &value) || !str_eq(value, m->u.s)) {
            open_once(w, "labels", false, &open);
            json_w_keystr(w, m->key);
            json_w_value(w, m);
        }
    }
    close_if(w, open);
}

static void w_limits(struct json_w *w, const struct job *base, const struct job *run)
{
    const struct run_limits *l = &run->limits;
    char text[32];

    if (l->memory_bytes != base->limits.memory_bytes ||
        l->memory_said != base->limits.memory_said) {
        (void)snprintf(text, sizeof text, "%" PRIu64, l->memory_bytes);
        json_kv_cstr(w, "memory", text);
    }
    if (l->cpus_milli != base->limits.cpus_milli) {
        job_w_limit(w, "cpus", limits_find(STR("cpus")), l);
    }
    if (l->timeout_ms != base->limits.timeout_ms) {
        job_w_limit(w, "timeout", limits_find(STR("timeout")), l);
    }
    if (run->policy.priority != base->policy.priority) {
        json_kv_u64(w, "priority", run->policy.priority);
    }
}

void job_options_between(const struct job *base, const struct job *run, bool with_event,
                         struct buf *out)
{
    struct json_w w;
    bool open = false;

    json_w_begin(&w, out);
    w_command(&w, &base->command, &run->command);
    w_variables(&w, &base->env, &run->env, with_event, &open);
    w_variables(&w, &base->context, &run->context, with_event, &open);
    close_if(&w, open);
    w_labels(&w, base, run, out);
    w_limits(&w, base, run);
    open = false;
    for (size_t i = 0; i < run->require.n; i++) {
        if (!job_list_has(&base->require, run->require.v[i])) {
            open_once(&w, "require", true, &open);
            json_w_cstr(&w, run->require.v[i]);
        }
    }
    close_if(&w, open);
    json_w_end(&w);
}

/* Writes the name that the run's trigger has in j. An edit may have moved or renamed a schedule. */
static void find_trigger_name(const struct job *j, const struct run *r, char dst[RUN_JOB_CAP],
                              struct buf *out)
{
    AUTO_JSON struct json_doc *ids = NULL;
    AUTO_JSON struct json_doc *triggers = NULL;
    size_t index = 0;

    (void)run_read_trigger_id(r, dst);
    if (r->trigger != RUN_TRIGGER_SCHEDULE || j->trigger_ids == NULL) {
        return;
    }
    const struct json *id = json_first(parsed(j->trigger_ids, &ids, out), "schedules");
    for (; id != NULL && !str_eqs(json_slice(id, "id"), dst); id = id->next) {
        index++;
    }
    const struct json *schedules = json_get(parsed(j->triggers, &triggers, out), "schedules");
    run_set_text(dst, RUN_JOB_CAP, json_slice(json_at(schedules, index), "name"));
    if (id != NULL && dst[0] == '\0') {
        (void)snprintf(dst, RUN_JOB_CAP, "%zu", index);
    }
}

void job_options_of_trigger(const struct job *j, const struct run *r, struct buf *out)
{
    AUTO_JSON struct json_doc *all = NULL;
    char name[RUN_JOB_CAP];
    char key[128];
    struct json_w w;

    find_trigger_name(j, r, name, out);
    (void)snprintf(key, sizeof key, "%s/%s", run_trigger_name((enum run_trigger)r->trigger), name);
    const struct json *options = json_get(parsed(j->trigger_options, &all, out), key);
    json_w_begin(&w, out);
    for (const struct json *m = options != NULL && options->type == JSON_OBJECT ? options->child
                                                                                : NULL;
         m != NULL; m = m->next) {
        if (str_among(m->key, "args command env labels require memory cpus timeout priority")) {
            json_w_keystr(&w, m->key);
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
}

/* Appends to to->callbacks the call-back that was given when the run was submitted, if any. In
 * run->callbacks it follows those of the job `base`. */
static int copy_callbacks(const struct job *base, const struct job *run, struct job *to)
{
    AUTO_BUF struct buf text = BUF_INIT(2 * JOB_TRIGGERS_MAX);
    AUTO_JSON struct json_doc *base_doc = NULL;
    AUTO_JSON struct json_doc *run_doc = NULL;
    AUTO_JSON struct json_doc *to_doc = NULL;
    const struct json *of_base = parsed(base->callbacks, &base_doc, &text);
    const struct json *own =
        json_at(parsed(run->callbacks, &run_doc, &text), of_base != NULL ? of_base->count : 0);
    struct json_w w;

    if (own == NULL) {
        return buf_error(&text);
    }
    json_w_init(&w, &text, false);
    json_w_arr(&w);
    for (const struct json *v = json_at(parsed(to->callbacks, &to_doc, &text), 0); v != NULL;
         v = v->next) {
        json_w_value(&w, v);
    }
    json_w_value(&w, own);
    json_w_end(&w);
    mem_free(to->callbacks);
    to->callbacks = buf_error(&text) == 0 ? buf_take(&text) : NULL;
    return to->callbacks != NULL ? 0 : -ENOBUFS;
}

int job_options_copy_rest(const struct job *base, const struct job *run, struct job *to)
{
    to->delivery = mem_free(to->delivery);
    if (run->delivery != NULL) {
        to->delivery = mem_strdup(run->delivery);
    }
    return copy_callbacks(base, run, to);
}
