/* Reads the documents of `agent apply` from files and directories. packaging/manual/deploys.md says
 * which files of a directory are documents. */
#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "agent/cli/commands/sys_apply.h"
#include "common/docker.h"
#include "common/insist.h"
#include "common/text.h"

/* ---- a file ---- */

/* Returns a hint if the document seems to be for another tool, such as Compose or Kubernetes; else
 * NULL. */
static const char *find_foreign_hint(const struct json *document)
{
    const char *hint = NULL;

    for (const struct json *m = document->type == JSON_OBJECT ? document->child : NULL;
         m != NULL && hint == NULL; m = m->next) {
        hint = docker_hint(m->key);
    }
    return hint;
}

/* Parses one JSON value of the text. On a syntax error it blanks out the text before the value and
 * parses again, so that line and column refer to the whole file. */
static int parse_value(const struct buf *text, struct str value, struct json_doc **ret,
                       struct err *e)
{
    struct json_doc *none = NULL;
    /* The limit is high because one array may hold many documents. The node limits each document.
     */
    const struct json_limits limits = { .nodes_max = CLI_DOCUMENTS_MAX / 16, .keep_numbers = true };
    int rc = json_parse(value.p, value.n, &limits, ret, e);
    if (rc == -EINVAL) {
        for (char *p = text->data; p < value.p; p++) {
            *p = *p == '\n' ? '\n' : ' ';
        }
        (void)json_parse(text->data, (size_t)(value.p - text->data) + value.n, &limits, &none, e);
        none = json_free(none);
    }
    return rc;
}

/* Reads a JSON or YAML file into *ret as strict JSON. */
static int read_json(const char *file, struct buf *ret, struct err *e)
{
    AUTO_BUF struct buf raw = BUF_INIT(CLI_DOCUMENTS_MAX);
    AUTO_BUF struct buf text = BUF_INIT(CLI_DOCUMENTS_MAX);
    struct str name = str_of(file);
    int rc = cli_read_input(file, &raw, e);
    rc = rc == 0 ? text_to_utf8(buf_str(&raw), &text, e) : rc;
    if (rc != 0) {
        return rc;
    }
    if (str_ends(name, ".yaml") || str_ends(name, ".yml") ||
        !cli_documents_are_json(buf_str(&text))) {
        return cli_yaml_to_json(buf_str(&text), ret, e);
    }
    *ret = text;
    buf_init(&text, 0); /* ownership of the memory has passed to *ret */
    if (ret->len > 0) {
        cli_documents_relax(ret->data, ret->len);
    }
    return 0;
}

/* Gets one document of a file. Any result but 0 ends the reading, and is passed on. */
typedef int visit_fn(struct cli_set *s, const char *file, const struct json *document,
                     struct err *e);

static const char *name_file(const char *file)
{
    return strcmp(file, "-") == 0 ? "stdin" : file;
}

static int visit_documents(struct cli_set *s, const char *file, visit_fn *fn, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_DOCUMENTS_MAX);
    int rc = read_json(file, &text, e);
    struct str rest = buf_str(&text);
    struct str value;

    if (rc == 0 && str_trim(rest).n == 0) {
        return err_say(e, -EINVAL, "the file contains no document");
    }
    while (rc == 0 && (rc = cli_documents_next(&rest, &value, e)) > 0) {
        AUTO_JSON struct json_doc *doc = NULL;
        rc = parse_value(&text, value, &doc, e);
        const struct json *v = rc == 0 ? json_root(doc) : NULL;
        for (v = v != NULL && v->type == JSON_ARRAY ? v->child : v; rc == 0 && v != NULL;
             v = v->next) {
            rc = fn(s, name_file(file), v, e);
        }
    }
    return rc;
}

static int add_document(struct cli_set *s, const char *file, const struct json *document,
                        struct err *e)
{
    if (document->type != JSON_OBJECT || json_slice(document, "name").n == 0) {
        const char *hint = find_foreign_hint(document);
        return err_say(e, -EINVAL, "a job's document must be an object with a \"name\"%s%s",
                       hint != NULL ? "; " : "", hint != NULL ? hint : "");
    }
    return cli_set_add(s, file, document, e);
}

static int read_file(struct cli_set *s, const char *file, struct err *e)
{
    const size_t before = s->len;
    int rc = visit_documents(s, file, add_document, e);

    if (rc == 0 && s->len == before) {
        rc = err_say(e, -EINVAL, "the file contains no document");
    }
    return rc == 0 ? 0 : err_prefix(e, "%s", name_file(file));
}

/* ---- a directory ---- */

/* Returns 1 if the value is meant as a job. Any two of the typical members are enough, so that a
 * typo in another one is reported, and does not make --prune delete the job. */
static int detect_job(struct cli_set *s, const char *file, const struct json *value, struct err *e)
{
    unsigned found = 0;

    for (const struct json *m = value->type == JSON_OBJECT ? value->child : NULL; m != NULL;
         m = m->next) {
        if (str_among(m->key, "name image command entrypoint triggers") ||
            (str_among(m->key, "code labels") && m->type == JSON_OBJECT)) {
            found++;
        }
    }
    return found >= 2 ? 1 : 0;
}

/* Is this a well-known file of another tool? Some of them use YAML that we refuse. */
static bool is_of_other_tool(const char *name)
{
    static const char *const patterns[] = {
        "package.json",    "*-lock.*",   "[tj]sconfig*.json", "composer.json",   "compose.*",
        "docker-compose*", "mkdocs.yml", "serverless.yml",    "*-pipelines.yml",
    };

    for (size_t i = 0; i < ARRAY_LEN(patterns); i++) {
        if (fnmatch(patterns[i], name, 0) == 0) {
            return true;
        }
    }
    return false;
}

