#include "common/json_check.h"

#include <string.h>

#include "common/text.h"

/* What the next byte has to be. The states up to SEPARATOR allow white space first. */
enum {
    VALUE,
    VALUE_OR_CLOSER,
    KEY,
    KEY_OR_CLOSER,
    COLON,
    SEPARATOR,
    WORD,
    STRING,
    ESCAPE,
    HEX_DIGIT,
    FIRST_DIGIT,
    AFTER_ZERO,
    INTEGER,
    FIRST_DECIMAL,
    DECIMALS,
    EXPONENT_SIGN,
    FIRST_OF_EXPONENT,
    EXPONENT,
    INVALID,
};

static bool is_among(char byte, const char *set)
{
    return byte != '\0' && strchr(set, byte) != NULL;
}

/* Returns SEPARATOR if the number has ended before this byte. */
static uint8_t read_number(uint8_t state, char byte)
{
    static const char *const classes[] = { "0", "123456789", ".", "eE", "+-" };
    static const uint8_t next[][6] = {
        [FIRST_DIGIT] = { AFTER_ZERO, INTEGER, INVALID, INVALID, INVALID, INVALID },
        [AFTER_ZERO] = { INVALID, INVALID, FIRST_DECIMAL, EXPONENT_SIGN, INVALID, SEPARATOR },
        [INTEGER] = { INTEGER, INTEGER, FIRST_DECIMAL, EXPONENT_SIGN, INVALID, SEPARATOR },
        [FIRST_DECIMAL] = { DECIMALS, DECIMALS, INVALID, INVALID, INVALID, INVALID },
        [DECIMALS] = { DECIMALS, DECIMALS, INVALID, EXPONENT_SIGN, INVALID, SEPARATOR },
        [EXPONENT_SIGN] = { EXPONENT, EXPONENT, INVALID, INVALID, FIRST_OF_EXPONENT, INVALID },
        [FIRST_OF_EXPONENT] = { EXPONENT, EXPONENT, INVALID, INVALID, INVALID, INVALID },
        [EXPONENT] = { EXPONENT, EXPONENT, INVALID, INVALID, INVALID, SEPARATOR },
    };
    size_t i = 0;

    while (i < sizeof classes / sizeof classes[0] && !is_among(byte, classes[i])) {
        i++;
    }
    return next[state][i];
}

static uint8_t begin_value(struct json_check *c, char byte)
{
    static const char *const words[] = { "true", "false", "null" };

    if ((byte == '[' || byte == '{') && c->depth < JSON_CHECK_DEPTH_MAX) {
        c->closers[c->depth++] = byte == '[' ? ']' : '}';
        return byte == '[' ? VALUE_OR_CLOSER : KEY_OR_CLOSER;
    }
    if (byte == '"') {
        c->is_key = false;
        return STRING;
    }
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        if (byte == words[i][0]) {
            c->word = words[i] + 1;
            return WORD;
        }
    }
    return byte == '-' ? FIRST_DIGIT : read_number(FIRST_DIGIT, byte);
}

static uint8_t read_string(struct json_check *c, char byte)
{
    if (c->seen != 0 && (uint8_t)byte < 0x80) {
        return INVALID; /* at once: json_find.c must not take this byte for the string's end */
    }
    if ((uint8_t)byte >= 0x80) {
        c->character[c->seen++] = byte;
        c->seen = str_is_utf8((struct str){ c->character, c->seen }) ? 0 : c->seen;
        return c->seen < sizeof c->character ? STRING : INVALID;
    }
    if (byte == '"') {
        return c->is_key ? COLON : SEPARATOR;
    }
    if (byte == '\\') {
        return ESCAPE;
    }
    return byte >= ' ' ? STRING : INVALID;
}

static uint8_t read_between_tokens(struct json_check *c, uint8_t state, char byte)
{
    const bool may_close = state == VALUE_OR_CLOSER || state == KEY_OR_CLOSER || state == SEPARATOR;

    if (is_among(byte, " \t\r\n")) {
        return state;
    }
    if (may_close && c->depth != 0 && byte == c->closers[c->depth - 1]) {
        c->depth--;
        return SEPARATOR;
    }
    if (state == VALUE || state == VALUE_OR_CLOSER) {
        return begin_value(c, byte);
    }
    if ((state == KEY || state == KEY_OR_CLOSER) && byte == '"') {
        c->is_key = true;
        return STRING;
    }
    if (state == SEPARATOR && byte == ',' && c->depth != 0) {
        return c->closers[c->depth - 1] == ']' ? VALUE : KEY;
    }
    return state == COLON && byte == ':' ? VALUE : INVALID;
}

static uint8_t read_byte(struct json_check *c, char byte)
{
    uint8_t state = c->state;

    switch (state) {
    case STRING:
        return read_string(c, byte);
    case ESCAPE:
        state = is_among(byte, "\"\\/bfnrt") ? STRING : INVALID;
        return byte == 'u' ? HEX_DIGIT : state;
    case HEX_DIGIT:
        c->seen = (uint8_t)((c->seen + 1) % 4);
        state = c->seen == 0 ? STRING : HEX_DIGIT;
        return is_among(byte, "0123456789abcdefABCDEF") ? state : INVALID;
    case WORD:
        state = c->word[1] == '\0' ? SEPARATOR : WORD;
        return byte == *c->word++ ? state : INVALID;
    default:
        state = state >= FIRST_DIGIT ? read_number(state, byte) : state;
        return state <= SEPARATOR ? read_between_tokens(c, state, byte) : state;
    }
}

bool json_check_feed(struct json_check *c, struct str bytes)
{
    for (size_t i = 0; i < bytes.n && c->state != INVALID; i++) {
        c->state = read_byte(c, bytes.p[i]);
        c->offset += c->state != INVALID ? 1 : 0;
    }
    return c->state != INVALID;
}

bool json_check_finish(struct json_check *c)
{
    return c->state != INVALID && read_byte(c, ' ') == SEPARATOR && c->depth == 0;
}

bool json_check_opens_container(struct str text)
{
    size_t i = 0;

    text = text_unmarked(text);
    while (i < text.n && is_among(text.p[i], " \t\r\n")) {
        i++;
    }
    return i < text.n && is_among(text.p[i], "{[");
}
