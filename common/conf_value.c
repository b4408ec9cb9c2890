#include "common/conf_value.h"

static bool is_blank(char c)
{
    return c == ' ' || c == '\t';
}

/* Returns the length, quotes included, of the "text" or 'text' at the start of s, or 0 if there is
 * none. */
static size_t quoted_span(struct str s)
{
    if (s.n < 2 || (s.p[0] != '"' && s.p[0] != '\'')) {
        return 0;
    }
    ptrdiff_t end = str_find(str_slice(s, 1, SIZE_MAX), s.p[0]);
    return end < 0 ? 0 : (size_t)end + 2;
}

bool conf_holds_text(const struct conf_key *k)
{
    return k->type == CONF_TEXT || k->type == CONF_PATH || k->type == CONF_LIST ||
           k->type == CONF_NAMED;
}

struct str conf_unquoted(struct str s)
{
    return s.n != 0 && quoted_span(s) == s.n ? str_slice(s, 1, s.n - 2) : s;
}

struct str conf_value(struct str s, bool text, bool *ret_doubt)
{
    struct str v = str_trim(s);
    size_t quoted = quoted_span(v);
    struct str behind = str_slice(v, quoted, SIZE_MAX);

    *ret_doubt = false;
    if (quoted != 0 && (behind.n == 0 || (behind.n > 1 && is_blank(behind.p[0]) &&
                                          strchr(";#", str_trim(behind).p[0]) != NULL))) {
        return str_slice(v, 1, quoted - 2);
    }
    for (size_t i = 0; i + 1 < s.n; i++) {
        if (!is_blank(s.p[i]) || (s.p[i + 1] != ';' && s.p[i + 1] != '#')) {
            continue;
        }
        bool apart = i + 2 == s.n || is_blank(s.p[i + 2]) || s.p[i + 2] == '\r';
        if (s.p[i + 1] == ';' || apart || !text) {
            return str_trim(str_slice(s, 0, i));
        }
        *ret_doubt = true;
    }
    return v;
}

void conf_doubts(const struct conf_table *t, const char *name, struct str text, struct buf *out)
{
    struct str section = { NULL, 0 };
    struct str line;

    for (unsigned number = 1; str_split(&text, '\n', &line); number++) {
        line = str_trim(line);
        ptrdiff_t end = str_find(line, ']');
        ptrdiff_t equals = str_find(line, '=');
        if (line.n == 0 || strchr("#;", line.p[0]) != NULL) {
            continue;
        }
        if (line.p[0] == '[' && end > 0) {
            section = str_slice(line, 1, (size_t)end - 1);
        } else if (equals > 0) {
            struct str key = str_trim(str_slice(line, 0, (size_t)equals));
            const struct conf_key *k = conf_find(t, section, key);
            bool doubt = false;
            if (k != NULL) {
                (void)conf_value(str_slice(line, (size_t)equals + 1, SIZE_MAX), conf_holds_text(k),
                                 &doubt);
            }
            if (doubt) {
                (void)buf_addf(out,
                               "%s:%u: %s.%s: the '#' is part of the value; for a comment put a "
                               "blank behind it, else the value in quotes\n",
                               name, number, k->section, k->key);
            }
        }
    }
}
