/* The field "callers" of a job's document: the run options that a submit-only token may set. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"

enum { CALLERS_MAX = 64, CALLER_BYTES_MAX = 256 };

/* The options that "callers" may list. For env and labels it may also list single members, such as
 * "env.Q". */
static const struct {
    const char *name;
    bool has_members;
    bool is_default; /* callers may set it if the document has no "callers" */
} options[] = {
    { "args", false, false },    { "command", false, false },  { "env", true, false },
    { "labels", true, true },    { "memory", false, false },   { "cpus", false, false },
    { "timeout", false, false }, { "priority", false, false }, { "require", false, false },
    { "delay", false, true },    { "at", false, true },        { "size", false, false },
};

/* Returns the option's index in `options`, or ARRAY_LEN(options) if it is unknown. *ret_member gets
 * the text after the dot. */
static size_t find_option(struct str text, struct str *ret_member)
{
    size_t i = 0;

    *ret_member = text;
    struct str name = { 0 };
    bool has_member = str_find(text, '.') >= 0;
    (void)str_split(ret_member, '.', &name);
    while (i < ARRAY_LEN(options) &&
           (!str_eqs(name, options[i].name) || (has_member && !options[i].has_members))) {
        i++;
    }
    return has_member && ret_member->n == 0 ? ARRAY_LEN(options) : i;
}

static void say_unknown(struct job_parse *p, const char *where, struct str text)
{
    const char *best = NULL;

    for (size_t i = 0; i < ARRAY_LEN(options); i++) {
        best = str_nearer(text, best, options[i].name);
    }
    if (best != NULL) {
        job_parse_bad(p, where, "no option of a run has this name; did you mean \"%s\"?", best);
    } else {
        job_parse_bad(p, where, "must be an option of a run: args, env, env.NAME, timeout, ...");
    }
}

void job_parse_callers(struct job_parse *p, const struct json *v)
{
    struct job_list *l = &p->j->callers;

    if (!job_parse_list(p, "callers", v, CALLERS_MAX, CALLER_BYTES_MAX, l)) {
        return;
    }
    p->j->has_callers = true;
    /* A stored document is not checked: a newer agent may know more options. */
    for (size_t i = 0; i < l->n && !p->stored; i++) {
        char where[32];
        struct str member;
        if (find_option(str_of(l->v[i]), &member) == ARRAY_LEN(options)) {
            (void)snprintf(where, sizeof where, "callers[%zu]", i);
            say_unknown(p, where, str_of(l->v[i]));
        }
    }
}

/* May a submit-only token set this member of options[option], such as one variable of "env"? An
 * empty member means the whole option. */
static bool may_set(const struct job *j, size_t option, struct str member)
{
    bool may = !j->has_callers && options[option].is_default;

    for (size_t i = 0; i < j->callers.n; i++) {
        struct str listed;
        may = may || (find_option(str_of(j->callers.v[i]), &listed) == option &&
                      (listed.n == 0 || str_eq(listed, member)));
    }
    return may;
}

static int refuse(const struct job *j, const char *option, struct str member, struct err *e)
{
    AUTO_BUF struct buf may = BUF_INIT(ERR_TEXT_MAX);

    for (size_t i = 0; i < j->callers.n; i++) {
        (void)buf_addf(&may, "%s%s", may.len != 0 ? ", " : "", j->callers.v[i]);
    }
    for (size_t i = 0; i < ARRAY_LEN(options) && !j->has_callers; i++) {
        if (options[i].is_default) {
            (void)buf_addf(&may, "%s%s", may.len != 0 ? ", " : "", options[i].name);
        }
    }
    return err_say(e, -EPERM, "job '%s' does not let callers set %s%s%.*s; they may set %s",
                   j->name, option, member.n != 0 ? "." : "", STR_ARG(str_slice(member, 0, 60)),
                   may.len != 0 ? buf_cstr(&may) : "nothing");
}

int job_callers_check(const struct job *j, struct str text, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = job_json_parse(text, &doc, NULL);

    if (rc != 0 || json_root(doc)->type != JSON_OBJECT) {
        return 0;
    }
    JSON_EACH (v, json_root(doc)) {
        struct str unused;
        size_t i = str_find(v->key, '.') < 0 ? find_option(v->key, &unused) : ARRAY_LEN(options);
        if (i == ARRAY_LEN(options) || v->type == JSON_NULL) {
            continue;
        }
        if (!options[i].has_members || v->type != JSON_OBJECT) {
            rc = may_set(j, i, STR("")) ? 0 : refuse(j, options[i].name, STR(""), e);
        } else {
            JSON_EACH (member, v) {
                rc = rc != 0 || may_set(j, i, member->key)
                         ? rc
                         : refuse(j, options[i].name, member->key, e);
            }
        }
        if (rc != 0) {
            return rc;
        }
    }
    return 0;
}

void job_take_callers(struct job *j, const struct json *v)
{
    struct job_list l = { 0 };
    struct str s;

    if (v == NULL || v->type != JSON_ARRAY) {
        return;
    }
    JSON_EACH (item, v) {
        if (l.n < CALLERS_MAX && json_str(item, &s)) {
            job_list_add(&l, s);
        }
    }
    job_list_release(&j->callers);
    j->callers = l;
    j->has_callers = true;
}
