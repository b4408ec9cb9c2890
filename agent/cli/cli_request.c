/* Builds request bodies and interprets the node's responses. No I/O happens here. */
#include <errno.h>
#include <signal.h>

#include "agent/cli/cli_internal.h"
#include "agent/image/image.h"
#include "agent/jobs/run_detail.h"
#include "common/document.h"
#include "common/http1.h"
#include "common/insist.h"
#include "common/limits.h"

/* Appends "field: detail" for one element of the "errors" in an error response. Errors of the image
 * registry have "code" and "message" instead. */
static void add_error(const struct json *item, struct buf *text)
{
    struct str field = json_slice(item, "field");
    struct str why = json_slice(item, "detail");
    if (field.n > 0) {
        cli_text_safef(text, "%.*s: ", STR_ARG(field));
    } else if (why.n == 0) {
        why = json_slice(item, "message");
    }
    cli_text_safe(text, why);
}

/* Appends the elements of an error response's "errors" array to the message in `text`. Elements
 * that would make the message too long are left out, and "; and N more errors" counts them. */
static void add_errors(const struct json *errors, struct buf *text)
{
    /* The message must fit into a struct err together with that count, the HTTP status, and a
     * prefix that a caller may add, such as a file name. */
    enum { TEXT_MAX = ERR_TEXT_MAX - 112 };
    size_t left_out = 0;

    JSON_EACH (item, errors) {
        AUTO_BUF struct buf one = BUF_INIT(1024);
        add_error(item, &one);
        if (str_eq(buf_str(&one), buf_str(text))) {
            continue; /* skip an error that only repeats the response's summary */
        }
        if (left_out != 0 || (text->len > 0 && text->len + one.len > TEXT_MAX)) {
            left_out++;
        } else {
            (void)buf_addf(text, "%s%s", text->len > 0 ? "; " : "", buf_cstr(&one));
        }
    }
    if (left_out != 0) {
        (void)buf_addf(text, "; and %zu more error%s", left_out, left_out == 1 ? "" : "s");
    }
}

int cli_problem(int status, struct str body, char *code, struct err *e)
{
    if (code != NULL) {
        code[0] = '\0';
    }
    struct json_doc *doc = NULL;
    struct err bad;
    AUTO_BUF struct buf text = BUF_INIT(1024);
    if (json_parse(body.p, body.n, NULL, &doc, &bad) == 0) {
        const struct json *root = json_root(doc);
        struct str detail = json_slice(root, "detail");
        cli_text_safe(&text, detail.n > 0 ? detail : json_slice(root, "title"));
        const struct json *errors = json_get(root, "errors");
        if (errors != NULL && errors->type == JSON_ARRAY) {
            add_errors(errors, &text);
        }
        if (code != NULL && str_copy(code, 64, json_slice(root, "code")) != 0) {
            code[0] = '\0';
        }
        doc = json_free(doc);
    }
    if (str_eqs(buf_str(&text), HTTP1_TLS_REQUIRED)) {
        return err_say(
            e, -EREMOTEIO,
            "the node requires TLS (https://), and answered %d: run 'agent login ADDRESS' with --tls-pin or "
            "--tls-ca; as root on a member, you can leave out --node instead",
            status);
    }
    if (text.len == 0) {
        return err_say(e, -EREMOTEIO, "the node answered %d %s", status, http1_reason(status));
    }
    return err_say(e, -EREMOTEIO, "%s (%d)", buf_cstr(&text), status);
}

/* ---- the job document of a one-off run, and the options of a job's run ---- */

/* Options that only `agent submit IMAGE` accepts, in addition to the limits in common/limits.h. */
static const char *const image_flags[] = { "workdir",    "user",   "retries", "retry-delay",
                                           "entrypoint", "egress", "no-init", "files",
                                           "hostname",   "volume", "step" };
/* The limits that a single run of a job may override. */
static const char *const run_limits[] = { "memory", "cpus", "timeout" };

static bool is_run_limit(const char *field)
{
    bool found = false;
    for (size_t i = 0; i < ARRAY_LEN(run_limits); i++) {
        found = found || strcmp(field, run_limits[i]) == 0;
    }
    return found;
}

