/*
 * The texts to find are cut into pieces of at most PIECE_MAX bytes. That bounds the work for each
 * byte of the log, and finds most of a long secret of which only a part is printed.
 */
#include "agent/sandbox/sandbox_mask.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/sandbox/sandbox_internal.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"

enum { PIECE_MAX = 32, SLOT_BITS = 13 };

/* IronWorker's tasks get these among their secrets, but they are ordinary input. */
#define INPUT_FILES "iron.config iron.payload"
#define SECRET_NAMES "*pass* *pw* *secret* *token* *key* *auth* *cred* *salt*"

struct position {
    size_t hidden_len; /* so many of the next bytes belong to a piece that was found */
    bool is_hiding;    /* the last byte belonged to one, so "***" has been written */
};

struct sandbox_mask {
    /* A filter, indexed by compute_slot() of a text's first bytes. Bit i is set if a piece in that
     * slot has a length of SANDBOX_MASK_MIN + i. */
    uint32_t lengths[1 << SLOT_BITS];
    struct buf hashes; /* a uint64_t for each piece */
    bool is_sorted;
    struct buf held, out;
    struct position log;
};

static size_t compute_slot(const char *first_bytes)
{
    uint64_t word;

    _Static_assert(sizeof word == SANDBOX_MASK_MIN, "every piece has these bytes");
    memcpy(&word, first_bytes, sizeof word);
    return word * UINT64_C(0x9E3779B97F4A7C15) >> (64 - SLOT_BITS);
}

/* ---- what to find ---- */

/* Returns the index of the first byte that is among `bytes`, or with !is_among that is not. */
static size_t find_byte(struct str s, const char *bytes, bool is_among)
{
    size_t i = 0;

    while (i < s.n && (str_find(str_of(bytes), s.p[i]) >= 0) != is_among) {
        i++;
    }
    return i;
}

/* Moves *rest behind the next occurrence of the word. */
static bool skip_past(struct str *rest, const char *word)
{
    const char *at = rest->n != 0 ? memmem(rest->p, rest->n, word, strlen(word)) : NULL;

    if (at != NULL) {
        *rest = str_slice(*rest, (size_t)(at - rest->p) + strlen(word), SIZE_MAX);
    }
    return at != NULL;
}

