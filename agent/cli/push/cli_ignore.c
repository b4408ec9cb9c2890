/* Parses and matches .gitignore and .dockerignore rules; see cli_ignore.h. */
#include "agent/cli/push/cli_ignore.h"

#include <errno.h>

#include "common/insist.h"
#include "common/text.h"

struct rule {
    size_t at, len; /* the pattern's place in cli_ignore.patterns */
    size_t dir_len;
    bool includes;  /* the line began with "!" */
    bool dirs_only; /* git: the pattern ended with "/" */
    bool by_name;   /* git: the pattern has no other "/", so it matches a path's last component */
};

/* ---- characters and sets ---- */

/* Reads the character at *at, and moves on. Docker counts UTF-8 characters, git counts bytes. */
static uint32_t char_next(struct str s, size_t *at, bool utf8)
{
    uint32_t c = (unsigned char)s.p[(*at)++];
    const bool is_lead = utf8 && c >= 0xc0;

    for (int i = 0; is_lead && i < 3 && *at < s.n && ((unsigned char)s.p[*at] & 0xc0) == 0x80;
         i++) {
        c = c << 8 | (unsigned char)s.p[(*at)++]; /* packed UTF-8 bytes sort like code points */
    }
    return c;
}

/* Returns 1 if c is in the POSIX character class `name`, such as "digit"; 0 if not; -1 if there is
 * no such class. */
static int class_has(struct str name, uint32_t c)
{
    static const struct {
        char name[8], ranges[10];
    } classes[] = {
        { "alnum", "09AZaz" },   { "alpha", "AZaz" },
        { "blank", "  \t\t" },   { "cntrl", "\x01\x1f\x7f\x7f" },
        { "digit", "09" },       { "graph", "!~" },
        { "lower", "az" },       { "print", " ~" },
        { "punct", "!/:@[`{~" }, { "space", "  \t\n\r\r" },
        { "upper", "AZ" },       { "xdigit", "09AFaf" },
    };

    for (size_t i = 0; i < ARRAY_LEN(classes); i++) {
        if (str_eqs(name, classes[i].name)) {
            bool has = false;
            for (const char *r = classes[i].ranges; *r != '\0'; r += 2) {
                has = has || (c >= (unsigned char)r[0] && c <= (unsigned char)r[1]);
            }
            return has;
        }
    }
    return -1;
}

static uint32_t set_char_next(struct str s, size_t *at, bool utf8)
{
    *at += s.p[*at] == '\\' && *at + 1 < s.n ? 1 : 0;
    return char_next(s, at, utf8);
}

/* Parses the bracket expression at the start of s; *ret_has says whether c matches it. Returns its
 * length, or 0 if it is malformed. */
static size_t set_read(struct str s, bool docker, uint32_t c, bool *ret_has)
{
    const bool negated = str_starts(s, "[^") || (!docker && str_starts(s, "[!"));
    const size_t first = negated ? 2 : 1;
    size_t at = first;
    bool has = false;

    while (at < s.n && (s.p[at] != ']' || at == first)) {
        const struct str rest = str_slice(s, at, SIZE_MAX);
        const ptrdiff_t end = str_starts(rest, "[:") ? str_find(rest, ']') : -1;
        if (end > 2 && rest.p[end - 1] == ':') {
            const int in_class = class_has(str_slice(rest, 2, (size_t)end - 3), c);
            if (in_class < 0) {
                return 0;
            }
            has = has || in_class != 0;
            at += (size_t)end + 1;
            continue;
        }
        const uint32_t low = set_char_next(s, &at, docker);
        uint32_t high = low;
        if (at + 1 < s.n && s.p[at] == '-' && s.p[at + 1] != ']') {
            at++;
            high = set_char_next(s, &at, docker);
        }
        has = has || c == low || (c >= low && c <= high);
    }
    *ret_has = has != negated;
    return at < s.n ? at + 1 : 0;
}

/* ---- patterns ---- */

