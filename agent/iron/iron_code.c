/* Converts an uploaded IronWorker code package to a job document, and a job document back to
 * IronWorker's JSON object for a code package. */
#include <errno.h>

#include "agent/iron/iron.h"
#include "agent/jobs/job_retry.h"

enum { PRIORITY_STEP = 50, RETRIES_MAX = 100, AT_ONCE_MAX = 100000 };

int iron_upload_name(const struct json *data, struct str *ret, struct err *e)
{
    struct str name = STR("");
    int rc = iron_read_text(data, "name", JOB_IRON_NAME_MAX, &name, e);

    if (rc == 0 && name.n == 0) {
        rc = iron_read_text(data, "image", JOB_IMAGE_MAX, &name, e);
        const ptrdiff_t digest = str_find(name, '@');
        name = digest >= 0 ? str_slice(name, 0, (size_t)digest) : name;
        const ptrdiff_t tag = str_rfind(name, ':');
        name = tag > str_rfind(name, '/') ? str_slice(name, 0, (size_t)tag) : name;
    }
    if (rc == 0 && name.n == 0) {
        return err_say(e, -EINVAL, "name: is required if there is no image");
    }
    *ret = name;
    return rc;
}

/* Copies the old job's members that an upload cannot set, such as memory, secrets or triggers added
 * with `agent apply`. */
static int keep_members(struct json_w *w, const struct job *old, const struct settings *settings,
                        struct err *e)
{
    static const char uploaded[] = "image command env retries concurrency priority iron";
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w shown;

    json_w_begin(&shown, &text);
    job_to_json(&shown, old, settings);
    json_w_end(&shown);
    if (buf_error(&text) != 0 || json_parse(text.data, text.len, NULL, &doc, NULL) != 0) {
        return err_set(e, -E2BIG, "cannot build the job's document");
    }
    json_w_members(w, json_root(doc), uploaded);
    return 0;
}

static int write_env(struct json_w *w, const struct json *env, struct err *e)
{
    if (env == NULL || env->type == JSON_NULL || (env->type == JSON_ARRAY && env->count == 0)) {
        return 0; /* PHP writes an empty map as [] */
    }
    if (env->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "env_vars: must be an object, not %s",
                       json_type_name(env->type));
    }
    json_kv_obj(w, "env");
    JSON_EACH (v, env) {
        if (v->type != JSON_NULL) {
            json_w_member(w, v);
        }
    }
    json_w_end(w);
    return 0;
}

static int write_policy(struct json_w *w, const struct json *data, struct err *e)
{
    uint64_t retries = 0;
    uint64_t delay_s = 0;
    uint64_t at_once = 0;
    int priority = 0;
    int rc = iron_read_count(data, "retries", RETRIES_MAX, &retries, e);

    rc = rc != 0 ? rc : iron_read_count(data, "retries_delay", JOB_IRON_MAX_DELAY_S, &delay_s, e);
    rc = rc != 0 ? rc : iron_read_count(data, "max_concurrency", AT_ONCE_MAX, &at_once, e);
    iron_read_priority(data, "default_priority", &priority);
    json_kv_obj(w, "retries");
    json_kv_u64(w, "max", retries);
    json_kv_u64(w, "delay", delay_s);
    /* job_starts_once() knows a code by these three */
    json_kv_u64(w, "max_delay", JOB_IRON_MAX_DELAY_S);
    json_kv_u64(w, "backoff", 1);
    json_kv_u64(w, "jitter", 0);
    json_w_end(w);
    json_kv_u64(w, "concurrency", at_once);
    json_kv_int(w, "priority", (int64_t)priority * PRIORITY_STEP);
    return rc;
}

static void write_text(struct json_w *w, const char *key, struct str text)
{
    if (text.n != 0) {
        json_kv_str(w, key, text);
    }
}

static int write_program(struct json_w *w, const struct iron_project *p, const struct json *data,
                         struct str instead, struct err *e)
{
    static const char *const said[] = { "image", "runtime", "stack", "file_name" };
    AUTO_BUF struct buf config = BUF_INIT(JOB_IRON_CONFIG_MAX);
    struct str name = STR("");
    struct str image = STR("");
    struct str command = STR("");
    int rc = iron_upload_name(data, &name, e);

