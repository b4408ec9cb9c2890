/* Parses a whole job document, using the field table in job_fields.c. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/docker.h"
#include "common/document.h"
#include "common/map.h"
#include "common/mem.h"

enum { JOB_RETRIES_ASKED = 3 }; /* retries for exit code 75 if the document has no retries.max */

/* --- name, labels and profile key --- */

void job_parse_name(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (!job_parse_text(p, "name", v, JOB_NAME_MAX, &s)) {
        return;
    }
    if (p->mode == JOB_ONE_OFF) {
        job_parse_bad(p, "name", "a one-off has no name: PUT /v1/jobs/{job} registers a job");
    } else if (!str_eq(s, p->name)) {
        job_parse_bad(p, "name", "is '%.*s', but the request is about '%.*s'", SHORT_ARG(s),
                      SHORT_ARG(p->name));
    }
}

static bool label_ok(struct job_parse *p, const struct json *item)
{
    static const char letters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._/";
    char where[80];
    struct str s;
    bool ok = item->key.n != 0 && item->key.n <= JOB_LABEL_TEXT_MAX;

    (void)snprintf(where, sizeof where, "labels.%.*s", STR_ARG(str_slice(item->key, 0, 50)));
    for (size_t i = 0; ok && i < item->key.n; i++) {
        ok = strchr(letters, item->key.p[i]) != NULL;
    }
    if (!ok) {
        job_parse_bad(p, where, "a label's name has 1 to %d letters, digits, '-', '.', '_', '/'",
                      JOB_LABEL_TEXT_MAX);
    }
    if (!json_str(item, &s)) {
        job_parse_bad(p, where, "must be a string, not %s", json_type_name(item->type));
        return false;
    }
    if (s.n > JOB_LABEL_TEXT_MAX) {
        job_parse_bad(p, where, "has %zu bytes; the limit is %d", s.n, JOB_LABEL_TEXT_MAX);
        return false;
    }
    return ok;
}

struct labels {
    const struct json *v[2 * JOB_LABELS_MAX]; /* sorted by name */
    size_t n;
};

static void add_label(struct labels *l, const struct json *item)
{
    size_t at = l->n++;

    for (; at > 0 && str_cmp(item->key, l->v[at - 1]->key) < 0; at--) {
        l->v[at] = l->v[at - 1];
    }
    l->v[at] = item;
}

static bool has_member(const struct json *o, struct str name)
{
    bool found = false;

    JSON_EACH (item, o) {
        found = found || str_eq(item->key, name);
    }
    return found;
}

/* For an override, adds the job's labels to the run's labels. Where both have the same name, the
 * run's label wins. */
static void add_job_labels(struct job_parse *p, const struct json *v, struct labels *l,
                           struct json_doc **ret)
{
    const char *text = p->j->labels;

    if (p->mode != JOB_OVERRIDE || text[0] == '\0') {
        return;
    }
    INSIST(json_parse(text, strlen(text), NULL, ret, NULL) == 0); /* we wrote it */
    JSON_EACH (item, json_root(*ret)) {
        if (!has_member(v, item->key) && l->n < ARRAY_LEN(l->v)) {
            add_label(l, item);
        }
    }
}

void job_parse_description(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (!json_str(v, &s)) {
        job_parse_bad(p, "description", "must be a string, not %s", json_type_name(v->type));
        return;
    }
    if (!p->stored && s.n > JOB_DESCRIPTION_MAX) {
        job_parse_bad(p, "description", "has %zu bytes, and may have at most %d", s.n,
                      JOB_DESCRIPTION_MAX);
        return;
    }
    for (size_t i = 0; i < s.n; i++) {
        if (((unsigned char)s.p[i] < 0x20 && s.p[i] != '\n' && s.p[i] != '\t') || s.p[i] == 0x7f) {
            job_parse_bad(p, "description", "may hold no control characters but newlines and tabs");
            return;
        }
    }
    if (s.n != 0) {
        job_parse_copy(p, s, &p->j->description);
    }
}

