#include "agent/triggers/schedules/plain.h"

#include "agent/triggers/schedules/cron_internal.h"
#include "common/ids.h"
#include "common/insist.h"

enum { WORDS_MAX = TRIGGER_FIELDS + 2 };

/* ---- times ---- */

bool trigger_parse_time_in_zone(struct str text, const struct trigger_zone *z, int64_t *ret_us)
{
    enum { DATE = 11, MINUTES = 16 }; /* lengths of "2027-01-01T" and "2027-01-01T10:00" */
    AUTO_BUF struct buf b = BUF_INIT(64);
    struct str s = trigger_cron_trim_spaces(text);
    size_t at = DATE;
    int64_t us;

    while (at < s.n && strchr("Zz+-", s.p[at]) == NULL) {
        at++;
    }
    const struct str offset = str_slice(s, at, s.n);
    (void)buf_addstr(&b, str_slice(s, 0, at));
    (void)buf_adds(&b, at == MINUTES ? ":00" : "");
    (void)buf_addstr(&b, offset.n == 0 ? STR("Z") : str_slice(offset, 0, 3));
    if (offset.n > 1) {
        struct str minutes = str_slice(offset, 3, offset.n);
        (void)buf_adds(&b, str_starts(minutes, ":") ? "" : ":");
        (void)buf_addstr(&b, minutes.n != 0 ? minutes : STR("00"));
    }
    if (buf_error(&b) != 0 || time_parse(buf_str(&b), &us) != 0 || (offset.n == 0 && z == NULL)) {
        return false;
    }
    *ret_us = offset.n != 0
                  ? us
                  : trigger_zone_resolve_local_time(z, us / 1000000).first * 1000000 + us % 1000000;
    return true;
}

/* ---- fields ---- */

/* Rewrites a range that wraps around, such as "SAT-SUN", as a list. Hours and months may wrap too.
 */
static void rewrite_wrapping_range(enum trigger_field f, struct str range, uint64_t step,
                                   struct buf *out)
{
    const int first = trigger_cron_get_field_min(f);
    const int last = trigger_cron_get_field_max(f);
    const size_t dash = (size_t)str_find(range, '-');
    const struct str from = str_slice(range, 0, dash);
    const struct str to = str_slice(range, dash + 1, range.n);
    int low = 0;
    int high = 0;

    (void)trigger_cron_parse_range(f, range, &low, &high);
    if (step > 1) {
        const int n = last - first + 1;
        for (int v = low; v <= high + n; v += (int)step) {
            (void)buf_addf(out, "%s%d", v == low ? "" : ",", (v - first) % n + first);
        }
        return;
    }
    (void)buf_addstr(out, from);
    if (low < last) {
        (void)buf_addf(out, "-%d", last);
    }
    (void)buf_addc(out, ',');
    if (high > first) {
        (void)buf_addf(out, "%d-", first);
    }
    (void)buf_addstr(out, to);
}

/* Rewrites one element of a comma-separated list. */
static void rewrite_list_element(enum trigger_field f, struct str part, struct buf *out)
{
    const bool ends = f == TRIGGER_HOUR || f == TRIGGER_MONTH || f == TRIGGER_WEEKDAY;
    const ptrdiff_t slash = str_find(part, '/');
    const struct str range = str_slice(part, 0, slash < 0 ? part.n : (size_t)slash);
    uint64_t step = 1;
    int low;
    int high;

    if (!trigger_cron_parse_range(f, range, &low, &high) ||
        (slash >= 0 && str_u64_in(str_slice(part, (size_t)slash + 1, part.n), 1, 99, &step) != 0)) {
        (void)buf_addstr(out, part);
    } else if (slash >= 0 && str_find(range, '-') < 0 && low <= trigger_cron_get_field_max(f)) {
        (void)buf_addf(out, "%.*s-%d/%u", STR_ARG(range), trigger_cron_get_field_max(f),
                       (unsigned)step);
    } else if (low > high && ends && low <= trigger_cron_get_field_max(f)) {
        rewrite_wrapping_range(f, range, step, out);
    } else {
        (void)buf_addstr(out, part);
    }
}