enum token_kind {
    TOKEN_BAD,
    TOKEN_BYTE, /* a literal: the last byte of the token's text */
    TOKEN_ONE,  /* "?" */
    TOKEN_SET,
    TOKEN_NAME, /* any text without "/" */
    TOKEN_DIRS, /* nothing, or any text that ends with "/" */
    TOKEN_ANY,
};

struct token {
    enum token_kind kind;
    size_t len;
};

static bool is_special(char c)
{
    return c == '*' || c == '?' || c == '[' || c == '\\';
}

/* Returns the length of the prefix of s that has no wildcard or backslash. */
static size_t literal_span(struct str s)
{
    size_t n = 0;

    while (n < s.n && !is_special(s.p[n])) {
        n++;
    }
    return n;
}

static struct token stars_read(struct str pattern, size_t at, bool docker)
{
    size_t n = 1;

    while (at + n < pattern.n && pattern.p[at + n] == '*' && (!docker || n < 2)) {
        n++;
    }
    const struct str rest = str_slice(pattern, at + n, SIZE_MAX);
    const bool slash = str_starts(rest, "/");
    const bool is_part = (at == 0 || pattern.p[at - 1] == '/') && (rest.n == 0 || slash);
    if (n == 1 || (!docker && !is_part)) {
        return (struct token){ TOKEN_NAME, n };
    }
    /* For Docker, "**.log" matches any path that ends with ".log". */
    if (rest.n == 0 || (!slash && at == 0 && literal_span(rest) == rest.n)) {
        return (struct token){ TOKEN_ANY, n };
    }
    return (struct token){ TOKEN_DIRS, slash ? n + 1 : n };
}

static struct token token_read(struct str pattern, size_t at, bool docker)
{
    bool has = false;
    size_t len;

    switch (pattern.p[at]) {
    case '*':
        return stars_read(pattern, at, docker);
    case '?':
        return (struct token){ TOKEN_ONE, 1 };
    case '[':
        len = set_read(str_slice(pattern, at, SIZE_MAX), docker, 0, &has);
        return (struct token){ len != 0 ? TOKEN_SET : TOKEN_BAD, len };
    case '\\':
        return (struct token){ at + 1 < pattern.n ? TOKEN_BYTE : TOKEN_BAD, 2 };
    default:
        return (struct token){ TOKEN_BYTE, 1 };
    }
}

static bool is_well_formed(struct str pattern, bool docker)
{
    for (size_t at = 0; at < pattern.n;) {
        const struct token t = token_read(pattern, at, docker);
        if (t.kind == TOKEN_BAD) {
            return false;
        }
        at += t.len;
    }
    return true;
}

/* Advances the match over one star token ("*" or "**"). ends[i] says whether the pattern's tokens
 * so far can match the first i bytes of the path; it is updated in place. */
static void match_stars(enum token_kind kind, struct str path, bool *ends)
{
    bool begun = false;

    for (size_t i = 0; i < path.n; i++) {
        const bool slash = path.p[i] == '/';
        begun = begun || ends[i];
        if (kind == TOKEN_NAME ? ends[i] && !slash : begun && (slash || kind == TOKEN_ANY)) {
            ends[i + 1] = true;
        }
    }
}

/* Advances ends[] as match_stars() does, but over a token that matches one character: a literal,
 * "?" or a set. Returns false if the pattern can no longer match. */
static bool match_char(enum token_kind kind, struct str token, struct str path, bool docker,
                       bool *ends)
{
    bool any = false;

    ends[path.n] = false;
    for (size_t i = path.n; i-- > 0;) {
        if (!ends[i]) {
            continue;
        }
        size_t next = i;
        const uint32_t c = char_next(path, &next, docker && kind != TOKEN_BYTE);
        bool fits = kind != TOKEN_BYTE || path.p[i] == token.p[token.n - 1];
        if (kind == TOKEN_SET) {
            (void)set_read(token, docker, c, &fits);
        }
        ends[i] = false;
        if (fits && (kind == TOKEN_BYTE || c != '/')) {
            ends[next] = any = true;
        }
    }
    return any;
}

