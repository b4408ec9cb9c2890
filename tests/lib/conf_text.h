/* A setting's value as a file would have it, to check what the parser has read. */
#ifndef TESTS_LIB_CONF_TEXT_H
#define TESTS_LIB_CONF_TEXT_H

#include <string.h>

#include "common/conf.h"
#include "common/conf_value.h"

static inline bool is_text(const struct conf_key *k)
{
    return k->type == CONF_TEXT || k->type == CONF_PATH || k->type == CONF_ADDR ||
           k->type == CONF_LIST || k->type == CONF_NAMED;
}

/* In quotes when it would be read as something else without them, behind "key = ". */
static inline void put_text(struct buf *out, struct str text)
{
    bool plain = str_eq(conf_value(text, true, NULL), text) && !str_starts(text, ";") &&
                 !str_starts(text, "#");
    const char *quote = plain ? "" : str_find(text, '"') >= 0 ? "'" : "\"";
    buf_addf(out, "%s%.*s%s", quote, STR_ARG(text), quote);
}

static inline void put_named(struct buf *out, struct str lines)
{
    struct str line;
    struct str name;
    while (str_split(&lines, '\n', &line) && str_split(&line, '=', &name)) {
        buf_addf(out, "%.*s = ", STR_ARG(name));
        put_text(out, line);
        buf_addc(out, '\n');
    }
}

/* A secret one is "(secret)". Of CONF_NAMED: whole lines. */
static inline void conf_print(const struct conf_key *k, const void *obj, struct buf *out)
{
    const char *at = (const char *)obj + k->offset;
    if (is_text(k) && k->secret && at[0] != '\0') {
        buf_adds(out, "(secret)");
    } else if (k->type == CONF_NAMED) {
        put_named(out, str_of(at));
    } else if (is_text(k)) {
        put_text(out, str_of(at));
    } else if (k->type == CONF_BOOL) {
        bool b;
        memcpy(&b, at, sizeof b);
        buf_adds(out, b ? "yes" : "no");
    } else if (k->type == CONF_CHOICE) {
        unsigned i;
        memcpy(&i, at, sizeof i);
        buf_adds(out, k->choices[i]);
    } else {
        uint64_t v;
        memcpy(&v, at, sizeof v);
        if (v == 0 && k->zero != NULL) {
            buf_adds(out, k->zero);
        } else if (v == UINT64_MAX && k->most != NULL) {
            buf_adds(out, k->most);
        } else {
            conf_print_number(k, v, out);
        }
    }
}

#endif