void sandbox_mask_each_login(struct str secret, void (*fn)(void *arg, struct str login), void *arg)
{
    static const char *const keys[] = { "_authToken", "_auth", "password" };

    for (struct str rest = secret; skip_past(&rest, "://");) {
        const size_t n = find_byte(rest, "@/ \t\r\n", true);
        if (n < rest.n && rest.p[n] == '@') {
            fn(arg, str_slice(rest, 0, n + 1));
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        for (struct str rest = secret; skip_past(&rest, keys[i]);) {
            const size_t gap = find_byte(rest, " \t=\"'", false);
            rest = str_slice(rest, gap, SIZE_MAX);
            if (gap != 0 && !str_starts(rest, "$")) { /* "${TOKEN}" is no login */
                const size_t n = find_byte(rest, " \t\r\n\"'", true);
                fn(arg, str_slice(rest, 0, n));
                rest = str_slice(rest, n, SIZE_MAX);
            }
        }
    }
}

/* The last piece of a long text overlaps the one before it. */
static void add_pieces(struct sandbox_mask *m, struct str text)
{
    const size_t len = text.n < PIECE_MAX ? text.n : PIECE_MAX;

    for (size_t at = 0; len >= SANDBOX_MASK_MIN && at < text.n; at += len) {
        const char *piece = text.p + (at + len <= text.n ? at : text.n - len);
        const uint64_t hash = map_hash(0, 0, piece, len);
        m->lengths[compute_slot(piece)] |= UINT32_C(1) << (len - SANDBOX_MASK_MIN);
        (void)buf_add(&m->hashes, &hash, sizeof hash);
    }
}

/* Adds the text with `spelling` in place of each single quote. */
static void add_quoted(struct sandbox_mask *m, struct str text, struct str spelling)
{
    char window[4 * PIECE_MAX];
    size_t len = 0;

    for (size_t i = 0; i < text.n; i++) {
        const bool is_quote = text.p[i] == '\'';
        if (is_quote && (i == 0 || i + 1 == text.n)) { /* shells differ in how they end a word */
            continue;
        }
        const struct str next = is_quote ? spelling : str_slice(text, i, 1);
        if (len + next.n > sizeof window) {
            add_pieces(m, (struct str){ window, len });
            memmove(window, window + len - PIECE_MAX, PIECE_MAX);
            len = PIECE_MAX;
        }
        memcpy(window + len, next.p, next.n);
        len += next.n;
    }
    add_pieces(m, (struct str){ window, len });
    mem_wipe(window, sizeof window);
}

/* Adds the text, also as `set -x` of bash and of BusyBox print it. */
static void add_text(struct sandbox_mask *m, struct str text)
{
    add_pieces(m, text);
    if (text.n >= SANDBOX_MASK_MIN && str_find(text, '\'') >= 0) {
        add_quoted(m, text, STR("'\\''"));
        add_quoted(m, text, STR("'\"'\"'"));
    }
}

/* Adds the second part of USER:PASSWORD, or of an HTTP authorization such as "Bearer TOKEN". */
static void add_credential_part(struct sandbox_mask *m, struct str text)
{
    static const char *const schemes[] = { "bearer", "basic", "token", "apikey", "bot" };
    const size_t at = find_byte(text, ": \t=\"'", true);
    const struct str rest = str_slice(text, at + 1, SIZE_MAX);

    if (at < text.n && text.p[at] == ':' && !str_starts(rest, " ") && !str_starts(rest, "//")) {
        add_text(m, rest);
    }
    for (size_t i = 0; i < ARRAY_LEN(schemes); i++) {
        if (str_ieqs(str_slice(text, 0, at), schemes[i]) && at < text.n && text.p[at] == ' ') {
            add_text(m, str_trim(rest));
        }
    }
}

/* Adds the value of NAME=VALUE. A value of only lower-case letters and ".-_/ ", such as
 * "information" or a host name, would hide ordinary words in the log. So it is added only if NAME
 * matches SECRET_NAMES. */
static void add_value(struct sandbox_mask *m, struct str name, struct str value)
{
    char lower[2 * PIECE_MAX];

    name = str_slice(name, name.n > sizeof lower ? name.n - sizeof lower : 0, SIZE_MAX);
    for (size_t i = 0; i < name.n; i++) {
        lower[i] = str_lower_char(name.p[i]);
    }
    if (str_matches((struct str){ lower, name.n }, STR(SECRET_NAMES)) ||
        find_byte(value, "abcdefghijklmnopqrstuvwxyz.-_/ ", false) < value.n) {
        add_text(m, value);
    }
    add_credential_part(m, value);
    mem_wipe(lower, sizeof lower);
}

/* Takes a quoted text or a word off *rest, and returns it without the quotes. */
static struct str take_value(struct str *rest)
{
    const bool is_quoted = str_starts(*rest, "\"") || str_starts(*rest, "'");
    size_t end = is_quoted ? 1 : find_byte(*rest, " \t,;&{}[", true);

    while (is_quoted && end < rest->n && rest->p[end] != rest->p[0]) {
        end += rest->p[0] == '"' && rest->p[end] == '\\' ? 2 : 1;
    }
    const struct str value = is_quoted ? str_slice(*rest, 1, end - 1) : str_slice(*rest, 0, end);
    *rest = str_slice(*rest, is_quoted ? end + 1 : end, SIZE_MAX);
    return value;
}

/* Adds the values of NAME=VALUE, NAME: VALUE and "NAME":VALUE in a line. */
static void add_values(struct sandbox_mask *m, struct str line)
{
    bool is_first = true;

    for (size_t at; (at = find_byte(line, "=:", true)) < line.n;) {
        const struct str name = str_slice(line, 0, at);
        const bool is_equals = line.p[at] == '=';
        line = str_slice(line, at + 1, SIZE_MAX);
        if (!is_equals && !str_ends(name, "\"") && !str_starts(line, " ")) {
            continue;
        }
        line = str_trim(line);
        if (is_first && find_byte(line, "\"'{[", true) != 0) { /* a value with blanks, unquoted */
            struct str comment = line;
            const size_t cut = skip_past(&comment, " #") ? comment.n + 1 : 0;
            add_value(m, name, str_trim(str_slice(line, 0, line.n - cut)));
        }
        add_value(m, name, take_value(&line));
        is_first = false;
    }
}

/* Adds the password of a line of .pgpass: HOST:PORT:DATABASE:USER:PASSWORD. */
static void add_pgpass(struct sandbox_mask *m, struct str line)
{
    struct str fields[4];

    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        if (!str_split(&line, ':', &fields[i])) {
            return;
        }
    }
    if (find_byte(fields[1], "0123456789*", false) == fields[1].n) {
        add_text(m, line);
    }
}

static void add_login(void *arg, struct str login)
{
    add_text(arg, login);
    if (str_ends(login, "@")) { /* a URL's USER:PASSWORD@ or TOKEN@ */
        login.n--;
        const bool has_user = skip_past(&login, ":");
        add_value(arg, has_user ? STR("password") : STR("user"), login);
    }
}

