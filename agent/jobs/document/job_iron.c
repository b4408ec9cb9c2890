/* Parses and reads the member "iron" of a job document (job_iron.h). */
#include "agent/jobs/job_iron.h"

#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "common/mem.h"

/* The members of "iron" and their size limits, in the order of the normalised form. */
static const struct {
    const char *name;
    size_t max;
} members[] = {
    { "project", JOB_IRON_PROJECT_MAX }, { "prefix", JOB_NAME_MAX },
    { "name", JOB_IRON_NAME_MAX },       { "command", JOB_ARG_BYTES_MAX },
    { "config", JOB_IRON_CONFIG_MAX },   { "image", JOB_IMAGE_MAX },
    { "runtime", JOB_LABEL_TEXT_MAX },   { "stack", JOB_LABEL_TEXT_MAX },
    { "file_name", JOB_IRON_NAME_MAX },
};

bool job_iron_project_ok(struct str id)
{
    static const char letters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    bool ok = id.n != 0 && id.n <= JOB_IRON_PROJECT_MAX;

    for (size_t i = 0; ok && i < id.n; i++) {
        ok = str_find(str_of(letters), id.p[i]) >= 0;
    }
    return ok;
}

static void check_member(struct job_parse *p, const struct json *v)
{
    char field[64];
    char shown[48];
    struct str text;

    run_set_text(shown, sizeof shown, v->key);
    (void)snprintf(field, sizeof field, "iron.%s", shown);
    for (size_t i = 0; i < ARRAY_LEN(members); i++) {
        if (str_eqs(v->key, members[i].name)) {
            if (!json_str(v, &text) || text.n > members[i].max) {
                job_parse_bad(p, field, "must be a string of %zu bytes at most", members[i].max);
            }
            return;
        }
    }
    if (!p->stored) {
        job_parse_bad(p, field, "is not known");
    }
}

void job_parse_iron(struct job_parse *p, const struct json *v)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);
    struct json_w w;

    if (v->type != JSON_OBJECT) {
        job_parse_bad(p, "iron", "must be an object, not %s", json_type_name(v->type));
        return;
    }
    JSON_EACH (member, v) {
        check_member(p, member);
    }
    if (!job_iron_project_ok(str_of(json_text(v, "project")))) {
        job_parse_bad(p, "iron.project", "must be 1 to %d letters, digits, '.', '_', '-'",
                      JOB_IRON_PROJECT_MAX);
    }
    if (!str_starts(p->name, json_text(v, "prefix"))) {
        job_parse_bad(p, "iron.prefix", "must be the beginning of the job's name");
    }
    json_w_begin(&w, &text);
    for (size_t i = 0; i < ARRAY_LEN(members); i++) {
        if (json_text(v, members[i].name)[0] != '\0') {
            json_kv_cstr(&w, members[i].name, json_text(v, members[i].name));
        }
    }
    json_w_end(&w);
    if (buf_error(&text) != 0) {
        job_parse_bad(p, "iron", "is longer than %d bytes", JOB_TEXT_MAX);
    }
    p->j->iron = buf_take(&text);
}

void job_parse_check_iron(struct job_parse *p)
{
    bool taken = p->j->secrets.n > JOB_SECRETS_MAX - 2;
    struct str name;

    for (size_t i = 0; i < p->j->secrets.n; i++) {
        taken = taken || str_among(job_secret_file(p->j->secrets.v[i], &name),
                                   JOB_IRON_CONFIG_FILE " " JOB_IRON_PAYLOAD_FILE);
    }
    if (taken && p->j->iron != NULL) {
        job_parse_bad(
            p, "secrets",
            "\"iron\" reserves the file names %s and %s, and two of the %d secrets that a job may have",
            JOB_IRON_CONFIG_FILE, JOB_IRON_PAYLOAD_FILE, JOB_SECRETS_MAX);
    }
}

void job_iron_read(const struct job *j, struct job_iron *ret)
{
    struct json_doc *doc = NULL;

    if (j->iron != NULL) {
        INSIST(json_parse(j->iron, strlen(j->iron), NULL, &doc, NULL) == 0); /* we wrote it */
    }
    const struct json *root = doc != NULL ? json_root(doc) : NULL;
    *ret = (struct job_iron){ .doc = doc,
                              .project = json_text(root, "project"),
                              .prefix = json_text(root, "prefix"),
                              .name = json_text(root, "name"),
                              .command = json_text(root, "command"),
                              .image = json_text(root, "image"),
                              .runtime = json_text(root, "runtime"),
                              .stack = json_text(root, "stack"),
                              .file_name = json_text(root, "file_name"),
                              .config = str_of(json_text(root, "config")) };
}

void job_iron_release(struct job_iron *iron)
{
    iron->doc = json_free(iron->doc);
}

/* The next two functions may search with strstr(): in normalised JSON a quote inside a string is
 * escaped, so string contents cannot match. */
bool job_iron_has_config(const struct job *j)
{
    return j->iron != NULL && j->worker.speaks == JOB_NO_WORKER &&
           strstr(j->iron, ",\"config\":\"") != NULL;
}

bool job_is_task(const struct job *j)
{
    return j->iron != NULL || strstr(j->labels, "\"" JOB_IRON_TASK_LABEL "\":\"") != NULL;
}
