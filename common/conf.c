/*
 * The configuration parser: typed values, files (read through inih) and command-line overrides.
 * conf_print.c converts values back to text.
 */
#include "common/conf.h"

#include <errno.h>
#include <ini.h>
#include <stdarg.h>
#include <stdio.h>

#include "common/conf_value.h"
#include "common/insist.h"
#include "common/text.h"

const struct conf_key *conf_find(const struct conf_table *t, struct str section, struct str key)
{
    for (size_t i = 0; i < t->keys_len; i++) {
        if (str_eqs(section, t->keys[i].section) &&
            (t->keys[i].type == CONF_NAMED || str_eqs(key, t->keys[i].key))) {
            return &t->keys[i];
        }
    }
    return NULL;
}

/* --- values --- */

static char *text_of(const struct conf_key *k, void *obj)
{
    return (char *)obj + k->offset;
}

static uint64_t text_max(const struct conf_key *k)
{
    return k->max != 0 ? k->max : k->size - 1;
}

static bool port_ok(struct str s)
{
    uint64_t port;
    return s.n <= 5 && str_u64_in(s, 0, 65535, &port) == 0;
}

static bool addr_ok(struct str s)
{
    ptrdiff_t colon = str_rfind(s, ':');
    if (colon < 0 || !port_ok(str_slice(s, (size_t)colon + 1, SIZE_MAX))) {
        return false;
    }
    struct str host = str_slice(s, 0, (size_t)colon);
    bool brackets = host.n >= 2 && host.p[0] == '[' && host.p[host.n - 1] == ']';
    if (brackets) {
        host = str_slice(host, 1, host.n - 2);
        if (host.n == 0) {
            return false;
        }
    }
    return str_is_alnum_or(host, brackets ? ".-_:%" : ".-_");
}

/* Normalizes "a, b,c" to "a,b,c". Empty items are refused. */
static int set_list(const struct conf_key *k, struct str value, void *obj)
{
    char list[CONF_LINE_MAX];
    size_t n = 0;
    struct str rest = value;
    struct str piece;

    while (str_split(&rest, ',', &piece)) {
        piece = conf_unquoted(str_trim(piece));
        if (piece.n == 0 || n + 1 + piece.n >= sizeof list) {
            return -EINVAL;
        }
        if (n != 0) {
            list[n++] = ',';
        }
        memcpy(list + n, piece.p, piece.n);
        n += piece.n;
    }
    if (n > text_max(k) || str_ends(value, ",")) {
        return -EINVAL;
    }
    return str_copy(text_of(k, obj), k->size, (struct str){ list, n });
}

/* Only an IPv6 address keeps its brackets. So a template can write "[$ADDRESS]:80" for both
 * families. */
static int set_addr(const struct conf_key *k, struct str value, void *obj)
{
    if (!addr_ok(value)) {
        return -EINVAL;
    }
    const size_t colon = (size_t)str_find(value, ':');
    if (value.p[0] != '[' || value.p[colon - 1] != ']') {
        return str_copy(text_of(k, obj), k->size, value);
    }
    const struct str host = str_slice(value, 1, colon - 2);
    const struct str port = str_slice(value, colon, SIZE_MAX);
    (void)snprintf(text_of(k, obj), k->size, "%.*s%.*s", STR_ARG(host), STR_ARG(port));
    return 0;
}

static int set_text(const struct conf_key *k, struct str value, void *obj)
{
    bool empty_ok = k->def != NULL && k->def[0] == '\0';
    if (value.n == 0 && empty_ok) {
        text_of(k, obj)[0] = '\0';
        return 0;
    }
    if (value.n == 0 || value.n < k->min || value.n > text_max(k)) {
        return -EINVAL;
    }
    if (k->type == CONF_PATH && value.p[0] != '/') {
        return -EINVAL;
    }
    if (k->type == CONF_ADDR) {
        return set_addr(k, value, obj);
    }
    return k->type == CONF_LIST ? set_list(k, value, obj)
                                : str_copy(text_of(k, obj), k->size, value);
}