void job_parse_labels(struct job_parse *p, const struct json *v)
{
    AUTO_BUF struct buf b = BUF_INIT(sizeof p->j->labels - 1);
    AUTO_JSON struct json_doc *of_job = NULL;
    struct labels l = { .n = 0 };
    struct json_w w;
    bool ok = true;

    if (v->type != JSON_OBJECT) {
        job_parse_bad(p, "labels", "must be an object of strings, not %s", json_type_name(v->type));
        return;
    }
    if (v->count > JOB_LABELS_MAX) {
        job_parse_bad(p, "labels", "has %zu labels; the limit is %d", v->count, JOB_LABELS_MAX);
        return;
    }
    JSON_EACH (item, v) {
        ok = label_ok(p, item) && ok;
        add_label(&l, item);
    }
    if (!ok) {
        return;
    }
    add_job_labels(p, v, &l, &of_job);
    if (l.n > JOB_LABELS_MAX) {
        job_parse_bad(p, "labels",
                      "together with the job's labels there are %zu labels; the limit is %d", l.n,
                      JOB_LABELS_MAX);
        return;
    }
    json_w_begin(&w, &b);
    for (size_t i = 0; i < l.n; i++) {
        json_w_keystr(&w, l.v[i]->key);
        json_w_str(&w, l.v[i]->u.s);
    }
    json_w_end(&w);
    if (buf_error(&b) != 0) {
        job_parse_bad(p, "labels", "are longer than %zu bytes of JSON together",
                      sizeof p->j->labels - 1);
    } else {
        (void)str_copy(p->j->labels, sizeof p->j->labels, l.n != 0 ? buf_str(&b) : STR(""));
    }
}

void job_parse_profile(struct job_parse *p, const struct json *v)
{
    struct job_problem bad;

    if (job_parse_profile_key(v, p->j, &bad) != 0) {
        job_parse_bad(p, bad.field, "%s", bad.detail);
    }
}

/* --- triggers and call-backs --- */

/* Checks the value's type and keeps it in *dst as compact JSON, formatted by `write`.
 * agent/triggers interprets the content. */
static void get_raw(struct job_parse *p, const char *field, const struct json *v,
                    enum json_type type, void (*write)(struct json_w *w, const struct json *v),
                    char **dst)
{
    AUTO_BUF struct buf b = BUF_INIT(JOB_TRIGGERS_MAX);
    struct json_w w;

    if (v->type != type) {
        job_parse_bad(p, field, "must be %s, not %s", json_type_name(type),
                      json_type_name(v->type));
        return;
    }
    json_w_init(&w, &b, false);
    write(&w, v);
    if (buf_error(&b) != 0) {
        job_parse_bad(p, field, "is longer than %d bytes", JOB_TRIGGERS_MAX);
    } else {
        mem_free(*dst);
        *dst = v->count != 0 ? buf_take(&b) : NULL;
    }
}

void job_parse_triggers(struct job_parse *p, const struct json *v)
{
    get_raw(p, "triggers", v, JSON_OBJECT, document_write_triggers, &p->j->triggers);
}

void job_parse_trigger_options(struct job_parse *p, const struct json *v)
{
    get_raw(p, "trigger_options", v, JSON_OBJECT, document_write_trigger_options,
            &p->j->trigger_options);
}

void job_parse_callbacks(struct job_parse *p, const struct json *v)
{
    get_raw(p, "callbacks", v, JSON_ARRAY, json_w_value, &p->j->callbacks);
}

void job_parse_trigger_ids(struct job_parse *p, const struct json *v)
{
    get_raw(p, "trigger_ids", v, JSON_OBJECT, json_w_value, &p->j->trigger_ids);
}

void job_parse_image_digest(struct job_parse *p, const struct json *v)
{
    struct str text;

    if (!json_str(v, &text) || digest_parse(text, &p->j->image_digest, NULL) != 0) {
        job_parse_bad(p, "image_digest", "must be a digest");
    }
}

void job_parse_delivery(struct job_parse *p, const struct json *v)
{
    get_raw(p, "delivery", v, JSON_OBJECT, json_w_value, &p->j->delivery);
}

/* --- the document --- */

/* The field description used for every limit of common/limits.h that has no row in job_fields. */
static const struct job_field limit_field = { .modes = M_DEFINES, .read = job_parse_limit };