/* Replaces weekday numbers as Quartz and AWS count them (1 is Sunday) with names. */
static void replace_weekday_numbers(struct str word, struct buf *out)
{
    static const char *const names[] = { "SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT" };

    for (size_t i = 0; i < word.n; i++) {
        const char c = word.p[i];
        const bool alone = (i == 0 || strchr(",-", word.p[i - 1]) != NULL) &&
                           (i + 1 == word.n || word.p[i + 1] < '0' || word.p[i + 1] > '9');
        if (alone && c >= '1' && c <= '7') {
            (void)buf_adds(out, names[c - '1']);
        } else {
            (void)buf_addc(out, c);
        }
    }
}

static void rewrite_cron_field(enum trigger_field f, struct str word, bool from_one,
                               struct buf *out)
{
    AUTO_BUF struct buf named = BUF_INIT(512);
    struct str part;

    if (str_eqs(word, "?") && (f == TRIGGER_DAY || f == TRIGGER_WEEKDAY)) {
        (void)buf_addc(out, '*');
        return;
    }
    if (f == TRIGGER_WEEKDAY && from_one) {
        replace_weekday_numbers(word, &named);
        word = buf_str(&named);
    }
    const bool open = str_ends(word, ","); /* keep a trailing comma, for the parser to refuse */
    for (bool more = false; str_split(&word, ',', &part); more = true) {
        (void)buf_adds(out, more ? "," : "");
        rewrite_list_element(f, part, out);
    }
    (void)buf_adds(out, open ? "," : "");
}

/* ---- lines ---- */

struct line {
    struct str words[WORDS_MAX];
    size_t n;
    enum trigger_field first;
    bool from_one; /* weekday numbers count from Sunday as 1 */
};

static void split_into_words(struct str text, struct line *l)
{
    l->n = 0;
    while (l->n < WORDS_MAX && trigger_cron_consume_word(&text, &l->words[l->n])) {
        l->n++;
    }
}

static bool is_star_or_char(struct str s, char c)
{
    return s.n == 1 && (s.p[0] == c || s.p[0] == '*');
}

/* Determines which fields the words are, and drops a year field. Returns false if the line cannot
 * be rewritten field by field. */
static bool identify_cron_fields(struct line *l, bool aws)
{
    l->first = l->n == TRIGGER_FIELDS - 1 || aws ? TRIGGER_MINUTE : TRIGGER_SECOND;
    l->from_one = aws;
    if (aws) {
        l->n--; /* drop the year */
        return true;
    }
    if (l->n == TRIGGER_FIELDS + 1 && is_star_or_char(l->words[TRIGGER_FIELDS], '*') &&
        (str_eqs(l->words[TRIGGER_DAY], "?") || str_eqs(l->words[TRIGGER_WEEKDAY], "?"))) {
        l->n--; /* drop the year; only Quartz has one in this position */
        l->from_one = true;
    }
    if (l->n == TRIGGER_FIELDS && !l->from_one && str_eqs(l->words[TRIGGER_DAY], "?")) {
        /* The line may or may not be Quartz syntax, so a weekday number is ambiguous: leave the
         * line alone. */
        const struct str w = l->words[TRIGGER_WEEKDAY];
        for (size_t i = 0; i < w.n; i++) {
            if (w.p[i] >= '0' && w.p[i] <= '9' && (i == 0 || strchr("#/", w.p[i - 1]) == NULL)) {
                return false;
            }
        }
    }
    return l->n == TRIGGER_FIELDS || l->n == TRIGGER_FIELDS - 1;
}

/* Extracts the text inside "cron(…)", "rate(…)" or "at(…)". */
static bool extract_parenthesized(struct str s, const char *name, struct str *ret)
{
    const size_t n = strlen(name);

    if (!str_starts(s, name) || !str_ends(s, ")")) {
        return false;
    }
    *ret = str_slice(s, n, s.n - n - 1);
    return true;
}