/* Parses a decimal number into thousandths: "0.5" becomes 500. */
static int parse_milli(struct str s, uint64_t *ret)
{
    ptrdiff_t dot = str_find(s, '.');
    uint64_t whole;
    uint64_t part = 0;
    struct str fraction = dot < 0 ? STR("") : str_slice(s, (size_t)dot + 1, SIZE_MAX);
    int r =
        str_u64_in(str_slice(s, 0, dot < 0 ? SIZE_MAX : (size_t)dot), 0, UINT64_MAX / 2000, &whole);
    if (r != 0 ||
        (dot >= 0 && (fraction.n == 0 || fraction.n > 3 || str_u64(fraction, &part) != 0))) {
        return -EINVAL;
    }
    for (size_t i = fraction.n; i < 3; i++) {
        part *= 10;
    }
    *ret = whole * 1000 + part;
    return 0;
}

static int parse_number(const struct conf_key *k, struct str value, uint64_t *ret)
{
    if (k->zero != NULL && str_eqs(value, k->zero)) {
        *ret = 0;
        return 0;
    }
    if (k->most != NULL && str_eqs(value, k->most)) {
        *ret = UINT64_MAX;
        return 0;
    }
    if (k->also_most != NULL && str_eqs(value, k->also_most)) {
        *ret = UINT64_MAX;
        return 0;
    }
    uint64_t v = 0;
    int r = k->type == CONF_SIZE       ? str_size(value, &v)
            : k->type == CONF_DURATION ? str_duration_ms(value, &v)
            : k->type == CONF_MILLI    ? parse_milli(value, &v)
                                       : str_u64(value, &v);
    if (r != 0) {
        return r;
    }
    if (v < k->min || v > k->max) {
        return -ERANGE;
    }
    *ret = v;
    return 0;
}

static int set_choice(const struct conf_key *k, struct str value, void *obj)
{
    for (unsigned i = 0; k->choices[i] != NULL; i++) {
        if (str_eqs(value, k->choices[i])) {
            memcpy((char *)obj + k->offset, &i, sizeof i);
            return 0;
        }
    }
    return -EINVAL;
}

/* Does the line only repeat a switch? Scripts append such lines to the installed agent.conf. */
static bool is_same_switch(const struct conf_key *k, struct str value, const void *obj)
{
    bool b;

    return k->type == CONF_BOOL && str_bool(value, &b) == 0 &&
           memcmp((const char *)obj + k->offset, &b, sizeof b) == 0;
}

/* Parses the value into obj. Returns -EINVAL or -ERANGE on failure and leaves obj unchanged. */
static int set_value(const struct conf_key *k, struct str value, void *obj)
{
    switch (k->type) {
    case CONF_TEXT:
    case CONF_PATH:
    case CONF_ADDR:
    case CONF_LIST:
        return set_text(k, value, obj);
    case CONF_NAMED:
        /* reached only for the default; assign_named() does the rest */
        return value.n == 0 ? 0 : -EINVAL;
    case CONF_CHOICE:
        return set_choice(k, value, obj);
    case CONF_BOOL: {
        bool b;
        int r = str_bool(value, &b);
        if (r == 0) {
            memcpy((char *)obj + k->offset, &b, sizeof b);
        }
        return r;
    }
    case CONF_INT:
    case CONF_SIZE:
    case CONF_DURATION:
    case CONF_MILLI:
        break;
    }
    uint64_t v;
    int r = parse_number(k, value, &v);
    if (r == 0) {
        memcpy((char *)obj + k->offset, &v, sizeof v);
    }
    return r;
}

void conf_defaults(const struct conf_table *t, void *obj)
{
    REQUIRE(t->keys_len <= CONF_KEYS_MAX);
    memset(obj, 0, t->object_size);
    for (size_t i = 0; i < t->keys_len; i++) {
        const struct conf_key *k = &t->keys[i];
        INSIST(k->offset + k->size <= t->object_size);
        INSIST(k->def == NULL || set_value(k, str_of(k->def), obj) == 0);
    }
}

/* --- messages --- */

static bool section_known(const struct conf_table *t, struct str section)
{
    for (size_t i = 0; i < t->sections_len; i++) {
        if (str_eqs(section, t->sections[i].name)) {
            return true;
        }
    }
    return false;
}

/* The known name closest to a misspelt one, if any is close enough to suggest. */
struct nearest {
    const char *name;
    unsigned distance;
};

