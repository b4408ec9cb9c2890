/* Reads and writes files of one or more documents: JSON with comments and trailing commas, and
 * YAML. */
#include <errno.h>

#include "agent/cli/cli_internal.h"
#include "common/json_yaml.h"

enum { DOCUMENT_DEPTH_MAX = 64 };

/* Returns the length of the comment at the start of s, or 0 if there is none or it is unterminated.
 */
static size_t comment_span(struct str s)
{
    size_t n = 0;
    if (str_starts(s, "/*")) {
        for (n = 2; n + 1 < s.n; n++) {
            if (s.p[n] == '*' && s.p[n + 1] == '/') {
                return n + 2;
            }
        }
        return 0;
    }
    if (!str_starts(s, "#") && !str_starts(s, "//")) {
        return 0;
    }
    while (n < s.n && s.p[n] != '\n') {
        n++;
    }
    return n;
}

/* Returns the length of what counts as white space at the start of s: a comment, a byte-order mark
 * between concatenated files, or a no-break space copied from a web page. */
static size_t blank_span(struct str s)
{
    return str_starts(s, "\xef\xbb\xbf") ? 3 : str_starts(s, "\xc2\xa0") ? 2 : comment_span(s);
}

static size_t string_span(struct str s)
{
    size_t n = 1;
    while (n < s.n && s.p[n] != '"') {
        n += s.p[n] == '\\' ? 2 : 1;
    }
    return n < s.n ? n + 1 : s.n;
}

bool cli_documents_are_json(struct str text)
{
    for (;;) {
        text = str_trim(text);
        size_t skip = str_starts(text, "---") ? 3 : blank_span(text);
        if (skip == 0) {
            return text.n == 0 || text.p[0] == '{' || text.p[0] == '[';
        }
        text = str_slice(text, skip, SIZE_MAX);
    }
}

void cli_documents_relax(char *text, size_t n)
{
    char *comma = NULL; /* the last non-blank character, if that was a comma */
    for (size_t i = 0; i < n;) {
        struct str rest = { text + i, n - i };
        size_t blank = blank_span(rest);
        for (size_t k = 0; k < blank; k++) {
            text[i + k] = text[i + k] == '\n' ? '\n' : ' ';
        }
        if (blank != 0) {
            i += blank;
            continue;
        }
        char c = text[i];
        if (comma != NULL && (c == '}' || c == ']')) {
            *comma = ' ';
        }
        if (c == ',') {
            comma = text + i;
        } else if (strchr(" \t\r\n", c) == NULL) {
            comma = NULL;
        }
        i += c == '"' ? string_span(rest) : 1;
    }
}

/* Returns the index after the object or array at the start of s, or -EINVAL. Only the nesting is
 * checked; the parser validates the rest. */
static ptrdiff_t value_end(struct str s)
{
    unsigned depth = 0;
    bool in_string = false;
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];
        if (in_string) {
            if (c == '\\') {
                i++;
            } else if (c == '"') {
                in_string = false;
            }
        } else if (c == '"') {
            in_string = true;
        } else if (c == '{' || c == '[') {
            if (++depth > DOCUMENT_DEPTH_MAX) {
                return -EINVAL;
            }
        } else if (c == '}' || c == ']') {
            if (depth == 0) {
                return -EINVAL;
            }
            if (--depth == 0) {
                return (ptrdiff_t)i + 1;
            }
        }
    }
    return -EINVAL;
}

int cli_documents_next(struct str *rest, struct str *ret_doc, struct err *e)
{
    struct str s = str_trim(*rest);
    /* Accept "---" between documents, as in YAML. */
    while (str_starts(s, "---")) {
        s = str_trim(str_slice(s, 3, s.n));
    }
    if (s.n == 0) {
        *rest = s;
        return 0;
    }
    if (s.p[0] != '{' && s.p[0] != '[') {
        return err_say(e, -EINVAL, "expected a JSON object or an array of them, not '%c'",
                       s.p[0] >= 0x20 && s.p[0] < 0x7f ? s.p[0] : '?');
    }
    ptrdiff_t end = value_end(s);
    if (end < 0) {
        /* The brackets do not balance. Return the whole rest as the document, so that the JSON
         * parser reports where the error is. */
        *ret_doc = s;
        *rest = str_slice(s, s.n, 0);
        return 1;
    }
    *ret_doc = str_slice(s, 0, (size_t)end);
    *rest = str_slice(s, (size_t)end, s.n);
    return 1;
}

int cli_yaml_to_json(struct str text, struct buf *out, struct err *e)
{
    return json_from_job_yaml(text, "expected a job's document, such as 'name: NAME'", out, e);
}

static int add_yaml(const struct json *root, struct buf *out)
{
    AUTO_BUF struct buf yaml = BUF_INIT(out->max);
    int rc = json_to_yaml(root, false, &yaml);

    if (rc == 0 && !cli_text_is_safe_document(buf_str(&yaml))) {
        return json_to_yaml(root, true, out);
    }
    return rc == 0 ? buf_addstr(out, buf_str(&yaml)) : rc;
}

int cli_json_to_yaml(struct str text, size_t *documents, struct buf *out)
{
    const struct json_limits limits = { .depth_max = DOCUMENT_DEPTH_MAX,
                                        .nodes_max = CLI_TABLE_MAX / 2,
                                        .big_numbers = true,
                                        .keep_numbers = true };
    struct str value;
    int rc;

    while ((rc = cli_documents_next(&text, &value, NULL)) > 0) {
        AUTO_JSON struct json_doc *doc = NULL;
        rc = json_parse(value.p, value.n, &limits, &doc, NULL);
        rc = rc == 0 ? buf_adds(out, (*documents)++ != 0 ? "---\n" : "") : rc;
        rc = rc == 0 ? add_yaml(json_root(doc), out) : rc;
        if (rc != 0) {
            return rc;
        }
    }
    return rc;
}

static bool has_label(const struct json *labels, struct str wanted)
{
    const ptrdiff_t equals = str_find(wanted, '=');
    const struct str key = str_slice(wanted, 0, equals < 0 ? SIZE_MAX : (size_t)equals);
    struct str value;

    for (const struct json *m = labels != NULL ? labels->child : NULL; m != NULL; m = m->next) {
        if (str_eq(m->key, key) && json_str(m, &value)) {
            return equals < 0 || str_eq(value, str_slice(wanted, key.n + 1, SIZE_MAX));
        }
    }
    return false;
}

const char *cli_find_missing_label(const struct cli_args *a, const struct json *job)
{
    const char *label;

    for (size_t i = 0; (label = cli_args_next(a, "label", &i)) != NULL;) {
        if (!has_label(json_get(job, "labels"), str_of(label))) {
            return label;
        }
    }
    return NULL;
}
