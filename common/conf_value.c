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

    if (quoted != 0 && (behind.n == 0 || (behind.n > 1 && is_blank(behind.p[0]) &&
                                          strchr(";#", str_trim(behind).p[0]) != NULL))) {
        return str_slice(v, 1, quoted - 2);
    }
    for (size_t i = 0; i < v.n; i++) {
        if ((i != 0 && !is_blank(v.p[i - 1])) || (v.p[i] != ';' && v.p[i] != '#')) {
            continue;
        }
        if (v.p[i] == ';' || i + 1 == v.n || is_blank(v.p[i + 1]) || !text) {
            return str_trim(str_slice(v, 0, i));
        }
        if (ret_doubt != NULL) {
            *ret_doubt = true;
        }
    }
    return v;
}