int sandbox_mask_add(struct sandbox_mask **mask, struct str file, struct str secret)
{
    bool has_short_line = false;
    struct str line;

    secret = str_trim(secret);
    if (secret.n < SANDBOX_MASK_MIN || str_among(file, INPUT_FILES)) {
        return 0;
    }
    if (*mask == NULL) {
        *mask = mem_zalloc(sizeof **mask);
        (*mask)->hashes = (*mask)->held = (*mask)->out = BUF_INIT(SIZE_MAX / 2);
    }
    struct sandbox_mask *m = *mask;
    for (struct str rest = secret; str_split(&rest, '\n', &line);) {
        line = str_trim(line);
        add_text(m, line);
        add_values(m, line);
        add_credential_part(m, line);
        add_pgpass(m, line);
        has_short_line = has_short_line || line.n < SANDBOX_MASK_MIN;
    }
    if (has_short_line) { /* such a line is found together with its neighbours */
        add_text(m, secret);
    }
    sandbox_mask_each_login(secret, add_login, m);
    m->is_sorted = false;
    return buf_error(&m->hashes);
}

int sandbox_mask_add_encoded(struct sandbox_mask **mask, struct str encoded)
{
    struct sandbox_secret_at v[SANDBOX_SECRETS_MAX];
    size_t n = 0;

    if (encoded.n < SANDBOX_SECRETS_HEAD) {
        return encoded.n == 0 ? 0 : -EBADMSG;
    }
    int rc = sandbox_secrets_decode((const uint8_t *)encoded.p, encoded.n, v, &n);
    for (size_t i = 0; rc == 0 && i < n; i++) {
        rc = sandbox_mask_add(mask, str_of(v[i].file), str_slice(encoded, v[i].at, v[i].len));
    }
    return rc;
}

struct sandbox_mask *sandbox_mask_free(struct sandbox_mask *mask)
{
    if (mask != NULL) {
        buf_release(&mask->hashes);
        buf_wipe(&mask->held);
        buf_release(&mask->out);
    }
    return mem_free(mask);
}

/* ---- masking ---- */

static int compare_hashes(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a;
    const uint64_t y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

/* Returns the length of the longest piece that `text` begins with, or 0. */
static size_t match_piece(const struct sandbox_mask *m, struct str text)
{
    const uint32_t lengths = text.n >= SANDBOX_MASK_MIN ? m->lengths[compute_slot(text.p)] : 0;

    for (size_t len = PIECE_MAX; lengths != 0 && len >= SANDBOX_MASK_MIN; len--) {
        if (len > text.n || (lengths >> (len - SANDBOX_MASK_MIN) & 1) == 0) {
            continue;
        }
        const uint64_t hash = map_hash(0, 0, text.p, len);
        if (bsearch(&hash, m->hashes.data, m->hashes.len / sizeof hash, sizeof hash,
                    compare_hashes) != NULL) {
            return len;
        }
    }
    return 0;
}

/* Could the bytes that follow `text` make it a piece? The end of a line is never held back. */
static bool may_begin_piece(const struct sandbox_mask *m, struct str text)
{
    if (text.n >= PIECE_MAX || find_byte(text, "\r\n", true) < text.n) {
        return false;
    }
    return text.n < SANDBOX_MASK_MIN ||
           m->lengths[compute_slot(text.p)] >> (text.n - SANDBOX_MASK_MIN + 1) != 0;
}

/* Appends the masked text to out. Returns the number of bytes used; the others must be held. */
static size_t mask_bytes(struct sandbox_mask *m, struct position *pos, struct str text,
                         bool is_last, struct buf *out)
{
    size_t plain = 0; /* where the bytes begin that are yet to be appended */
    size_t i = 0;

    if (!m->is_sorted && m->hashes.len != 0) {
        qsort(m->hashes.data, m->hashes.len / sizeof(uint64_t), sizeof(uint64_t), compare_hashes);
        m->is_sorted = true;
    }
    for (; i < text.n; i++) {
        const struct str rest = { text.p + i, text.n - i };
        if (!is_last && may_begin_piece(m, rest)) {
            break;
        }
        const size_t len = match_piece(m, rest);
        pos->hidden_len = len > pos->hidden_len ? len : pos->hidden_len;
        if (pos->hidden_len == 0) {
            pos->is_hiding = false;
            continue;
        }
        if (!pos->is_hiding) {
            (void)buf_addstr(out, str_slice(text, plain, i - plain));
            (void)buf_adds(out, "***");
        }
        pos->is_hiding = true;
        pos->hidden_len--;
        plain = i + 1;
    }
    (void)buf_addstr(out, str_slice(text, plain, i - plain));
    return i;
}

struct str sandbox_mask_feed(struct sandbox_mask *mask, struct str bytes, bool is_last)
{
    buf_reset(&mask->out);
    (void)buf_addstr(&mask->held, bytes);
    buf_consume(&mask->held,
                mask_bytes(mask, &mask->log, buf_str(&mask->held), is_last, &mask->out));
    mask->log.is_hiding = mask->log.is_hiding && !is_last;
    return buf_str(&mask->out);
}

void sandbox_mask_text(struct sandbox_mask *mask, struct str text, struct buf *out)
{
    if (mask == NULL) {
        (void)buf_addstr(out, text);
    } else {
        (void)mask_bytes(mask, &(struct position){ .hidden_len = 0 }, text, true, out);
    }
}