static const struct job_field *find_field(const struct job_parse *p, struct str name,
                                          const struct job_field *table)
{
    JOB_FIELDS_EACH (f, table) {
        if ((f->modes != 0 || (p->stored && f->read != NULL)) && str_eq(name, f->row.name)) {
            return f;
        }
    }
    return p->within[0] == '\0' && limits_find(name) != NULL ? &limit_field : NULL;
}

/* Parses a field that has no parser function, according to the type in its row. */
static void read_by_type(struct job_parse *p, const struct job_field *f, const struct json *v)
{
    const struct fields_row *row = &f->row;
    void *at = (char *)p->j + row->at;
    struct str text;

    if (row->type == FIELDS_TEXT) {
        if (job_parse_text(p, row->name.p, v, row->size - 1, &text)) {
            (void)str_copy(at, row->size, text);
        }
        return;
    }
    if (row->type == FIELDS_BOOL) {
        job_parse_bool(p, row->name.p, v, at);
        return;
    }
    uint64_t value = fields_get(row, p->j);
    if (row->type == FIELDS_UINT) {
        job_parse_count(p, row->name.p, v, row->min, row->max, &value);
    } else if (f->is_duration) {
        job_parse_duration(p, row->name.p, v, row->min, row->max, &value);
    } else {
        INSIST(row->type == FIELDS_MILLI);
        job_parse_milli(p, row->name.p, v, row->min, row->max, &value);
    }
    fields_set(row, p->j, value);
}

static void unknown_field(struct job_parse *p, struct str name, const struct job_field *table)
{
    const char *best = NULL;
    char shown[64];

    if (p->problems->n == JOB_PROBLEMS_MAX) {
        p->problems->more++; /* the search for a similar name is slow, and nobody would read it */
        return;
    }
    run_set_text(shown, sizeof shown, name);
    const char *hint = p->within[0] == '\0' ? docker_hint(name) : NULL;
    if (p->within[0] == '\0' && str_eqs(name, "code")) {
        hint = "is handled by 'agent apply', which pushes that folder and sends \"image\" instead; "
               "a node cannot read your files";
    }
    if (hint != NULL) {
        job_parse_bad(p, shown, "%s", hint);
        return;
    }
    JOB_FIELDS_EACH (f, table) {
        best = (f->modes & BIT(p->mode)) != 0 ? str_nearer(name, best, f->row.name.p) : best;
    }
    for (const struct limits_row *r = limits_table; r->size != 0 && p->within[0] == '\0'; r++) {
        best = r->document != NULL ? str_nearer(name, best, r->document) : best;
    }
    if (best != NULL) {
        job_parse_bad(p, shown, "is not known; did you mean \"%s\"?", best);
    } else {
        job_parse_bad(p, shown, "is not known");
    }
}

bool job_is_reported_member(struct str member)
{
    return str_among(member,
                     "revision created_at updated_at queue_paused applied_by image_digest $schema");
}

static const char *explain_wrong_mode(const struct job_field *f, enum job_mode mode)
{
    if (f->modes == M_ONCE) {
        return "is only for a one-off run: a job is learned under its own name";
    }
    if (mode == JOB_OVERRIDE) {
        return "cannot be changed for one run of a registered job";
    }
    if (mode == JOB_ONE_OFF) {
        return "is only for a registered job, not for a one-off run";
    }
    return "is an option of a single run: pass it with the submit, not in the job's document";
}

void job_parse_fields(struct job_parse *p, const struct json *o, const struct job_field *table)
{
    JSON_EACH (v, o) {
        const struct job_field *f = find_field(p, v->key, table);
        if (f == NULL &&
            (p->stored || (p->mode == JOB_REGISTERED && job_is_reported_member(v->key)))) {
            continue; /* a field of a newer agent, or one that an API response added */
        } else if (f == NULL) {
            unknown_field(p, v->key, table);
        } else if (f->modes != 0 && (f->modes & BIT(p->mode)) == 0) {
            char name[64];
            run_set_text(name, sizeof name, v->key);
            job_parse_bad(p, name, "%s", explain_wrong_mode(f, p->mode));
        } else if (v->type == JSON_NULL) {
            continue; /* null counts as absent */
        } else if (f->read != NULL) {
            f->read(p, v);
        } else {
            read_by_type(p, f, v);
        }
    }
}

