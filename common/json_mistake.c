/* Recognizes common mistakes in hand-written JSON, so that the error message can name them. */
#include "common/json.h"

#include "common/insist.h"

/* Mistakes that are recognized by their first characters. */
static const struct {
    const char *begins;
    const char *why;
} known[] = {
    { "#", "JSON has no comments" },
    { "//", "JSON has no comments" },
    { "/*", "JSON has no comments" },
    { "```", "a Markdown code fence: remove the lines with ```" },
    { "'", "strings need double quotes, not single ones" },
    { "\xe2\x80\x98", "a curly quote: JSON wants the straight one, \"" },
    { "\xe2\x80\x99", "a curly quote: JSON wants the straight one, \"" },
    { "\xe2\x80\x9a", "a curly quote: JSON wants the straight one, \"" },
    { "\xe2\x80\x9c", "a curly quote: JSON wants the straight one, \"" },
    { "\xe2\x80\x9d", "a curly quote: JSON wants the straight one, \"" },
    { "\xe2\x80\x9e", "a curly quote: JSON wants the straight one, \"" },
    { "\xc2\xab", "a typographic quote: JSON wants the straight one, \"" },
    { "\xc2\xbb", "a typographic quote: JSON wants the straight one, \"" },
    { "\xc2\xa0", "a no-break space, as copied from a page: make it a plain one" },
    { "\xef\xbb\xbf", "a byte-order mark within the text, as of two files in one" },
    { "True", "true, false and null have small letters only" },
    { "False", "true, false and null have small letters only" },
    { "None", "there is no None: write null" },
    { "NaN", "there is no NaN" },
    { "---", "this looks like YAML" },
};

static bool is_letter(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_';
}

/* Can a JSON value end with this character? */
static bool ends_value(char c)
{
    return c != '\0' && (strchr("\"}]", c) != NULL || (c >= '0' && c <= '9') || is_letter(c));
}

const char *json_mistake(struct str text, size_t at)
{
    struct str rest = str_trim(str_slice(text, at, SIZE_MAX));
    struct str before = str_trim(str_slice(text, 0, at));
    char last = before.n != 0 ? before.p[before.n - 1] : '\0';
    char c = rest.n != 0 ? rest.p[0] : '\0';

    for (size_t i = 0; i < ARRAY_LEN(known); i++) {
        if (str_starts(rest, known[i].begins)) {
            return known[i].why;
        }
    }
    if (last == ',' && (c == '}' || c == ']')) {
        return "remove the comma before the closing bracket";
    }
    if (c == ',' && (last == ',' || last == '[' || last == '{')) {
        return "a value is missing before this comma";
    }
    if (before.n != 0 && ends_value(last) && (c == '"' || c == '{' || c == '[')) {
        return "a comma or a colon is missing before this";
    }
    return is_letter(c) && !ends_value(last) ? "strings and names need double quotes" : NULL;
}
