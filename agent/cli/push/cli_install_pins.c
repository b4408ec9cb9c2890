/* Compares a requirements.txt with the lock of another tool, from which it may have been exported.
 */
#include "agent/cli/push/cli_install.h"

#include <errno.h>

enum { PINS_MAX = 64 * 1024 * 1024 };

/* Takes the letters, digits and `more` off the start of *rest. */
static struct str take_word(struct str *rest, const char *more)
{
    size_t n = 0;

    while (n < rest->n &&
           (str_is_name(str_slice(*rest, n, 1)) || str_find(str_of(more), rest->p[n]) >= 0)) {
        n++;
    }
    const struct str word = str_slice(*rest, 0, n);
    *rest = str_slice(*rest, n, SIZE_MAX);
    return word;
}

static struct str take_name(struct str *rest)
{
    return take_word(rest, "._-");
}

/* Returns the version at the start of s, after any "=", blanks and quotes. */
static struct str read_version(struct str s)
{
    while (s.n != 0 && str_find(STR("=: \""), s.p[0]) >= 0) {
        s = str_slice(s, 1, SIZE_MAX);
    }
    return take_word(&s, ".+!_-");
}

/* Appends "\nNAME==", with the name in the normal form of PEP 503. */
static void write_name(struct buf *out, struct str name)
{
    (void)buf_addc(out, '\n');
    for (size_t i = 0; i < name.n; i++) {
        const char c = name.p[i];
        (void)buf_addc(out, c == '_' || c == '.'   ? '-'
                            : c >= 'A' && c <= 'Z' ? (char)(c + ('a' - 'A'))
                                                   : c);
    }
    (void)buf_adds(out, "==");
}

/* Appends "\nNAME==VERSION\n" for each package. The tools write one key in a line, in TOML or, for
 * Pipenv, in JSON; Rye writes requirements. */
static void list_pins(struct str lock, struct buf *out)
{
    struct str name = STR("");

    for (struct str line; str_split(&lock, '\n', &line);) {
        struct str rest = str_trim(line);
        const bool is_json = str_starts(rest, "\"");
        rest = str_slice(rest, is_json ? 1 : 0, SIZE_MAX);
        const struct str key = take_name(&rest);
        if (is_json ? str_eqs(rest, "\": {") : str_starts(rest, "==")) {
            name = key;
        } else if (!is_json && str_eqs(key, "name")) {
            name = read_version(rest);
        }
        if (name.n != 0 && (str_eqs(key, "version") || str_starts(rest, "=="))) {
            write_name(out, name);
            (void)buf_addf(out, "%.*s\n", STR_ARG(read_version(rest)));
            name = STR("");
        }
    }
}

int cli_install_compare_pins(struct str requirements, struct str lock, struct str *ret_line)
{
    AUTO_BUF struct buf pins = BUF_INIT(PINS_MAX);
    AUTO_BUF struct buf wanted = BUF_INIT(PINS_MAX);

    list_pins(lock, &pins);
    for (struct str line; str_split(&requirements, '\n', &line);) {
        struct str rest = *ret_line = str_trim(line);
        buf_reset(&wanted);
        write_name(&wanted, take_name(&rest));
        rest = str_trim(str_slice(
            rest, str_starts(rest, "[") ? (size_t)(str_find(rest, ']') + 1) : 0, SIZE_MAX));
        if (!str_contains(buf_str(&pins), buf_cstr(&wanted)) || str_starts(rest, "@") ||
            str_starts(rest, "/")) {
            continue; /* no package of the lock, or one from a URL or a path */
        }
        (void)buf_addf(&wanted, "%.*s\n", STR_ARG(read_version(rest)));
        if (!str_starts(rest, "==") || !str_contains(buf_str(&pins), buf_cstr(&wanted))) {
            return -ESTALE;
        }
    }
    return buf_error(&pins);
}