static void defaults(struct job *j, const struct settings_sandbox *s)
{
    j->limits = (struct run_limits){
        .memory_bytes = s->memory,
        .cpus_milli = s->cpus_milli,
        .pids = s->pids,
        .disk_bytes = s->disk_bytes,
        .timeout_ms = s->timeout_ms,
        .grace_ms = s->grace_ms,
    };
    if (s->network == SETTINGS_NETWORK_HOST && s->allow_host_network) {
        j->limits.network = RUN_NETWORK_HOST;
    } else if (s->network == SETTINGS_NETWORK_NAT && s->allow_nat) {
        j->limits.network = RUN_NETWORK_NAT;
    }
}

/* Returns the upper bounds that this node's settings put on a document. */
static struct run_limits most_of(const struct settings *s)
{
    return (struct run_limits){
        .memory_bytes = s->sandbox.memory_max,
        .disk_bytes = s->sandbox.disk_bytes,
        .timeout_ms = s->sandbox.timeout_max_ms,
    };
}

static void check_whole(struct job_parse *p)
{
    if (p->mode == JOB_REGISTERED && !job_name_ok(p->name)) {
        job_parse_bad(
            p, "name",
            "a job's name has 1 to %d letters, digits, '.', '_', '-' and begins with a letter "
            "or digit",
            JOB_NAME_MAX);
    }
    bool image_named = false;
    for (size_t i = 0; i < p->problems->n; i++) {
        image_named = image_named || strcmp(p->problems->items[i].field, "image") == 0;
    }
    if (p->j->image[0] == '\0' && !image_named) {
        job_parse_bad(p, "image", "is missing");
    }
    if (p->j->has_egress && p->j->limits.network != RUN_NETWORK_NAT && p->problems->n == 0) {
        job_parse_bad(p, "egress", "is only for \"network\": \"nat\"");
    }
    if (!p->stored && p->j->policy.concurrency_per_key != 0 && p->j->profile_key == NULL &&
        p->problems->n == 0) { /* release 0.2.0 sent documents without the profile_key */
        job_parse_bad(p, "concurrency_per_key",
                      "needs a profile_key, which says where a run's key comes from");
    }
    if (p->j->rate_per_key.starts != 0 && p->j->profile_key == NULL && p->problems->n == 0) {
        job_parse_bad(p, "rate_per_key",
                      "needs a profile_key, which says where a run's key comes from");
    }
    if (p->j->has_entrypoint && p->j->entrypoint.n == 0 && p->j->has_command &&
        p->j->command.n == 0) {
        job_parse_bad(p, "command", "is empty, and so is entrypoint: nothing would run");
    }
}

/* Checks that the normalised form takes at most half of JOB_TEXT_MAX. */
static int check_length(const struct job *j, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX / 2);
    struct job written = *j;

    written.trigger_ids = NULL; /* they are added to a document that has passed this check */
    job_to_text(&written, &text);
    if (buf_error(&text) == -ENOBUFS) {
        return err_say(e, -E2BIG, "the job document has over %d bytes with its defaults filled in",
                       JOB_TEXT_MAX / 2);
    }
    return buf_error(&text) == 0 ? 0
                                 : err_set(e, buf_error(&text), "cannot process the job document");
}

/* Sets the defaults in which a workflow step differs from other one-offs. */
static void prepare_step(struct job_parse *p, const struct json *root)
{
    struct str name;

    p->is_step = p->mode == JOB_ONE_OFF && json_str(json_get(root, "step"), &name);
    if (p->is_step && p->most.timeout_ms != 0) {
        p->j->limits.timeout_ms = p->most.timeout_ms; /* the step's caller waits, and can cancel */
    }
}

static int parse_tree(struct job_parse *p, const struct json *root, struct err *e)
{
    if (root->type != JSON_OBJECT) {
        job_parse_bad(p, "", "a job document is an object, not %s", json_type_name(root->type));
    } else {
        prepare_step(p, root);
        job_parse_fields(p, root, job_fields);
        job_parse_add_args(p);
        job_parse_check_data(p);
        job_parse_check_worker(p, root);
        job_parse_check_iron(p);
        job_parse_check_loopback(p);
        check_whole(p);
    }

    int r = job_problems_say(p->problems, e);
    return r != 0 || p->stored ? r : check_length(p->j, e);
}