const char *cli_submit_image_flag(const struct cli_args *a)
{
    for (const struct limits_row *r = limits_table; r->size != 0; r++) {
        if (r->document != NULL && !is_run_limit(r->document) && cli_args_has(a, r->document)) {
            return r->document;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(image_flags); i++) {
        if (cli_args_has(a, image_flags[i])) {
            return image_flags[i];
        }
    }
    return NULL;
}

/* Is s digits with at most one decimal point? That is a valid JSON number once ".5" is written as
 * "0.5". */
static bool is_number(const char *s)
{
    bool digit = false;
    bool point = false;
    size_t i = 0;
    for (; s[i] != '\0'; i++) {
        if (s[i] == '.' && !point) {
            point = true;
        } else if (s[i] >= '0' && s[i] <= '9') {
            digit = true;
        } else {
            return false;
        }
    }
    bool zero_first = i > 1 && s[0] == '0' && s[1] != '.';
    return digit && i <= 18 && s[i - 1] != '.' && !zero_first;
}

/* Writes value as a numeric member. Writes nothing and fails if it is not a number. */
static int write_number(struct json_w *w, const char *member, const char *option, const char *value,
                        struct err *e)
{
    if (!is_number(value)) {
        return err_say(e, -EINVAL, "'--%s %s': expected a number", option, value);
    }
    AUTO_BUF struct buf number = BUF_INIT(32);
    (void)buf_addf(&number, "%s%s", value[0] == '.' ? "0" : "", value);
    json_kv_raw(w, member, buf_str(&number));
    return 0;
}

/* Writes the option's value, if it was given, as a member of the same name. */
static int write_member(struct json_w *w, const struct cli_args *a, const char *option,
                        enum limits_kind kind, struct err *e)
{
    char duration[CLI_DURATION_CAP];
    const char *value = cli_args_value(a, option);
    if (value == NULL) {
        return 0;
    }
    uint64_t milli;
    if (kind == LIMITS_MILLI && !is_number(value) && document_cpus_parse(str_of(value), &milli)) {
        json_w_key(w, option);
        document_cpus_write(w, milli);
        return 0;
    }
    if (kind == LIMITS_COUNT || kind == LIMITS_MILLI) {
        return write_number(w, option, option, value, e);
    }
    if (strcmp(option, "timeout") == 0 && value[0] >= 'a' && cli_is_image(str_of(value))) {
        return err_say(e, -EINVAL, "'-t %s': -t is --timeout, and a job has no terminal", value);
    }
    json_kv_cstr(w, option, kind == LIMITS_TIME ? cli_duration(value, duration) : value);
    return 0;
}

/* Writes the options for limits and other single values as members of the job document. Keep their
 * order the same in all releases: a request that is repeated with an idempotency key must have the
 * same bytes. */
static int write_members(struct json_w *w, const struct cli_args *a, struct err *e)
{
    int rc = 0;
    for (const struct limits_row *r = limits_table; rc == 0 && r->size != 0; r++) {
        if (r->document != NULL) {
            rc = write_member(w, a, r->document, r->kind, e);
        }
    }
    rc = rc == 0 ? write_member(w, a, "priority", LIMITS_COUNT, e) : rc;
    rc = rc == 0 ? write_member(w, a, "workdir", LIMITS_WORD, e) : rc;
    rc = rc == 0 ? write_member(w, a, "user", LIMITS_WORD, e) : rc;
    rc = rc == 0 ? write_member(w, a, "files", LIMITS_WORD, e) : rc;
    rc = rc == 0 ? write_member(w, a, "hostname", LIMITS_WORD, e) : rc;
    rc = rc == 0 ? write_member(w, a, "step", LIMITS_WORD, e) : rc;
    for (const struct limits_row *r = limits_table; rc == 0 && r->size != 0; r++) {
        if (r->kind == LIMITS_SWITCH && cli_args_has(a, r->document)) {
            json_kv_bool(w, r->document, true);
        }
    }
    if (rc == 0 && cli_args_has(a, "no-init")) {
        json_kv_bool(w, "init", false);
    }
    return rc;
}

/* Writes the options "--name K=V" as an object {"K": "V", …}. The last value of a key wins, as JSON
 * may not repeat a key. */
static int write_pairs(struct json_w *w, const struct cli_args *a, const char *option,
                       const char *member, struct err *e)
{
    if (!cli_args_has(a, option)) {
        return 0;
    }
    json_kv_obj(w, member);
    size_t i = 0;
    const char *value;
    while ((value = cli_args_next(a, option, &i)) != NULL) {
        struct str pair = str_of(value);
        ptrdiff_t eq = str_find(pair, '=');
        if (eq <= 0) {
            return err_say(e, -EINVAL, "'--%s %s': expected KEY=VALUE", option, value);
        }
        bool later = false;
        size_t j = i;
        const char *other;
        while ((other = cli_args_next(a, option, &j)) != NULL) {
            later = later || strncmp(other, value, (size_t)eq + 1) == 0;
        }
        if (!later) {
            json_w_keystr(w, str_slice(pair, 0, (size_t)eq));
            json_w_str(w, str_slice(pair, (size_t)eq + 1, pair.n));
        }
    }
    json_w_end(w);
    return 0;
}

static int write_retries(struct json_w *w, const struct cli_args *a, struct err *e)
{
    const char *max = cli_args_value(a, "retries");
    const char *delay = cli_args_value(a, "retry-delay");
    if (max == NULL && delay != NULL) {
        return err_say(e, -EINVAL, "'--retry-delay' needs '--retries' beside it");
    }
    /* A step's second attempt would find the files of the first, and might append to them. */
    if (max == NULL && cli_args_has(a, "step")) {
        max = "0";
    }
    if (max == NULL) {
        return 0;
    }
    json_kv_obj(w, "retries");
    int rc = strcmp(max, "auto") == 0 ? 0 : write_number(w, "max", "retries", max, e);
    if (rc != 0) {
        return rc;
    }
    if (delay != NULL) {
        char duration[CLI_DURATION_CAP];
        json_kv_cstr(w, "delay", cli_duration(delay, duration));
    }
    json_w_end(w);
    return 0;
}

static void write_words(struct json_w *w, const struct cli_args *a, const char *member)
{
    if (a->rest_len == 0) {
        return;
    }
    json_kv_arr(w, member);
    for (size_t i = 0; i < a->rest_len; i++) {
        json_w_cstr(w, a->rest[i]);
    }
    json_w_end(w);
}

static void write_repeated(struct json_w *w, const struct cli_args *a, const char *option)
{
    if (!cli_args_has(a, option)) {
        return;
    }
    json_kv_arr(w, option);
    size_t i = 0;
    const char *value;
    while ((value = cli_args_next(a, option, &i)) != NULL) {
        if (value[0] != '\0') { /* --egress '' gives an empty list */
            json_w_cstr(w, value);
        }
    }
    json_w_end(w);
}

/* Writes --delay and --at. The node rejects a request that has both. */
static int write_when(struct json_w *w, const struct cli_args *a, struct err *e)
{
    int rc = write_member(w, a, "delay", LIMITS_TIME, e);
    return rc == 0 ? write_member(w, a, "at", LIMITS_WORD, e) : rc;
}

static void write_lists(struct json_w *w, const struct cli_args *a)
{
    const char *entrypoint = cli_args_value(a, "entrypoint");
    if (entrypoint != NULL) {
        json_kv_arr(w, "entrypoint");
        if (entrypoint[0] != '\0') {
            json_w_cstr(w, entrypoint);
        }
        json_w_end(w);
    }
    write_words(w, a, "command");
    write_repeated(w, a, "require");
    write_repeated(w, a, "egress");
}

int cli_submit_split_volume(const char *value, struct str *ret_name, const char **ret_dir,
                            struct err *e)
{
    struct str dir = str_of(value);
    struct str name = { NULL, 0 };

    if (!str_split(&dir, ':', &name) || !str_is_name(name) || !str_starts(dir, "/")) {
        return err_say(e, -EINVAL,
                       "'--volume %s': expected the name of a volume in the nodes' agent.conf and "
                       "an absolute path, such as flow:/srv/flow",
                       value);
    }
    if (str_ends(dir, ":ro") || str_ends(dir, ":rw")) {
        return err_say(e, -EINVAL, "'--volume %s': agent.conf says whether a volume is read-only",
                       value);
    }
    *ret_name = name;
    *ret_dir = dir.p;
    return 0;
}

static int write_mounts(struct json_w *w, const struct cli_args *a, struct err *e)
{
    const char *value;

    if (!cli_args_has(a, "volume")) {
        return 0;
    }
    json_kv_arr(w, "mounts");
    for (size_t i = 0; (value = cli_args_next(a, "volume", &i)) != NULL;) {
        struct str name = { NULL, 0 };
        const char *dir = "";
        const int rc = cli_submit_split_volume(value, &name, &dir, e);
        if (rc != 0) {
            return rc;
        }
        json_w_obj(w);
        json_kv_str(w, "volume", name);
        json_kv_cstr(w, "at", dir);
        json_w_end(w);
    }
    json_w_end(w);
    return 0;
}

int cli_submit_run_options(const struct cli_args *a, struct buf *out, struct err *e)
{
    struct json_w w;
    int rc = 0;
    json_w_begin(&w, out);
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(run_limits); i++) {
        rc = write_member(&w, a, run_limits[i], limits_find(str_of(run_limits[i]))->kind, e);
    }
    if (rc != 0 || (rc = write_member(&w, a, "priority", LIMITS_COUNT, e)) != 0 ||
        (rc = write_when(&w, a, e)) != 0 ||
        (rc = write_member(&w, a, "size", LIMITS_BYTES, e)) != 0) {
        return rc;
    }
    write_words(&w, a, "args");
    write_repeated(&w, a, "require");
    if ((rc = write_pairs(&w, a, "env", "env", e)) != 0 ||
        (rc = write_pairs(&w, a, "label", "labels", e)) != 0) {
        return rc;
    }
    json_w_end(&w);
    if (buf_error(out) != 0) {
        return err_say(e, buf_error(out), "the command line is too long");
    }
    if (str_eqs(buf_str(out), "{}")) {
        buf_reset(out);
    }
    return 0;
}

