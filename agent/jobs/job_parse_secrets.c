/* "secrets" of a job document: ["name", …], or {"name": "file", "other": {"env": "VARIABLE"}}. Kept
 * as "name=file", sorted by name. One that is a variable has a file of a name that says so:
 * releases before 0.3.0, which know files only, keep it and pass it on. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"

struct str job_secret_file(const char *entry, struct str *ret_name)
{
    const char *eq = strchrnul(entry, '=');

    *ret_name = (struct str){ entry, (size_t)(eq - entry) };
    return str_of(*eq != '\0' ? eq + 1 : eq);
}

static const char env_prefix[] = "agent.env.";
enum { ENV_NAME_MAX = JOB_NAME_MAX - (int)sizeof env_prefix + 1 };

struct str job_secret_env(const char *entry)
{
    struct str name;
    struct str file = job_secret_file(entry, &name);

    return str_starts(file, env_prefix) ? str_slice(file, sizeof env_prefix - 1, SIZE_MAX)
                                        : (struct str){ 0 };
}

static bool file_taken(const struct job_list *l, struct str file)
{
    for (size_t i = 0; i < l->n; i++) {
        struct str name;
        if (str_eq(job_secret_file(l->v[i], &name), file)) {
            return true;
        }
    }
    return false;
}

/* What is wrong with one of them, or NULL. */
static const char *secret_problem(const struct job_list *l, struct str name, struct str file)
{
    if (!job_name_ok(name) || !job_name_ok(file)) {
        return "a secret's name and its file's are letters, digits, '.', '_', '-', and begin with "
               "a letter or digit";
    }
    return file_taken(l, file) ? "its file's name, or its variable's, is there twice" : NULL;
}

/* {"env": "DB_PASSWORD"}: the file's name for it into dst. NULL: fine, or what is wrong. */
static const char *secret_env(struct job_parse *p, const char *field, const struct json *v,
                              char dst[JOB_NAME_MAX + 1], struct str *ret_file)
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789";
    struct str name;

    if (v->type != JSON_OBJECT || v->count != 1 || !json_str(json_get(v, "env"), &name)) {
        return "must be a file's name, or {\"env\": \"VARIABLE\"}";
    }
    bool ok = name.n != 0 && name.n <= ENV_NAME_MAX && (name.p[0] < '0' || name.p[0] > '9');
    for (size_t i = 0; ok && i < name.n; i++) {
        ok = name.p[i] != '\0' && strchr(letters, name.p[i]) != NULL;
    }
    if (!ok) {
        return "a secret's variable has 1 to 53 letters, digits and '_', and no digit first";
    }
    (void)snprintf(dst, JOB_NAME_MAX + 1, "%s%.*s", env_prefix, STR_ARG(name));
    *ret_file = str_of(dst);
    return job_parse_env_name(p, field, name) ? NULL : "";
}

void job_parse_secrets(struct job_parse *p, const struct json *v)
{
    struct job_list *l = &p->j->secrets;
    bool map = v->type == JSON_OBJECT;
    size_t i = 0;

    job_list_release(l);
    if (!map && v->type != JSON_ARRAY) {
        job_parse_bad(p, "secrets",
                      "must be a list of names, or an object of names and file names");
        return;
    }
    if (v->count > JOB_SECRETS_MAX) {
        job_parse_bad(p, "secrets", "has more than %d secrets", JOB_SECRETS_MAX);
        return;
    }
    JSON_EACH (item, v) {
        char field[32];
        char for_env[JOB_NAME_MAX + 1];
        struct str file = { 0 };
        const char *why = map ? NULL : "must be a string";
        (void)snprintf(field, sizeof field, "secrets[%zu]", i++);
        if (json_str(item, &file)) {
            why = NULL;
        } else if (map) {
            why = secret_env(p, field, item, for_env, &file);
        }
        why = why == NULL ? secret_problem(l, map ? item->key : file, file) : why;
        if (why != NULL) {
            if (why[0] != '\0') { /* else it was said */
                job_parse_bad(p, field, "%s", why);
            }
        } else if (job_env_set(l, map ? item->key : file, file) != 0) {
            p->r = -ENOMEM;
            return;
        }
    }
}

void job_w_secrets(struct json_w *w, const struct job_list *secrets, bool shown)
{
    bool same = true;
    struct str name;

    for (size_t i = 0; i < secrets->n; i++) {
        same = str_eq(job_secret_file(secrets->v[i], &name), name) && same;
    }
    json_w_key(w, "secrets");
    if (same) {
        json_w_arr(w);
    } else {
        json_w_obj(w);
    }
    for (size_t i = 0; i < secrets->n; i++) {
        struct str file = job_secret_file(secrets->v[i], &name);
        struct str env = shown ? job_secret_env(secrets->v[i]) : (struct str){ 0 };
        if (!same) {
            json_w_keystr(w, name);
        }
        if (env.n != 0) {
            json_w_obj(w);
            json_kv_str(w, "env", env);
            json_w_end(w);
        } else {
            json_w_str(w, file);
        }
    }
    json_w_end(w);
}