static void nearest_try(struct nearest *n, struct str given, const char *name)
{
    unsigned d = str_distance(given, str_of(name));
    size_t limit = given.n < 4 ? 1 : given.n / 3 + 1;
    if (d <= limit && (n->name == NULL || d < n->distance)) {
        *n = (struct nearest){ name, d };
    }
}

/* Reports an unknown section or key. `where` is the message's prefix: "agent.conf:12: " or
 * "--sandbox.memry: ". */
static int unknown_key(const struct conf_table *t, const char *where, struct str section,
                       struct str key, struct err *e)
{
    struct nearest near = { NULL, 0 };
    struct str shown_section = str_slice(section, 0, 64);
    struct str shown = str_slice(key, 0, 64);

    if (!section_known(t, section)) {
        for (size_t i = 0; i < t->sections_len; i++) {
            nearest_try(&near, section, t->sections[i].name);
        }
        if (near.name != NULL) {
            return err_say(e, -EINVAL, "%sunknown section [%.*s]; did you mean [%s]?", where,
                           STR_ARG(shown_section), near.name);
        }
        return err_say(e, -EINVAL, "%sunknown section [%.*s]", where, STR_ARG(shown_section));
    }
    for (size_t i = 0; i < t->keys_len; i++) {
        if (str_eqs(section, t->keys[i].section)) {
            nearest_try(&near, key, t->keys[i].key);
        }
    }
    if (near.name != NULL) {
        return err_say(e, -EINVAL, "%sunknown key '%.*s' in [%.*s]; did you mean '%s'?", where,
                       STR_ARG(shown), STR_ARG(shown_section), near.name);
    }
    /* Perhaps the key exists in another section. */
    for (size_t i = 0; i < t->keys_len; i++) {
        if (str_eqs(key, t->keys[i].key)) {
            return err_say(e, -EINVAL, "%sunknown key '%.*s' in [%.*s]; there is one in [%s]",
                           where, STR_ARG(shown), STR_ARG(shown_section), t->keys[i].section);
        }
    }
    return err_say(e, -EINVAL, "%sunknown key '%.*s' in [%.*s]", where, STR_ARG(shown),
                   STR_ARG(shown_section));
}

static int bad_value(const struct conf_key *k, const char *where, struct str value, struct err *e)
{
    AUTO_BUF struct buf allowed = BUF_INIT(256);
    struct str shown = k->secret ? STR("(secret)") : str_slice(value, 0, 64);
    bool cut = !k->secret && value.n > shown.n;

    conf_allowed(k, &allowed);
    return err_say(e, -EINVAL, "%s%s.%s: '%.*s%s' is not allowed; it takes %s", where, k->section,
                   k->key, STR_ARG(shown), cut ? "…" : "", buf_cstr(&allowed));
}

/* Finds the "name=value" line in the text of a CONF_NAMED key. Returns the line with its newline,
 * or an empty slice. */
static struct str named_line(const char *lines, struct str name)
{
    struct str rest = str_of(lines);
    struct str line;

    while (str_split(&rest, '\n', &line)) {
        if (str_eq(str_slice(line, 0, (size_t)str_find(line, '=')), name)) {
            return (struct str){ line.p, line.n + 1 };
        }
    }
    return STR("");
}

/* Sets one entry of a CONF_NAMED key, whose text is a series of "name=value" lines, or removes it
 * if the value is empty. *own counts the bytes at the end of that text that come from the current
 * file, which may not repeat a name. own is NULL for a command-line override. */
static int assign_named(const struct conf_key *k, const char *where, struct str name,
                        struct str value, uint32_t *own, void *obj, struct err *e)
{
    char *lines = text_of(k, obj);
    const struct str old = named_line(lines, name);
    size_t len = strlen(lines);