int cli_submit_document(const struct cli_args *a, const char *step_dir, struct buf *out,
                        struct err *e)
{
    struct image_ref ref;
    AUTO_BUF struct buf image = BUF_INIT(2 * IMAGE_REF_CAP);
    int rc = image_ref_parse(str_of(a->pos[0]), &ref, e);
    if (rc != 0) {
        return -EINVAL;
    }
    struct json_w w;
    json_w_begin(&w, out);
    cli_image_format(&image, str_of(a->pos[0]), &ref);
    json_kv_str(&w, "image", buf_str(&image));
    if ((rc = write_members(&w, a, e)) != 0 || (rc = write_mounts(&w, a, e)) != 0) {
        return rc;
    }
    if (step_dir[0] != '\0') {
        json_kv_cstr(&w, "workdir", step_dir);
    }
    write_lists(&w, a);
    if ((rc = write_pairs(&w, a, "env", "env", e)) != 0 ||
        (rc = write_pairs(&w, a, "label", "labels", e)) != 0 ||
        (rc = write_retries(&w, a, e)) != 0 || (rc = write_when(&w, a, e)) != 0 ||
        (rc = write_member(&w, a, "size", LIMITS_BYTES, e)) != 0) {
        return rc;
    }
    json_w_end(&w);
    return buf_error(out) == 0 ? 0 : err_say(e, buf_error(out), "the command line is too long");
}