static int read_candidate(struct cli_set *s, const char *path, const char *name, struct err *e)
{
    const struct str stem = str_slice(str_of(name), 0, (size_t)str_rfind(str_of(name), '.'));
    const int rc = str_eqs(stem, "job") || str_ends(stem, ".job")
                       ? 1
                       : visit_documents(s, path, detect_job, e);

    if (rc == 1) {
        return read_file(s, path, e);
    }
    /* With --prune, a broken document under such a name would cost its job. */
    if (rc < 0 && (!is_of_other_tool(name) || cli_args_has(&s->ctx->args, "prune"))) {
        const struct err why = *e;
        return err_say(e, rc, "%s: %s (if it is no job's document, add --exclude %s)", path,
                       why.text, name);
    }
    if (rc < 0 || !is_of_other_tool(name)) {
        (void)cli_fail(0, "note: %s is skipped: %s", path,
                       rc < 0 ? e->text : "it describes no job");
    }
    return 0;
}

/* `below` is the path from the directory that the user named. */
static bool is_excluded(const struct cli_set *s, const char *below, const char *name)
{
    const char *given;

    for (size_t i = 0; (given = cli_args_next(&s->ctx->args, "exclude", &i)) != NULL;) {
        AUTO_BUF struct buf pattern = BUF_INIT(PATH_MAX);
        (void)buf_add(&pattern, given, strlen(given) - (str_ends(str_of(given), "/") ? 1 : 0));
        if (fnmatch(buf_cstr(&pattern), name, 0) == 0 ||
            fnmatch(buf_cstr(&pattern), below, FNM_PATHNAME) == 0) {
            return true;
        }
    }
    return name[0] == '.' || str_among(str_of(name), "node_modules site-packages venv __pycache__");
}

static int read_directory(struct cli_set *s, const char *dir, size_t top_len, struct err *e);

static int read_entry(struct cli_set *s, const char *path, const char *name, size_t top_len,
                      struct err *e)
{
    const struct str dot = str_of(strrchr(name, '.'));
    struct stat st;

    if (lstat(path, &st) != 0) {
        return err_set(e, -errno, "%s", path);
    }
    if (S_ISDIR(st.st_mode)) {
        return read_directory(s, path, top_len, e);
    }
    const bool exists = stat(path, &st) == 0;
    if (exists && S_ISDIR(st.st_mode)) {
        if (cli_args_has(&s->ctx->args, "prune")) {
            return err_say(
                e, -EINVAL,
                "%s is a link to a directory: add --exclude %s, and name it with -f if it has jobs",
                path, name);
        }
        return cli_fail(0, "note: %s is skipped: it is a link to a directory", path);
    }
    if (!str_ieqs(dot, ".json") && !str_ieqs(dot, ".jsonc") && !str_ieqs(dot, ".yaml") &&
        !str_ieqs(dot, ".yml")) {
        return 0;
    }
    if (!exists || !S_ISREG(st.st_mode)) {
        return err_say(e, -EINVAL, "%s is neither a regular file nor a link to one", path);
    }
    return read_candidate(s, path, name, e);
}

/* top_len is the length of the named directory's path with its final "/", or 0 if dir is that
 * directory. PATH_MAX limits the recursion. */
static int read_directory(struct cli_set *s, const char *dir, size_t top_len, struct err *e)
{
    const char *slash = str_ends(str_of(dir), "/") ? "" : "/";
    struct dirent **entries = NULL;
    const int len = scandir(dir, &entries, NULL, alphasort);
    int rc = len < 0 ? err_set(e, -errno, "%s", dir) : 0;

    top_len = top_len != 0 ? top_len : strlen(dir) + strlen(slash);
    for (int i = 0; i < len; i++) {
        AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
        const char *name = entries[i]->d_name;
        if (rc == 0 && buf_addf(&path, "%s%s%s", dir, slash, name) != 0) {
            rc = err_set(e, -ENAMETOOLONG, "%s", name);
        }
        if (rc == 0 && !is_excluded(s, buf_cstr(&path) + top_len, name)) {
            rc = read_entry(s, buf_cstr(&path), name, top_len, e);
        }
        free(entries[i]);
    }
    free(entries);
    return rc;
}

/* ---- the command line ---- */

static int read_path(struct cli_set *s, const char *path, struct err *e)
{
    const size_t before = s->len;
    struct stat st;

    if (strcmp(path, "-") == 0 || stat(path, &st) != 0 || !S_ISDIR(st.st_mode)) {
        return read_file(s, path, e);
    }
    s->has_directory = true;
    const int rc = read_directory(s, path, 0, e);
    if (rc == 0 && s->len == before) {
        return err_say(e, -EINVAL, "%s: there is no job's document in this directory", path);
    }
    return rc;
}

int cli_set_read(struct cli_set *s, struct err *e)
{
    const struct cli_args *args = &s->ctx->args;
    size_t i = 0;
    const char *file;
    int rc = 0;
    while (rc == 0 && (file = cli_args_next(args, "file", &i)) != NULL) {
        rc = read_path(s, file, e);
    }
    for (i = 0; rc == 0 && i < args->pos_len; i++) {
        rc = read_path(s, args->pos[i], e);
    }
    return rc;
}