    if (!str_is_name(name)) {
        return err_say(e, -EINVAL, "%sinvalid name in [%s]: a valid one has %s", where, k->section,
                       STR_NAME_RULE);
    }
    if (old.n != 0 && own != NULL && (size_t)(old.p - lines) >= len - *own) {
        return err_say(e, -EINVAL, "%s%s.%.*s appears twice", where, k->section, STR_ARG(name));
    }
    if (!str_is_utf8(value) || str_find(value, '\n') >= 0) {
        return bad_value(k, where, value, e);
    }
    if (len - old.n + name.n + value.n + 2 >= k->size) {
        return err_say(e, -EINVAL, "%sthe lines of [%s] have more than %zu bytes together", where,
                       k->section, k->size - 1);
    }
    if (old.n != 0) {
        const size_t at = (size_t)(old.p - lines);
        memmove(lines + at, old.p + old.n, len - at - old.n + 1);
        len -= old.n;
    }
    if (value.n != 0) {
        (void)snprintf(lines + len, k->size - len, "%.*s=%.*s\n", STR_ARG(name), STR_ARG(value));
        if (own != NULL) {
            *own += (uint32_t)(name.n + value.n + 2);
        }
    }
    return 0;
}

/* Applies one assignment to obj. `line` is its line number in the file, or UINT32_MAX for a
 * command-line override. */
static int assign(const struct conf_table *t, const char *where, struct str section, struct str key,
                  struct str value, uint32_t line, void *obj, struct conf_seen *seen, struct err *e)
{
    const struct conf_key *k = conf_find(t, section, key);
    if (k == NULL) {
        return unknown_key(t, where, section, key, e);
    }
    size_t i = (size_t)(k - t->keys);
    if (k->type == CONF_NAMED) {
        uint32_t *own = line == UINT32_MAX ? NULL : &seen->named_bytes[i];
        return assign_named(k, where, key, value, own, obj, e);
    }
    if (line != UINT32_MAX && seen->line[i] != 0 && !is_same_switch(k, value, obj)) {
        return err_say(e, -EINVAL, "%s%s.%s was set in line %u already", where, k->section, k->key,
                       seen->line[i]);
    }
    if (!str_is_utf8(value) || set_value(k, value, obj) != 0) {
        return bad_value(k, where, value, e);
    }
    if (seen != NULL) {
        seen->line[i] = line;
    }
    return 0;
}

/* --- files --- */

struct reader {
    const struct conf_table *table;
    const char *name;
    struct str rest;
    uint32_t line;
    void *obj;
    struct conf_seen *seen;
    struct buf *doubts;
    struct err *e;
    int error;
};

__attribute__((format(printf, 2, 3))) static char *reader_fail(struct reader *rd, const char *fmt,
                                                               ...)
{
    if (rd->error == 0) {
        struct err why;
        va_list ap;
        va_start(ap, fmt);
        (void)vsnprintf(why.text, sizeof why.text, fmt, ap);
        va_end(ap);
        rd->error = err_say(rd->e, -EINVAL, "%s:%u: %s", rd->name, rd->line, why.text);
    }
    rd->rest = (struct str){ NULL, 0 };
    return NULL;
}

/* Passes inih one line, like fgets(), and counts it. Refuses what inih would drop in silence. */
static char *read_line(char *dst, int room, void *arg)
{
    struct reader *rd = arg;
    struct str line;

    if (rd->error != 0 || !str_split(&rd->rest, '\n', &line)) {
        return NULL;
    }
    rd->line++;
    if (line.n > CONF_LINE_MAX) {
        return reader_fail(rd, "the line is longer than %d bytes", CONF_LINE_MAX);
    }
    if (str_find(line, '\0') >= 0) {
        return reader_fail(rd, "a NUL byte");
    }
    const ptrdiff_t close = str_starts(str_trim(line), "[") ? str_find(line, ']') : -1;
    if (close >= 0 &&
        conf_value(str_slice(line, (size_t)close + 1, SIZE_MAX), false, NULL).n != 0) {
        return reader_fail(rd, "only a comment may follow '[section]' in its line");
    }
    (void)snprintf(dst, (size_t)room, "%.*s\n", STR_ARG(line));
    return dst;
}