/* ---- runs ---- */

bool cli_run_ended(const struct json *run)
{
    return str_among(json_slice(run, "state"), "succeeded failed timed_out cancelled lost");
}

/* Returns a signal's name such as "SIGKILL", or NULL if it is unknown. */
static const char *signal_name(int64_t number)
{
    static const struct {
        int number;
        const char *name;
    } names[] = {
        { SIGHUP, "SIGHUP" },   { SIGINT, "SIGINT" },   { SIGQUIT, "SIGQUIT" },
        { SIGILL, "SIGILL" },   { SIGTRAP, "SIGTRAP" }, { SIGABRT, "SIGABRT" },
        { SIGBUS, "SIGBUS" },   { SIGFPE, "SIGFPE" },   { SIGKILL, "SIGKILL" },
        { SIGUSR1, "SIGUSR1" }, { SIGSEGV, "SIGSEGV" }, { SIGUSR2, "SIGUSR2" },
        { SIGPIPE, "SIGPIPE" }, { SIGALRM, "SIGALRM" }, { SIGTERM, "SIGTERM" },
        { SIGXCPU, "SIGXCPU" }, { SIGXFSZ, "SIGXFSZ" }, { SIGSYS, "SIGSYS" },
    };
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (names[i].number == number) {
            return names[i].name;
        }
    }
    return NULL;
}