static bool rewrite_aws_rate(struct str s, struct buf *out)
{
    static const char *const units[] = { "minute", "hour", "day" };
    struct line l;
    uint64_t n;

    split_into_words(s, &l);
    if (l.n != 2 || str_u64_in(l.words[0], 1, 99999, &n) != 0) {
        return false;
    }
    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        struct str unit = l.words[1];
        if (str_ends(unit, "s")) {
            unit.n--;
        }
        if (str_eqs(unit, units[i])) {
            (void)buf_addf(out, "@every %llu%c", (unsigned long long)n, units[i][0]);
            return true;
        }
    }
    return false;
}

static bool rewrite_at_macro(struct str s, const struct trigger_zone *z, struct buf *out)
{
    int64_t us;

    if (time_parse(trigger_cron_trim_spaces(s), &us) == 0 ||
        !trigger_parse_time_in_zone(s, z, &us)) {
        return false;
    }
    (void)buf_addf(out, "@at %s", TIME_TEXT(us));
    return true;
}

/* Appends the words of s, separated by single spaces. */
static void join_words(struct str s, struct buf *out)
{
    struct str w;

    for (bool more = false; trigger_cron_consume_word(&s, &w); more = true) {
        (void)buf_adds(out, more ? " " : "");
        (void)buf_addstr(out, w);
    }
}

static void rewrite_cron_line(struct str s, const struct trigger_zone *z, struct buf *out)
{
    struct str in = s;
    struct line l;
    const bool aws = extract_parenthesized(s, "cron(", &in);

    split_into_words(in, &l);
    if ((extract_parenthesized(s, "rate(", &in) && rewrite_aws_rate(in, out)) ||
        (extract_parenthesized(s, "at(", &in) && rewrite_at_macro(in, z, out)) ||
        (l.n == 2 && str_ieqs(l.words[0], "@at") && rewrite_at_macro(l.words[1], z, out))) {
        return;
    }
    if ((aws && (l.n != TRIGGER_FIELDS || !is_star_or_char(l.words[TRIGGER_FIELDS - 1], '?'))) ||
        !identify_cron_fields(&l, aws)) {
        join_words(s, out);
        return;
    }
    for (size_t i = 0; i < l.n; i++) {
        (void)buf_adds(out, i != 0 ? " " : "");
        rewrite_cron_field((enum trigger_field)(l.first + i), l.words[i], l.from_one, out);
    }
}

/* Replaces no-break spaces, which lines copied from web pages and documents often contain. */
static void replace_no_break_spaces(struct str s, struct buf *out)
{
    while (s.n != 0) {
        const size_t space = str_starts(s, "\xc2\xa0")                                        ? 2
                             : str_starts(s, "\xe2\x80\xaf") || str_starts(s, "\xe2\x80\x87") ? 3
                                                                                              : 0;
        (void)buf_addstr(out, space != 0 ? STR(" ") : str_slice(s, 0, 1));
        s = str_slice(s, space != 0 ? space : 1, SIZE_MAX);
    }
}

static void rewrite_cron(struct str text, const struct trigger_zone *z, struct buf *out)
{
    AUTO_BUF struct buf before = BUF_INIT(SIZE_MAX / 2);
    AUTO_BUF struct buf after = BUF_INIT(SIZE_MAX / 2);
    struct str rest = trigger_cron_trim_spaces(text);
    struct str zone;
    bool blank = true;

    join_words(text, &before);
    if (str_starts(rest, "CRON_TZ=") || str_starts(rest, "TZ=")) {
        (void)trigger_cron_consume_word(&rest, &zone);
        (void)buf_addstr(&after, zone);
        (void)buf_adds(&after, trigger_cron_trim_spaces(rest).n != 0 ? " " : "");
    }
    rewrite_cron_line(trigger_cron_trim_spaces(rest), z, &after);
    for (size_t i = 0; i < text.n; i++) {
        blank = blank && (unsigned char)text.p[i] >= ' ';
    }
    /* If the rewrite would only change the number of spaces, keep the original, so that an
     * unchanged job document keeps its text. */
    const bool same = blank && str_eq(buf_str(&before), buf_str(&after));
    (void)buf_addstr(out, same ? text : buf_str(&after));
    if (out->error == 0) {
        out->error = buf_error(&before) != 0 ? buf_error(&before) : buf_error(&after);
    }
}