static int read_file(struct reader *rd, ini_handler handler)
{
    /* Debian's inih reads these options at run time. By default it limits lines to 200 bytes, joins
     * indented lines, and ends a quoted value at " ;". */
    ini_use_stack = false;
    ini_initial_alloc = CONF_LINE_MAX + 4;
    ini_max_line = CONF_LINE_MAX + 4;
    ini_allow_multiline = false;
    ini_allow_inline_comments = false;
    ini_stop_on_first_error = true;

    const int rc = ini_parse_stream(read_line, rd, handler, rd);
    if (rc == -2) {
        return err_set(rd->e, -ENOMEM, "cannot read %s", rd->name);
    }
    if (rc != 0) {
        (void)reader_fail(rd, "expected 'key = value', '[section]' or a comment");
    }
    return rd->error;
}

static int on_assignment(void *arg, const char *section, const char *key, const char *value)
{
    struct reader *rd = arg;
    const struct conf_key *k = conf_find(rd->table, str_of(section), str_of(key));
    char where[300];

    if (rd->error != 0) {
        return 0;
    }
    if (section[0] == '\0') {
        (void)reader_fail(rd, "'%.64s' comes before the first [section]", key);
        return 0;
    }
    (void)snprintf(where, sizeof where, "%s:%u: ", rd->name, rd->line);
    rd->error = assign(rd->table, where, str_of(section), str_of(key),
                       conf_value(str_of(value), k != NULL && conf_holds_text(k), NULL), rd->line,
                       rd->obj, rd->seen, rd->e);
    return rd->error == 0;
}

int conf_parse(const struct conf_table *t, const char *name, struct str text, void *obj,
               struct conf_seen *seen, struct err *e)
{
    if (text.n > CONF_FILE_MAX) {
        return err_say(e, -E2BIG, "%s is larger than %d bytes", name, CONF_FILE_MAX);
    }
    if (text_is_utf16(text)) {
        return err_say(e, -EINVAL, "%s: the file is UTF-16: save it as UTF-8", name);
    }
    struct conf_seen own = { .line = { 0 } };
    struct reader rd = { .table = t,
                         .name = name,
                         .rest = text_unmarked(text),
                         .obj = obj,
                         .seen = seen != NULL ? seen : &own,
                         .e = e };
    return read_file(&rd, on_assignment);
}

static int note_doubt(void *arg, const char *section, const char *key, const char *value)
{
    const struct reader *rd = arg;
    const struct conf_key *k = conf_find(rd->table, str_of(section), str_of(key));
    bool doubt = false;

    (void)conf_value(str_of(value), k != NULL && conf_holds_text(k), &doubt);
    if (doubt) {
        (void)buf_addf(rd->doubts,
                       "%s:%u: %s.%s: the '#' is part of the value; for a comment put a "
                       "blank behind it, else the value in quotes\n",
                       rd->name, rd->line, section, key);
    }
    return 1;
}

void conf_doubts(const struct conf_table *t, const char *name, struct str text, struct buf *out)
{
    struct reader rd = { .table = t, .name = name, .rest = text_unmarked(text), .doubts = out };

    (void)read_file(&rd, note_doubt);
}

/* --- overrides --- */

static struct str override_name(const char *arg)
{
    struct str s = str_of(arg);
    return str_starts(s, "--") ? str_slice(s, 2, SIZE_MAX) : s;
}

bool conf_is_override(const char *arg)
{
    struct str s = override_name(arg);
    ptrdiff_t dot = str_find(s, '.');
    ptrdiff_t equals = str_find(s, '=');
    return str_starts(str_of(arg), "--") && dot > 0 && (equals < 0 || dot < equals);
}

int conf_override(const struct conf_table *t, const char *arg, void *obj, struct conf_seen *seen,
                  struct err *e)
{
    struct str s = override_name(arg);
    ptrdiff_t equals = str_find(s, '=');
    struct str name = str_slice(s, 0, equals < 0 ? SIZE_MAX : (size_t)equals);
    ptrdiff_t dot = str_find(name, '.');
    if (equals < 0 || dot < 0) {
        return err_say(e, -EINVAL, "'%.100s' is not --section.key=value", arg);
    }
    char where[160];
    (void)snprintf(where, sizeof where, "--%.*s: ", STR_ARG(str_slice(name, 0, 128)));
    return assign(t, where, str_slice(name, 0, (size_t)dot),
                  str_slice(name, (size_t)dot + 1, SIZE_MAX),
                  str_trim(str_slice(s, (size_t)equals + 1, SIZE_MAX)), UINT32_MAX, obj, seen, e);
}