static void why_of(const struct json *run, const char *text, struct buf *why)
{
    cli_text_safef(why, "run %s %s", json_text(run, "id"), text);
    struct str detail = json_slice(run, "detail");
    if (detail.n > 0) {
        cli_text_safef(why, ": %.*s", STR_ARG(detail));
    }
}

int cli_run_exit(const struct json *run, struct buf *why)
{
    struct str state = json_slice(run, "state");
    struct str reason = json_slice(run, "reason");
    int64_t code = -1;
    int64_t signal = 0;
    (void)json_int(json_get(run, "exit_code"), &code);
    (void)json_int(json_get(run, "signal"), &signal);
    bool has_code = code >= 0 && code <= 255;
    bool has_signal = signal > 0 && signal < 128;

    if (str_eqs(state, "succeeded")) {
        return has_code ? (int)code : CLI_EXIT_OK;
    }
    if (str_eqs(state, "timed_out")) {
        why_of(run, "timed out", why);
        return CLI_EXIT_TIMEOUT;
    }
    if (str_eqs(reason, "oom")) {
        why_of(run, "was ended for lack of memory (SIGKILL)", why);
        return 128 + SIGKILL;
    }
    if (str_eqs(state, "cancelled")) {
        why_of(run, "was cancelled", why);
        return has_signal ? 128 + (int)signal : 128 + SIGINT;
    }
    if (has_signal && str_eqs(reason, "signal")) {
        AUTO_BUF struct buf text = BUF_INIT(128);
        const char *name = signal_name(signal);
        (void)buf_addf(&text, "was ended by signal %lld", (long long)signal);
        if (name != NULL) {
            (void)buf_addf(&text, " (%s)", name);
        }
        why_of(run, buf_cstr(&text), why);
        return 128 + (int)signal;
    }
    if (has_code && str_eqs(reason, "exit")) {
        /* An ordinary program has printed its own errors, so nothing is added. The errors of a
         * worker (a program that serves many runs) are only in the run's "detail", also when the
         * worker never started. No program knows why it has no network, or that its work was cut
         * off. */
        if (json_slice(run, "detail").n != 0 &&
            (!cli_json_null(run, "worker") || cli_json_null(run, "started_at") ||
             str_contains(json_slice(run, "detail"), RUN_DETAIL_NO_NETWORK) ||
             str_contains(json_slice(run, "detail"), LIMITS_GRACE_PASSED) ||
             str_contains(json_slice(run, "detail"), RUN_DETAIL_NO_ROUTE))) {
            why_of(run, "failed", why);
        }
        return (int)code; /* the program's own code, including a shell's 126 and 127 */
    }
    if (str_eqs(reason, "image") && (code == 126 || code == 127)) {
        why_of(run, "could not be started", why);
        return (int)code;
    }
    AUTO_BUF struct buf text = BUF_INIT(256);
    cli_text_safe(&text, state);
    if (reason.n > 0) {
        cli_text_safef(&text, " (%.*s)", STR_ARG(reason));
    }
    why_of(run, buf_cstr(&text), why);
    return CLI_EXIT_AGENT;
}
