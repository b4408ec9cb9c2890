/* Parses "secrets" of a job document: either ["name", …], or an object whose values are "file",
 * {"env": "VARIABLE"} or {"at": "~/.pgpass", "mode": "0600"}. Entries are kept as "name=file",
 * sorted by name. A secret for a variable gets the file name "agent.env.VARIABLE", so that releases
 * before 0.3.0, which only know files, keep it and pass it on. */
#include <stdio.h>
#include <string.h>

#include "agent/jobs/document/job_parse_internal.h"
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

/* Takes the secret's name from `entry` ("name=file") and looks it up in a list of "name=value".
 * Returns the value, or an empty string. */
static struct str value_for(const struct job_list *l, const char *entry)
{
    struct str wanted;
    struct str name;

    (void)job_secret_file(entry, &wanted);
    for (size_t i = 0; i < l->n; i++) {
        const struct str value = job_secret_file(l->v[i], &name);
        if (str_eq(name, wanted)) {
            return value;
        }
    }
    return STR("");
}

struct str job_secret_place(const struct job *j, const char *entry)
{
    return value_for(&j->secret_places, entry);
}

/* Parses three octal digits, with an optional leading 0. Returns 0 if the text is invalid or the
 * mode does not let the owner read. */
static uint16_t mode_parse(struct str text)
{
    uint64_t mode;

    text = text.n == 4 && text.p[0] == '0' ? str_slice(text, 1, 3) : text;
    return text.n == 3 && str_octal_u64(text, &mode) == 0 && (mode & 0400) != 0 ? (uint16_t)mode
                                                                                : 0;
}

/* Returns the file mode that the document gives this secret, or 0. A secret in the home directory
 * defaults to 0400, because programs such as libpq refuse a file that others can read. */
uint16_t job_secret_mode(const struct job *j, const char *entry)
{
    const uint16_t mode = mode_parse(value_for(&j->secret_modes, entry));

    return mode == 0 && str_starts(job_secret_place(j, entry), "~/") ? 0400 : mode;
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

/* Returns a message if the secret's name or file name is invalid or taken, otherwise NULL. */
static const char *secret_problem(const struct job_list *l, struct str name, struct str file)
{
    if (!job_name_ok(name) || !job_name_ok(file)) {
        return "a secret's name and its file's are letters, digits, '.', '_', '-', and begin with "
               "a letter or digit";
    }
    return file_taken(l, file) ? "two secrets have the same file name or variable" : NULL;
}

/* Parses {"env": "DB_PASSWORD"} and writes the matching file name to dst. Returns NULL on success,
 * otherwise a message, or "" if the problem was recorded already. */
static const char *secret_env(struct job_parse *p, const char *field, const struct json *v,
                              char dst[JOB_NAME_MAX + 1], struct str *ret_file)
{
    static const char letters[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789";
    struct str name;

    if (v->type != JSON_OBJECT || v->count != 1 || !json_str(json_get(v, "env"), &name)) {
        return "must be a file's name, or {\"env\": \"VARIABLE\"}, or an object with \"at\" and \"mode\"";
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

/* Parses a secret's "mode" into job.secret_modes. YAML reads 0600 as the number 600, so a number's
 * decimal digits are taken as octal digits. */
static void secret_mode(struct job_parse *p, const char *field, struct str name,
                        const struct json *v)
{
    char digits[24];
    struct str text = STR("");
    int64_t number;

    if (json_int(v, &number)) {
        (void)snprintf(digits, sizeof digits, "%lld", (long long)number);
        text = str_of(digits);
    } else {
        (void)json_str(v, &text);
    }
    const unsigned mode = mode_parse(text);
    (void)snprintf(digits, sizeof digits, "%04o", mode);
    if (mode == 0) {
        job_parse_bad(p, field, "\"mode\" must be octal and let the owner read, such as \"0600\"");
    } else {
        job_env_set(&p->j->secret_modes, name, str_of(digits));
    }
}

static void secret_place(struct job_parse *p, const char *field, struct str name,
                         const struct json *v)
{
    struct str at = STR("");
    const char *why = json_str(v, &at) ? needs_secret_place_problem(at) : "must be a path";

    why = why == NULL && file_taken(&p->j->secret_places, at)
              ? "is already the path of another secret"
              : why;
    if (why != NULL) {
        job_parse_bad(p, field, "\"at\" %s", why);
    } else {
        job_env_set(&p->j->secret_places, name, at);
    }
}

/* Parses {"at": …, "mode": …}. Returns false if v has another form. */
static bool secret_as_file(struct job_parse *p, const char *field, const struct json *v)
{
    const struct json *at = json_get(v, "at");
    const struct json *mode = json_get(v, "mode");
    const size_t known = (at != NULL ? 1U : 0U) + (mode != NULL ? 1U : 0U);

    if (known == 0 || known != v->count) {
        return false;
    }
    if (at != NULL) {
        secret_place(p, field, v->key, at);
    }
    if (mode != NULL) {
        secret_mode(p, field, v->key, mode);
    }
    return true;
}

void job_parse_secret_modes(struct job_parse *p, const struct json *v)
{
    for (const struct json *m = v->type == JSON_OBJECT ? v->child : NULL; m != NULL; m = m->next) {
        secret_mode(p, "secrets.mode", m->key, m);
    }
}

void job_parse_secret_places(struct job_parse *p, const struct json *v)
{
    for (const struct json *m = v->type == JSON_OBJECT ? v->child : NULL; m != NULL; m = m->next) {
        secret_place(p, "secrets.at", m->key, m);
    }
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
        } else if (map && secret_as_file(p, field, item)) {
            file = item->key;
        } else if (map) {
            why = secret_env(p, field, item, for_env, &file);
        }
        why = why == NULL ? secret_problem(l, map ? item->key : file, file) : why;
        if (why != NULL) {
            if (why[0] != '\0') { /* "" means that the problem was recorded already */
                job_parse_bad(p, field, "%s", why);
            }
        } else {
            job_env_set(l, map ? item->key : file, file);
        }
    }
}

/* Writes the secret's "at" and "mode". Returns false, and writes nothing, if it has neither. */
static bool w_file_options(struct json_w *w, const struct job *j, const char *entry)
{
    const struct str at = job_secret_place(j, entry);
    const struct str mode = value_for(&j->secret_modes, entry);

    if (at.n + mode.n == 0) {
        return false;
    }
    json_w_obj(w);
    if (at.n != 0) {
        json_kv_str(w, "at", at);
    }
    if (mode.n != 0) {
        json_kv_str(w, "mode", mode);
    }
    json_w_end(w);
    return true;
}

void job_w_secrets(struct json_w *w, const struct job *j, bool shown)
{
    const struct job_list *secrets = &j->secrets;
    bool same = !shown || j->secret_modes.n + j->secret_places.n == 0;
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
        } else if (!shown || !w_file_options(w, j, secrets->v[i])) {
            json_w_str(w, file);
        }
    }
    json_w_end(w);
}