    rc = rc != 0 ? rc : iron_read_text(data, "image", JOB_IMAGE_MAX, &image, e);
    rc = rc != 0 ? rc : iron_read_text(data, "command", JOB_ARG_BYTES_MAX, &command, e);
    rc = rc != 0 ? rc : iron_read_blob(data, "config", &config, e);
    rc = rc != 0 ? rc : write_env(w, json_get(data, "env_vars"), e);
    write_text(w, "image", instead.n != 0 ? instead : image);
    if (rc == 0 && str_trim(command).n != 0) {
        json_w_key(w, "command");
        rc = iron_command_write(w, str_trim(command), e);
    }
    json_kv_obj(w, "iron");
    json_kv_cstr(w, "project", p->id);
    write_text(w, "prefix", str_of(p->prefix));
    write_text(w, "name", name);
    write_text(w, "command", command);
    write_text(w, "config", buf_str(&config));
    for (size_t i = 0; instead.n != 0 && i < ARRAY_LEN(said); i++) {
        write_text(w, said[i], str_of(json_text(data, said[i])));
    }
    json_w_end(w);
    return rc;
}

int iron_upload_document(const struct iron_project *p, const struct json *data, struct str image,
                         const struct job *old, const struct settings *settings, struct buf *out,
                         struct err *e)
{
    static const char *const networks[] = { [SETTINGS_NETWORK_NONE] = "none",
                                            [SETTINGS_NETWORK_HOST] = "host",
                                            [SETTINGS_NETWORK_NAT] = "nat" };
    struct json_w w;

    json_w_begin(&w, out);
    int rc = write_program(&w, p, data, image, e);
    rc = rc != 0 ? rc : write_policy(&w, data, e);
    if (old != NULL) {
        rc = rc != 0 ? rc : keep_members(&w, old, settings, e);
    } else {
        json_kv_cstr(&w, "network", networks[settings->iron.network]);
    }
    if (old == NULL || !old->has_callers) {
        json_kv_raw(&w, "callers",
                    STR("[\"labels\",\"delay\",\"at\",\"priority\",\"timeout\",\"require\"]"));
    }
    json_w_end(&w);
    if (rc == 0 && buf_error(out) == -ENOBUFS) {
        return err_say(e, -EINVAL, "the code package's settings are larger than %zu bytes",
                       out->max);
    }
    return rc;
}

/* ---- from a job to an IronWorker code package ---- */

static void write_count(struct json_w *w, const char *key, uint64_t n)
{
    if (n != 0) {
        json_kv_u64(w, key, n);
    }
}

static void write_settings(struct json_w *w, const struct job *job, const struct job_iron *iron)
{
    json_kv_u64(w, "rev", job->revision);
    write_text(
        w, "image",
        str_of(iron->runtime[0] != '\0' || iron->image[0] != '\0' ? iron->image : job->image));
    write_text(w, "runtime", str_of(iron->runtime));
    write_text(w, "stack", str_of(iron->stack));
    write_text(w, "file_name", str_of(iron->file_name));
    write_text(w, "command", str_of(iron->command));
    write_count(w, "max_concurrency", job->policy.concurrency);
    write_count(w, "retries", job->policy.retries_max);
    write_count(w, "retries_delay",
                job->policy.retries_max != 0 ? job->policy.retry_delay_ms / 1000 : 0);
    write_count(w, "default_priority", job->policy.priority / PRIORITY_STEP);
    write_text(w, "config", iron->config);
    if (job->env.n != 0) {
        json_kv_obj(w, "env_vars");
        for (size_t i = 0; i < job->env.n; i++) {
            struct str value = str_of(job->env.v[i]);
            struct str name = STR("");
            (void)str_split(&value, '=', &name);
            json_w_keystr(w, name);
            json_w_str(w, value);
        }
        json_w_end(w);
    }
}

void iron_code_write(struct json_w *w, const struct iron_project *p, const struct job *job,
                     const struct job *newest)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    const struct job *code = newest != NULL ? newest : job;
    char name[IRON_NAME_CAP];
    char id[IRON_ID_CAP];
    char revision[IRON_ID_CAP];

    job_iron_read(job, &iron);
    iron_code_name(p, code->name, code, name);
    iron_code_id(str_of(code->name), code->created_us, 0, id);
    iron_code_id(str_of(code->name), code->created_us, job->revision, revision);
    json_w_obj(w);
    json_kv_cstr(w, "id", newest != NULL ? revision : id);
    json_kv_cstr(w, "project_id", p->id);
    json_kv_cstr(w, "name", name);
    write_settings(w, job, &iron);
    iron_write_time(w, "created_at", newest != NULL ? job->updated_us : job->created_us);
    if (newest != NULL) {
        json_kv_cstr(w, "code_id", id);
        iron_write_time(w, "updated_at", job->updated_us);
    } else {
        iron_write_time(w, "latest_change", job->updated_us);
        json_kv_cstr(w, "latest_history_id", revision);
    }
    json_w_end(w);
}