/* Does the pattern match the path? With Docker's rules it also does if it matches one of the path's
 * parent directories. */
static bool matches(struct str pattern, struct str path, bool docker)
{
    bool ends[CLI_IGNORE_PATH_MAX + 1];
    const size_t literal = literal_span(pattern);
    const char last = pattern.p[pattern.n - 1];

    REQUIRE(path.n != 0 && path.n <= CLI_IGNORE_PATH_MAX);
    if (literal > path.n || memcmp(pattern.p, path.p, literal) != 0 ||
        (!docker && !is_special(last) && last != ']' && last != path.p[path.n - 1])) {
        return false; /* the fast path: most rules fail here */
    }
    memset(ends, 0, path.n + 1);
    ends[literal] = true;
    for (size_t at = literal; at < pattern.n;) {
        const struct token t = token_read(pattern, at, docker);
        if (t.kind >= TOKEN_NAME) {
            match_stars(t.kind, path, ends);
        } else if (!match_char(t.kind, str_slice(pattern, at, t.len), path, docker, ends)) {
            return false;
        }
        at += t.len;
    }
    for (size_t i = 0; docker && i < path.n; i++) {
        if (ends[i] && path.p[i] == '/') {
            return true;
        }
    }
    return ends[path.n];
}

/* ---- lines ---- */

/* Removes trailing spaces, unless they are escaped by a backslash. */
static struct str git_trim(struct str line)
{
    size_t keep = 0;

    line.n -= str_ends(line, "\r") ? 1 : 0;
    for (size_t i = 0; i < line.n; i++) {
        if (line.p[i] != ' ') {
            i += line.p[i] == '\\' ? 1 : 0;
            keep = i + 1;
        }
    }
    return str_slice(line, 0, keep);
}

static void git_line(struct str line, struct rule *r, struct buf *out)
{
    line = git_trim(line);
    r->includes = str_starts(line, "!");
    line = str_slice(line, r->includes ? 1 : 0, SIZE_MAX);
    r->dirs_only = str_ends(line, "/");
    line.n -= r->dirs_only ? 1 : 0;
    r->by_name = str_find(line, '/') < 0;
    (void)buf_addstr(out, str_slice(line, str_starts(line, "/") ? 1 : 0, SIZE_MAX));
}

/* Parses a line of .dockerignore into *r, and appends its pattern to out. Docker normalises a
 * pattern like a path: empty components and "." are dropped, and ".." removes the previous
 * component. */
static void docker_line(struct str line, struct rule *r, struct buf *out)
{
    struct str part;

    line = str_trim(line);
    r->includes = str_starts(line, "!");
    line = str_trim(str_slice(line, r->includes ? 1 : 0, SIZE_MAX));
    while (str_split(&line, '/', &part)) {
        if (str_eqs(part, "..") && out->len > r->at) {
            const ptrdiff_t slash = str_rfind(str_slice(buf_str(out), r->at, SIZE_MAX), '/');
            out->len = r->at + (slash > 0 ? (size_t)slash : 0);
        } else if (part.n != 0 && !str_eqs(part, ".")) {
            (void)buf_adds(out, out->len > r->at ? "/" : "");
            (void)buf_addstr(out, part);
        }
    }
}

/* ---- rules ---- */

static size_t rules_len(const struct cli_ignore *ig)
{
    return ig->rules.len / sizeof(struct rule);
}

static const struct rule *rule_at(const struct cli_ignore *ig, size_t i)
{
    return (const void *)(ig->rules.data + i * sizeof(struct rule));
}

static struct str pattern_of(const struct cli_ignore *ig, const struct rule *r)
{
    return str_slice(buf_str(&ig->patterns), r->at, r->len);
}

void cli_ignore_init(struct cli_ignore *ig, bool docker)
{
    ig->docker = docker;
    buf_init(&ig->patterns, CLI_IGNORE_BYTES_MAX);
    buf_init(&ig->rules, CLI_IGNORE_BYTES_MAX * sizeof(struct rule));
}