/* Hashes the entrypoint, command, environment and `cpus` for job.variant. The result is never 0. */
static uint32_t variant_of(const struct job *j)
{
    const struct job_list *const lists[] = { &j->entrypoint, &j->command, &j->env };
    uint64_t hash = j->limits.cpus_milli;

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        for (size_t k = 0; k < lists[i]->n; k++) {
            hash = map_hash(hash, i, lists[i]->v[k], strlen(lists[i]->v[k]));
        }
    }
    return (uint32_t)hash | 1;
}

static int parse_into(struct job *j, struct job_parse *p, const struct json *root,
                      struct job **ret_job, struct err *e)
{
    p->j = j;
    p->within = "";
    if (p->mode != JOB_OVERRIDE) {
        j->policy = (struct run_policy){
            .retries_asked_max = JOB_RETRIES_ASKED,
            .retry_backoff_milli = 2000,
            .retry_jitter_milli = 200,
            .retry_delay_ms = 5000,
            .retry_max_delay_ms = 300000,
        };
    }
    if (p->mode == JOB_REGISTERED) {
        run_set_text(j->name, sizeof j->name, p->name);
    }
    int r = parse_tree(p, root, e);
    if (r != 0) {
        job_free(j);
        return r;
    }
    if (p->mode == JOB_REGISTERED) {
        j->variant = variant_of(j);
    }
    *ret_job = j;
    return 0;
}

int job_json_parse(struct str text, struct json_doc **ret, struct err *e)
{
    struct json_limits limits = { .depth_max = 8, .nodes_max = 8192 };
    int r = json_parse(text.p, text.n, &limits, ret, e);

    if (r == -EINVAL) {
        r = -EBADMSG;
        if (e != NULL) {
            e->code = r;
        }
    }
    return r;
}

int job_parse(struct str text, enum job_mode mode, struct str name, const struct job *base,
              const struct settings *settings, struct job **ret_job, struct job_problems *problems,
              struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    REQUIRE((mode == JOB_OVERRIDE) == (base != NULL));
    problems->n = problems->more = 0;
    problems->for_worker = false;
    if (text.n > JOB_DOCUMENT_MAX) {
        return err_say(e, -E2BIG, "the job document is larger than the limit of %d bytes",
                       JOB_DOCUMENT_MAX);
    }
    int r = job_json_parse(text, &doc, e);
    if (r != 0) {
        return r;
    }
    struct job *j = base != NULL ? job_dup(base) : mem_zalloc(sizeof *j);
    if (base == NULL) {
        defaults(j, &settings->sandbox);
    } else {
        name = str_of(base->name);
        j->triggers = mem_free(j->triggers); /* triggers belong to the job, not to a run */
        j->trigger_options = mem_free(j->trigger_options);
        job_list_release(&j->callers);
        j->has_callers = false;
    }
    struct job_parse p = { .problems = problems,
                           .mode = mode,
                           .name = name,
                           .text = text,
                           .host_network = settings->sandbox.allow_host_network,
                           .nat = settings->sandbox.allow_nat,
                           .memory_default = settings->sandbox.memory,
                           .disk_max = settings->sandbox.disk_max,
                           .cache_max = settings->caches.max_bytes,
                           .most = most_of(settings) };
    if (base != NULL) {
        job_note_given(j, base, json_root(doc));
    }
    return parse_into(j, &p, json_root(doc), ret_job, e);
}

int job_parse_stored(struct str text, struct job **ret_job, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct job_problems problems = { 0 };
    struct str name = { 0 };
    int r = job_json_parse(text, &doc, e);

    if (r != 0) {
        return r;
    }
    bool named = json_str(json_get(json_root(doc), "name"), &name);
    struct job *j = mem_zalloc(sizeof *j);
    struct job_parse p = {
        .stored = true,
        .host_network = true,
        .nat = true,
        .problems = &problems,
        .mode = named ? JOB_REGISTERED : JOB_ONE_OFF,
        .name = name,
    };
    return parse_into(j, &p, json_root(doc), ret_job, e);
}