void trigger_normalize_cron(struct str text, const struct trigger_zone *z, struct buf *out)
{
    AUTO_BUF struct buf spaced = BUF_INIT(SIZE_MAX / 2);

    replace_no_break_spaces(text, &spaced);
    rewrite_cron(buf_str(&spaced), z, out);
    if (out->error == 0) {
        out->error = buf_error(&spaced);
    }
}

/* ---- warnings about likely mistakes ---- */

/* Warns of a step larger than the field's range: a step of 90 minutes fires in the first minute of
 * each hour. */
static void warn_of_large_step(enum trigger_field f, struct str word, struct buf *out)
{
    static const struct {
        const char *once, *unit;
    } rows[] = {
        [TRIGGER_SECOND] = { "minute", "s" },
        [TRIGGER_MINUTE] = { "hour", "m" },
        [TRIGGER_HOUR] = { "day", "h" },
    };
    const ptrdiff_t slash = str_find(word, '/');
    const int span = trigger_cron_get_field_max(f) - trigger_cron_get_field_min(f) + 1;
    uint64_t step;

    if (slash > 0 && str_find(word, ',') < 0 &&
        (str_starts(word, "*/") || str_starts(word, "0-")) &&
        str_u64_in(str_slice(word, (size_t)slash + 1, word.n), (uint64_t)span + 1, 99, &step) ==
            0) {
        (void)buf_addf(out, "'%.*s' fires only once in each %s; write @every %u%s", STR_ARG(word),
                       rows[f].once, (unsigned)step, rows[f].unit);
    }
}

/* Warns when both day fields are restricted. `1-7 * MON`, often meant as "the first Monday", fires
 * on seven days and on all Mondays. */
static void warn_of_both_day_fields(const struct line *l, struct buf *out)
{
    struct str day = l->words[TRIGGER_DAY - l->first];
    struct str weekday = l->words[TRIGGER_WEEKDAY - l->first];

    if (strchr("*?", day.p[0]) == NULL && strchr("*?", weekday.p[0]) == NULL) {
        (void)buf_addf(out,
                       "it fires on day of month '%.*s', and on each '%.*s' of the week, too; the "
                       "month's first Monday is * * MON#1",
                       STR_ARG(day), STR_ARG(weekday));
    }
}

void trigger_warn_of_cron_mistake(struct str text, struct buf *out)
{
    struct str zone;
    struct line l;

    if (str_starts(text, "CRON_TZ=") || str_starts(text, "TZ=")) {
        (void)trigger_cron_consume_word(&text, &zone);
    }
    split_into_words(text, &l);
    if ((l.n != TRIGGER_FIELDS && l.n != TRIGGER_FIELDS - 1) || str_starts(text, "@")) {
        return;
    }
    l.first = l.n == TRIGGER_FIELDS ? TRIGGER_SECOND : TRIGGER_MINUTE;
    if (l.n == TRIGGER_FIELDS && str_eqs(l.words[TRIGGER_SECOND], "*") &&
        !str_eqs(l.words[TRIGGER_MINUTE], "*") && !str_eqs(l.words[TRIGGER_MINUTE], "*/1")) {
        (void)buf_addf(
            out, "the first of six fields is the second: 60 runs in each such minute; write 0 %.*s",
            STR_ARG(l.words[TRIGGER_MINUTE]));
        (void)buf_adds(out, " \xe2\x80\xa6 for one");
        return;
    }
    for (size_t i = 0; l.first + i <= TRIGGER_HOUR && out->len == 0; i++) {
        warn_of_large_step((enum trigger_field)(l.first + i), l.words[i], out);
    }
    if (out->len == 0) {
        warn_of_both_day_fields(&l, out);
    }
}