void cli_ignore_release(struct cli_ignore *ig)
{
    buf_release(&ig->patterns);
    buf_release(&ig->rules);
}

int cli_ignore_add(struct cli_ignore *ig, size_t dir_len, struct str file, struct err *e)
{
    struct str rest = text_unmarked(file);
    struct str line;

    for (size_t number = 1; str_split(&rest, '\n', &line); number++) {
        struct rule r = { .at = ig->patterns.len, .dir_len = dir_len };
        if (str_starts(line, "#")) {
            continue;
        }
        (ig->docker ? docker_line : git_line)(line, &r, &ig->patterns);
        r.len = ig->patterns.len - r.at;
        const bool ok = is_well_formed(pattern_of(ig, &r), ig->docker);
        if (ig->docker && (!ok || str_eqs(str_trim(line), "!"))) {
            return err_say(e, -EINVAL, "line %zu: the pattern '%.*s' is malformed", number,
                           STR_ARG(str_slice(str_trim(line), 0, 100)));
        }
        if (ok && r.len != 0) {
            (void)buf_add(&ig->rules, &r, sizeof r);
        }
    }
    if (buf_error(&ig->patterns) == -ENOBUFS) {
        return err_say(e, -E2BIG, "the patterns have over %d bytes", CLI_IGNORE_BYTES_MAX);
    }
    return buf_error(&ig->rules) == 0 ? 0
                                      : err_say(e, -E2BIG, "the ignore file has too many patterns");
}

void cli_ignore_leave(struct cli_ignore *ig, size_t dir_len)
{
    while (rules_len(ig) != 0 && rule_at(ig, rules_len(ig) - 1)->dir_len >= dir_len) {
        ig->patterns.len = rule_at(ig, rules_len(ig) - 1)->at;
        ig->rules.len -= sizeof(struct rule);
    }
}

bool cli_ignore_matches(const struct cli_ignore *ig, struct str path, bool is_dir)
{
    const size_t name_at = (size_t)(str_rfind(path, '/') + 1);

    for (size_t i = rules_len(ig); i-- > 0;) {
        const struct rule *r = rule_at(ig, i);
        const struct str part = str_slice(path, r->by_name ? name_at : r->dir_len, SIZE_MAX);
        if ((is_dir || !r->dirs_only) && matches(pattern_of(ig, r), part, ig->docker)) {
            return !r->includes;
        }
    }
    return false;
}

bool cli_ignore_names_file(const struct cli_ignore *ig, struct str path)
{
    const struct str name = str_base_name(path);

    for (size_t i = 0; i < rules_len(ig); i++) {
        const struct rule *r = rule_at(ig, i);
        const struct str pattern = pattern_of(ig, r);
        const struct str last = str_base_name(pattern);
        if (!r->includes || r->dirs_only || last.n == 0 || str_find(last, '*') >= 0) {
            continue;
        }
        if (is_well_formed(last, ig->docker) && matches(last, name, ig->docker) &&
            (r->by_name || matches(pattern, str_slice(path, r->dir_len, SIZE_MAX), ig->docker))) {
            return true;
        }
    }
    return false;
}

bool cli_ignore_may_include(const struct cli_ignore *ig, struct str dir)
{
    for (size_t i = ig->docker ? rules_len(ig) : 0; i-- > 0;) {
        const struct rule *r = rule_at(ig, i);
        const struct str pattern = pattern_of(ig, r);
        const size_t literal = literal_span(pattern);
        if (!r->includes) {
            if (matches(pattern, dir, true)) {
                return false; /* this rule overrides earlier rules for everything below dir */
            }
        } else if (memcmp(pattern.p, dir.p, literal < dir.n ? literal : dir.n) == 0 &&
                   (literal > dir.n ? pattern.p[dir.n] == '/' : literal < pattern.n)) {
            return true;
        }
    }
    return false;
}
