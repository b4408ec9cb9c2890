/*
 * The member "given" of a run's document names the options that the run was given. With it, a node
 * that never had the run's revision can tell those options from the job's own values.
 *
 *   env.NAME, labels.NAME, require.TEXT, command, memory, cpus, timeout, priority
 *   args.N    the command's words from index N on
 *   trigger   the job had trigger_options, from which the options of a trigger's run come
 */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

void job_parse_given(struct job_parse *p, const struct json *v)
{
    struct str name;

    for (v = json_at(v, 0); json_str(v, &name); v = v->next) {
        job_list_add(&p->j->given, name);
    }
}

static void add_name(struct job *j, const char *option, struct str member)
{
    AUTO_BUF struct buf name = BUF_INIT(SIZE_MAX / 2);

    (void)buf_addf(&name, "%s%s", option, member.n != 0 ? "." : "");
    (void)buf_addstr(&name, member);
    job_list_add(&j->given, buf_str(&name));
}

void job_note_given(struct job *j, const struct job *base, const struct json *options)
{
    static const char *const names[] = { "env",    "labels", "require", "args",    "command",
                                         "memory", "cpus",   "timeout", "priority" };
    char index[24];

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        const struct json *v = json_given(options, names[i]);
        if (v == NULL) {
            continue;
        }
        if (strcmp(names[i], "args") == 0) {
            (void)snprintf(index, sizeof index, "%zu", base->command.n);
            add_name(j, "args", str_of(index));
        } else if (!str_among(str_of(names[i]), "env labels require")) {
            add_name(j, names[i], STR(""));
        } else if (v->type == JSON_OBJECT || v->type == JSON_ARRAY) {
            JSON_EACH (m, v) {
                const bool is_item = v->type == JSON_ARRAY && m->type == JSON_STRING;
                add_name(j, names[i], is_item ? m->u.s : m->key);
            }
        }
    }
    if (j->given.n != 0 && base->trigger_options != NULL) {
        add_name(j, "trigger", STR(""));
    }
}

/* Adds a label in the order of names. -EEXIST; -E2BIG: it exceeds the limits. */
static int insert_label(struct job *j, const struct json *label)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_BUF struct buf text = BUF_INIT(sizeof j->labels - 1);
    const int rc = job_json_parse(str_of(j->labels[0] != '\0' ? j->labels : "{}"), &doc, NULL);
    struct json_w w;

    if (rc != 0 || json_get(json_root(doc), label->key.p) != NULL) {
        return rc != 0 ? rc : -EEXIST;
    }
    const struct json *own = json_root(doc)->child;
    json_w_begin(&w, &text);
    for (; own != NULL && str_cmp(own->key, label->key) < 0; own = own->next) {
        json_kv_value(&w, own->key.p, own);
    }
    json_kv_value(&w, label->key.p, label);
    for (; own != NULL; own = own->next) {
        json_kv_value(&w, own->key.p, own);
    }
    json_w_end(&w);
    if (buf_error(&text) != 0 || json_root(doc)->count >= JOB_LABELS_MAX) {
        return -E2BIG;
    }
    (void)str_copy(j->labels, sizeof j->labels, buf_str(&text));
    add_name(j, "labels", label->key);
    return 0;
}

void job_inherit_labels(struct job *j, struct str labels, size_t *ret_dropped)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const bool has_trigger_mark = j->given.n != 0 || j->trigger_options == NULL;
    int rc = job_json_parse(labels, &doc, NULL);

    *ret_dropped = 0;
    for (const struct json *m = rc == 0 ? json_root(doc)->child : NULL; m != NULL; m = m->next) {
        /* These labels mark the runs of IronWorker's API. */
        rc = str_starts(m->key, "iron.") ? 0 : insert_label(j, m);
        *ret_dropped += rc == -E2BIG;
    }
    if (!has_trigger_mark && j->given.n != 0) {
        add_name(j, "trigger", STR(""));
    }
}

/* Makes an entry of `require` or `env` differ from every valid one. */
static void blank_entry(struct job_list *l, struct str name, char after_name)
{
    for (size_t i = 0; i < l->n; i++) {
        if (strncmp(l->v[i], name.p, name.n) == 0 && l->v[i][name.n] == after_name) {
            l->v[i][0] = '\0';
        }
    }
}

static int remove_label(struct job *j, struct str name)
{
    AUTO_BUF struct buf rest = BUF_INIT(JOB_TEXT_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;
    const int rc = job_json_parse(str_of(j->labels[0] != '\0' ? j->labels : "{}"), &doc, NULL);

    if (rc != 0) {
        return rc;
    }
    json_w_begin(&w, &rest);
    JSON_EACH (m, json_root(doc)) {
        if (!str_eq(m->key, name)) {
            json_w_keystr(&w, m->key);
            json_w_value(&w, m);
        }
    }
    json_w_end(&w);
    return str_copy(j->labels, sizeof j->labels, buf_str(&rest));
}

/* The job's own value is unknown. Any value that differs from the run's does as well. */
static int remove_option(struct job *j, struct str name)
{
    struct str option = STR("");
    uint64_t index;

    (void)str_split(&name, '.', &option);
    j->limits.memory_bytes += str_eqs(option, "memory");
    j->limits.cpus_milli += str_eqs(option, "cpus");
    j->limits.timeout_ms += str_eqs(option, "timeout");
    j->policy.priority += str_eqs(option, "priority");
    if (name.n == 0) {
        if (str_eqs(option, "command")) {
            job_list_add(&j->command, STR(""));
        }
        return 0;
    }
    if (str_eqs(option, "env")) {
        blank_entry(&j->env, name, '=');
    } else if (str_eqs(option, "require")) {
        blank_entry(&j->require, name, '\0');
    } else if (str_eqs(option, "args") && !job_list_has(&j->given, "command") &&
               str_u64(name, &index) == 0) {
        while (j->command.n > index) {
            mem_free(j->command.v[--j->command.n]);
        }
    }
    return str_eqs(option, "labels") ? remove_label(j, name) : 0;
}

int job_remove_given(struct job *j, const struct run *r)
{
    const bool is_of_trigger = r->trigger != RUN_TRIGGER_API && job_list_has(&j->given, "trigger");
    int rc = 0;

    if (j->given.n == 0 && j->variant != r->variant) {
        return -ENOENT; /* a release before 0.5.0 stored the options without their names */
    }
    job_list_release(&j->context);
    for (size_t i = 0; rc == 0 && i < j->given.n; i++) {
        const struct str name = str_of(j->given.v[i]);
        if (!is_of_trigger || str_starts(name, "env.HOOK_") || str_starts(name, "env.CE_")) {
            rc = remove_option(j, name);
        }
    }
    return rc;
}

static bool has_given_variant(const struct job *j)
{
    for (size_t i = 0; i < j->given.n; i++) {
        struct str name = str_of(j->given.v[i]);
        struct str option = STR("");
        (void)str_split(&name, '.', &option);
        if (str_among(option, "env args command cpus")) {
            return true;
        }
    }
    return false;
}

bool job_matches_revision(const struct job *j, const struct run *r, const struct job *revision)
{
    /* A run that was made from a stored document, as that of a batch, has its options hashed in. */
    const bool is_unknown = r->variant == 0 || (r->variant == j->variant && has_given_variant(j));

    return strcmp(j->image, revision->image) == 0 &&
           (is_unknown || r->variant == revision->variant);
}
