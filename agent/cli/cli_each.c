#include "agent/cli/cli_each.h"

#include <errno.h>
#include <string.h>

#define SHELLS "sh ash bash dash ksh mksh zsh"
#define VARIABLE "agent_line"

enum { DEPTH_MAX = 64 };

/* Returns the index of the script among the words from `at` on, which follow a shell's name. */
static ptrdiff_t skip_shell_options(const struct str *words, size_t len, size_t at)
{
    bool has_c = false;

    for (; at < len && (str_starts(words[at], "-") || str_starts(words[at], "+")); at++) {
        const bool is_long = str_starts(words[at], "--");
        has_c = has_c || (!is_long && str_find(words[at], 'c') > 0);
        if (!is_long && (str_find(words[at], 'o') > 0 || str_find(words[at], 'O') > 0)) {
            at++; /* the value, as in "-o pipefail" */
        }
    }
    return has_c && at < len ? (ptrdiff_t)at : -1;
}

ptrdiff_t cli_each_find_script(const struct str *words, size_t len)
{
    ptrdiff_t script = -1;

    for (size_t i = 0; script < 0 && i < len; i++) {
        const size_t name_at = (size_t)(str_rfind(words[i], '/') + 1);
        if (str_among(str_slice(words[i], name_at, SIZE_MAX), SHELLS)) {
            script = skip_shell_options(words, len, i + 1);
        }
    }
    return script;
}

void cli_each_write_word(struct str word, struct str line, struct buf *out)
{
    while (word.n != 0) {
        const bool is_place = str_starts(word, "{}");
        (void)buf_addstr(out, is_place ? line : str_slice(word, 0, 1));
        word = str_slice(word, is_place ? 2 : 1, SIZE_MAX);
    }
}

bool cli_each_is_plain(struct str line)
{
    return line.n != 0 && str_is_alnum_or(line, "_./:@+-");
}

/* What is open at a position of a script. A mistake here can split the line into words, or leave
 * it out, but cannot execute it. */
struct quoting {
    char closers[DEPTH_MAX + 1]; /* the characters that end the open parts; [0] is NUL */
    size_t depth;
    size_t code_depth; /* where "((" or an inner shell's script is open; 0: nowhere */
    bool is_unknown;   /* after the start of a here-document, or nested too deep */
    bool is_in_word;
};

static void open_part(struct quoting *q, char closer)
{
    if (q->depth == DEPTH_MAX) {
        q->is_unknown = true;
        return;
    }
    q->closers[++q->depth] = closer;
}

/* Returns the length of `sh -c '` and its like at the start of s, or 0. */
static size_t span_inner_shell(struct str s)
{
    size_t n = strlen("sh -");

    while (str_starts(s, "sh -") && n < s.n && s.p[n] >= 'a' && s.p[n] <= 'z') {
        n++;
    }
    const struct str end = str_starts(s, "sh -") ? str_slice(s, n - 1, 3) : STR("");
    return str_eqs(end, "c '") || str_eqs(end, "c \"") ? n + 2 : 0;
}

/* Takes the next token, and returns its length. */
static size_t scan_token(struct quoting *q, struct str rest)
{
    const char closer = q->closers[q->depth];
    const char c = rest.p[0];
    const bool was_in_word = q->is_in_word;

    q->is_in_word = str_find(STR(" \t\n;&|("), c) < 0;
    if (q->depth != 0 && c == closer) {
        q->code_depth = q->code_depth == q->depth ? 0 : q->code_depth;
        q->depth--;
        return 1;
    }
    if (closer == '\'' || closer == '\n') {
        return 1;
    }
    if (c == '\\') {
        return str_starts(rest, "\\{}") ? 1 : 2;
    }
    if (str_starts(rest, "$(") || (c == '(' && closer != '"')) {
        const size_t len = c == '$' ? 2 : 1;
        open_part(q, ')');
        if (q->code_depth == 0 && str_starts(str_slice(rest, len, 1), "(")) {
            q->code_depth = q->depth;
        }
        return len;
    }
    const size_t inner = closer != '"' ? span_inner_shell(rest) : 0;
    if (inner != 0) {
        open_part(q, rest.p[inner - 1]);
        q->code_depth = q->code_depth != 0 ? q->code_depth : q->depth;
        return inner;
    }
    if (c == '`' || c == '"' || (c == '\'' && closer != '"')) {
        open_part(q, c);
    } else if (closer != '"' && c == '#' && !was_in_word) {
        open_part(q, '\n');
    } else if (closer != '"' && str_starts(rest, "<<<")) {
        return 3;
    } else if (closer != '"' && q->code_depth == 0 && str_starts(rest, "<<")) {
        q->is_unknown = true;
    }
    return 1;
}

static int write_reference(const struct quoting *q, struct str line, struct buf *out, struct err *e)
{
    const char closer = q->closers[q->depth];

    if (q->is_unknown || q->code_depth != 0) {
        if (!cli_each_is_plain(line)) {
            return err_say(
                e, -EINVAL,
                "the line '%.*s' cannot stay text in arithmetic, an inner 'sh -c' or after '<<'; pass it "
                "as an argument: sh -c '... \"$1\"' sh {}",
                STR_ARG(str_slice(line, 0, 60)));
        }
        (void)buf_addstr(out, line);
    } else if (closer == '\'') {
        (void)buf_adds(out, "'\"${" VARIABLE "}\"'");
    } else if (closer == '"') {
        (void)buf_adds(out, "${" VARIABLE "}");
    } else {
        (void)buf_adds(out, "\"${" VARIABLE "}\"");
    }
    return 0;
}

int cli_each_write_script(struct str script, struct str line, struct buf *out, struct err *e)
{
    struct quoting q = { .depth = 0 };
    int rc = 0;

    if (!str_contains(script, "{}")) {
        (void)buf_addstr(out, script);
        return 0;
    }
    (void)buf_adds(out, VARIABLE "='");
    for (size_t i = 0; i < line.n; i++) {
        (void)buf_addstr(out, line.p[i] == '\'' ? STR("'\\''") : str_slice(line, i, 1));
    }
    (void)buf_adds(out, "'; ");
    while (rc == 0 && script.n != 0) {
        size_t len = 2;
        if (str_starts(script, "{}")) {
            rc = write_reference(&q, line, out, e);
            q.is_in_word = true;
        } else {
            len = scan_token(&q, script);
            /* A backslash before {} would escape the reference's first character. */
            const bool is_dropped = str_starts(script, "\\{}") && q.closers[q.depth] != '\'';
            (void)buf_addstr(out, str_slice(script, 0, is_dropped ? 0 : len));
        }
        script = str_slice(script, len, SIZE_MAX);
    }
    return rc;
}
