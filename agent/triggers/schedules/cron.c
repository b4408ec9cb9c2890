#include "agent/triggers/schedules/cron.h"

#include <errno.h>

#include "agent/triggers/hints.h"
#include "agent/triggers/schedules/cron_internal.h"
#include "common/ids.h"
#include "common/insist.h"

/* A clock change of this size or more is a correction, not daylight saving (cron(8)). */
enum { CORRECTION_S = 3 * 3600 };

static const char *const month_names[] = { "jan", "feb", "mar", "apr", "may", "jun",
                                           "jul", "aug", "sep", "oct", "nov", "dec" };
static const char *const weekday_names[] = { "sun", "mon", "tue", "wed", "thu", "fri", "sat" };

struct field {
    const char *name;
    int min, max; /* the allowed values */
    int hash_max; /* `H` (a hashed value) is from min to this; 28 for days, which every month has */
    const char *const *names;
    int names_len;
};

static const struct field fields[TRIGGER_FIELDS] = {
    [TRIGGER_SECOND] = { "second", 0, 59, 59, NULL, 0 },
    [TRIGGER_MINUTE] = { "minute", 0, 59, 59, NULL, 0 },
    [TRIGGER_HOUR] = { "hour", 0, 23, 23, NULL, 0 },
    [TRIGGER_DAY] = { "day of month", 1, 31, 28, NULL, 0 },
    [TRIGGER_MONTH] = { "month", 1, 12, 12, month_names, 12 },
    [TRIGGER_WEEKDAY] = { "day of week", 0, 7, 6, weekday_names, 7 },
};

/* ---- parsing ---- */

static int report_field_error(const struct field *f, struct str part, const char *why,
                              struct err *e)
{
    return err_say(e, -EINVAL, "%s '%.*s': %s (%d to %d%s)", f->name, STR_ARG(part), why, f->min,
                   f->max,
                   f->names == NULL          ? ""
                   : f->names == month_names ? ", jan to dec"
                                             : ", sun to sat");
}

static bool parse_field_value(const struct field *f, struct str s, int *ret)
{
    uint64_t v;

    for (int i = 0; i < f->names_len; i++) {
        if (str_ieqs(s, f->names[i])) {
            *ret = i + f->min;
            return true;
        }
    }
    if (s.n == 0 || s.n > 4 || str_u64(s, &v) != 0 || v < (uint64_t)f->min ||
        v > (uint64_t)f->max) {
        return false;
    }
    *ret = (int)v;
    return true;
}

bool trigger_cron_parse_range(enum trigger_field field, struct str s, int *ret_low, int *ret_high)
{
    const struct field *f = &fields[field];
    ptrdiff_t dash = str_find(s, '-');

    if (dash < 0) {
        return parse_field_value(f, s, ret_low) && (*ret_high = *ret_low, true);
    }
    return parse_field_value(f, str_slice(s, 0, (size_t)dash), ret_low) &&
           parse_field_value(f, str_slice(s, (size_t)dash + 1, s.n), ret_high);
}

int trigger_cron_get_field_min(enum trigger_field f)
{
    return fields[f].min;
}

int trigger_cron_get_field_max(enum trigger_field f)
{
    return f == TRIGGER_WEEKDAY ? 6 : fields[f].max;
}

/* Parses the special days: L, L-3, LW and 15W as day of month; FRIL, 5L and FRI#2 as day of week.
 * Returns false if part is none of these. */
static bool parse_special_day(enum trigger_field field, struct str part, struct trigger_cron *c)
{
    const struct field *f = &fields[field];
    const char last = part.n != 0 ? str_lower_char(part.p[part.n - 1]) : '\0';
    const struct str front = str_slice(part, 0, part.n - (part.n != 0));
    const ptrdiff_t sharp = str_find(part, '#');
    uint64_t n = 0;
    int v = 0;

    if (field == TRIGGER_WEEKDAY && last == 'l' && parse_field_value(f, front, &v)) {
        c->nth[TRIGGER_CRON_LAST_WEEK] |= (uint8_t)BIT(v % 7);
        return true;
    }
    if (field == TRIGGER_WEEKDAY && sharp > 0 &&
        parse_field_value(f, str_slice(part, 0, (size_t)sharp), &v) &&
        str_u64_in(str_slice(part, (size_t)sharp + 1, part.n), 1, 5, &n) == 0) {
        c->nth[n - 1] |= (uint8_t)BIT(v % 7);
        return true;
    }
    if (field != TRIGGER_DAY) {
        return false;
    }
    if (str_ieqs(part, "l") ||
        (part.n > 2 && str_lower_char(part.p[0]) == 'l' && part.p[1] == '-' &&
         str_u64_in(str_slice(part, 2, part.n), 1, 30, &n) == 0)) {
        c->before_end |= BIT(n);
        return true;
    }
    if (last == 'w' && (str_ieqs(front, "l") || parse_field_value(f, front, &v))) {
        c->workdays |= BIT(v);
        return true;
    }
    return false;
}

/* Parses one element of a comma-separated list, and sets its values in *bits. */
static int parse_list_element(enum trigger_field field, struct str part, uint64_t hash,
                              uint64_t *bits, struct err *e)
{
    const struct field *f = &fields[field];
    struct str range = part;
    uint64_t step = 1;
    int low = f->min;
    int high = trigger_cron_get_field_max(field);
    ptrdiff_t slash = str_find(part, '/');

    if (slash >= 0) {
        range = str_slice(part, 0, (size_t)slash);
        if (str_u64_in(str_slice(part, (size_t)slash + 1, part.n), 1, 99, &step) != 0) {
            return report_field_error(f, part, "a step must be 1 to 99", e);
        }
    }
    if (str_starts(range, "H") && !str_ieqs(range, "H")) {
        struct str inside = str_slice(range, 2, range.n - 3);
        if (range.n < 4 || range.p[1] != '(' || range.p[range.n - 1] != ')' ||
            !trigger_cron_parse_range(field, inside, &low, &high)) {
            return report_field_error(f, part, "write H, H(first-last), H/step", e);
        }
    } else if (str_eqs(range, "H")) {
        high = f->hash_max;
    } else if (!str_eqs(range, "*")) {
        if (!trigger_cron_parse_range(field, range, &low, &high)) {
            return report_field_error(f, part, "not a valid value", e);
        }
        if (slash >= 0 && str_find(range, '-') < 0) {
            return report_field_error(f, part, "a step needs a range before it, such as 5-59/15",
                                      e);
        }
    }
    if (low > high) {
        return report_field_error(f, part, "the range runs backwards; write two, with a comma", e);
    }
    if (str_starts(range, "H")) {
        uint64_t span = (uint64_t)(high - low) + 1;
        if (slash >= 0 && step > 0 && step < span) {
            span = step;
        }
        low += (int)(hash % span);
        if (slash < 0) {
            high = low;
        }
    }
    for (int v = low; v <= high; v += (int)step) {
        *bits |= UINT64_C(1) << v;
    }
    return 0;
}

static int parse_field(enum trigger_field field, struct str text, uint64_t hash,
                       struct trigger_cron *c, uint64_t *ret, struct err *e)
{
    struct str rest = text;
    struct str part;
    uint64_t bits = 0;

    while (str_split(&rest, ',', &part)) {
        int rc =
            parse_special_day(field, part, c) ? 0 : parse_list_element(field, part, hash, &bits, e);
        if (rc != 0) {
            return rc;
        }
    }
    if (text.p[text.n - 1] == ',') {
        return report_field_error(&fields[field], text, "a value is missing after the last comma",
                                  e);
    }
    if (bits & UINT64_C(1) << 7 && field == TRIGGER_WEEKDAY) {
        bits = (bits | 1) & 0x7f;
    }
    *ret = bits;
    return 0;
}

static bool is_blank(char c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

struct str trigger_cron_trim_spaces(struct str s)
{
    while (s.n != 0 && is_blank(s.p[0])) {
        s = str_slice(s, 1, s.n);
    }
    while (s.n != 0 && is_blank(s.p[s.n - 1])) {
        s.n--;
    }
    return s;
}

bool trigger_cron_consume_word(struct str *rest, struct str *ret)
{
    size_t i = 0;
    size_t from;

    while (i < rest->n && is_blank(rest->p[i])) {
        i++;
    }
    from = i;
    while (i < rest->n && !is_blank(rest->p[i])) {
        i++;
    }
    *ret = str_slice(*rest, from, i - from);
    *rest = str_slice(*rest, i, rest->n);
    return ret->n != 0;
}

static bool find_next_wall_time(const struct trigger_cron *c, int64_t after, int64_t *ret);

/* Returns -EINVAL with a helpful message if the expression never matches any date, else 0. */
static int check_date_exists(const struct trigger_cron *c, struct err *e)
{
    int64_t unused;
    int64_t start = 0;

    if (find_next_wall_time(c, start, &unused)) {
        return 0;
    }
    for (int month = 1; month <= 12; month++) {
        if ((c->months & BIT(month)) != 0 && c->months == BIT(month)) {
            return err_say(e, -EINVAL, "never fires: month %d has %d days at most", month,
                           month == 2 ? 29 : trigger_count_days_in_month(2024, month));
        }
    }
    return err_say(e, -EINVAL, "never fires: no month named here has such a day");
}

/* Does the word look like a user name or a program, which follow the time in a crontab line? */
static bool looks_like_crontab_command(struct str s)
{
    int unused;

    return strchr("/.~$\"'[(", s.p[0]) != NULL ||
           (str_lower_char(s.p[0]) >= 'a' && str_lower_char(s.p[0]) <= 'z' && s.n > 1 &&
            !parse_field_value(&fields[TRIGGER_WEEKDAY], str_slice(s, 0, 3), &unused) &&
            s.p[1] != '(' && s.p[1] != '/');
}

static int reject_crontab_line(struct str text, struct err *e)
{
    return err_say(e, -EINVAL,
                   "'%.*s': write only the time here; the program goes into `command`, the "
                   "zone into `time_zone`",
                   STR_ARG(text));
}

/* Refuses, with a specific message, syntax of other tools that is unsupported or ambiguous here. */
static int reject_unsupported_syntax(const struct str *words, size_t n, struct str text,
                                     struct err *e)
{
    if (str_starts(text, "cron(") || str_starts(text, "rate(") || str_starts(text, "at(")) {
        return err_say(e, -EINVAL,
                       "'%.*s': the supported AWS forms are cron(0 10 * * ? *) with `*` as the "
                       "year (start_at and end_at bound it), rate(5 minutes) and "
                       "at(2026-11-26T12:00:00)",
                       STR_ARG(text));
    }
    if (n > TRIGGER_FIELDS - 1 && looks_like_crontab_command(words[TRIGGER_FIELDS - 1])) {
        return reject_crontab_line(text, e);
    }
    if (n == TRIGGER_FIELDS && str_eqs(words[TRIGGER_DAY], "?")) {
        return err_say(
            e, -EINVAL,
            "day of week '%.*s': Quartz counts from 1, cron from 0: write names, such as "
            "MON",
            STR_ARG(words[TRIGGER_WEEKDAY]));
    }
    return 0;
}

static int parse_fields(struct str text, uint64_t hash, struct trigger_cron *ret, struct err *e)
{
    struct trigger_cron c = { .kind = TRIGGER_CRON_FIELDS };
    struct str words[TRIGGER_FIELDS + 1];
    struct str rest = text;
    uint64_t bits[TRIGGER_FIELDS] = { [TRIGGER_SECOND] = 1 };
    size_t n = 0;

    while (n < ARRAY_LEN(words) && trigger_cron_consume_word(&rest, &words[n])) {
        n++;
    }
    int rc = reject_unsupported_syntax(words, n, text, e);
    if (rc != 0) {
        return rc;
    }
    if (n < TRIGGER_FIELDS - 1 || n > TRIGGER_FIELDS) {
        return err_say(e, -EINVAL,
                       "'%.*s' has %zu%s field%s; expected minute, hour, day of month, month, "
                       "day of week, optionally with seconds first%s",
                       STR_ARG(text), n, n > TRIGGER_FIELDS ? " or more" : "", n == 1 ? "" : "s",
                       n != 0 ? trigger_get_cron_hint(words[0]) : "");
    }
    size_t skip = TRIGGER_FIELDS - n;
    for (size_t i = skip; i < TRIGGER_FIELDS; i++) {
        /* Shift the hash, so that `H` gives a different number in each field. */
        rc = parse_field((enum trigger_field)i, words[i - skip], hash >> (8 * i), &c, &bits[i], e);
        if (rc != 0) {
            return rc;
        }
    }
    c.seconds = bits[TRIGGER_SECOND];
    c.minutes = bits[TRIGGER_MINUTE];
    c.hours = (uint32_t)bits[TRIGGER_HOUR];
    c.days = (uint32_t)bits[TRIGGER_DAY];
    c.months = (uint16_t)bits[TRIGGER_MONTH];
    c.weekdays = (uint8_t)bits[TRIGGER_WEEKDAY];
    c.wild = str_starts(words[TRIGGER_MINUTE - skip], "*") ||
             str_starts(words[TRIGGER_HOUR - skip], "*");
    c.day_star = str_starts(words[TRIGGER_DAY - skip], "*");
    c.weekday_star = str_starts(words[TRIGGER_WEEKDAY - skip], "*");
    rc = check_date_exists(&c, e);
    if (rc == 0) {
        *ret = c;
    }
    return rc;
}

static int parse_every_macro(struct str text, struct trigger_cron *ret, struct err *e)
{
    uint64_t ms;

    if (str_duration_ms(text, &ms) != 0 || ms < 1000 || ms % 1000 != 0 ||
        ms / 1000 > TRIGGER_CRON_EVERY_MAX_S) {
        return err_say(e, -EINVAL, "@every '%.*s': must be whole seconds, 1s to 366d",
                       STR_ARG(text));
    }
    *ret = (struct trigger_cron){ .kind = TRIGGER_CRON_EVERY, .every_s = (int64_t)(ms / 1000) };
    return 0;
}

static int parse_at_macro(struct str text, struct trigger_cron *ret, struct err *e)
{
    int64_t us;

    if (time_parse(text, &us) != 0) {
        return err_say(e, -EINVAL, "@at '%.*s': write it as 2026-11-26T12:00:00Z", STR_ARG(text));
    }
    *ret = (struct trigger_cron){ .kind = TRIGGER_CRON_AT, .at_s = us / 1000000 };
    return 0;
}

static int parse_macro(struct str text, uint64_t hash, struct trigger_cron *ret, struct err *e)
{
    static const char *const macros[][2] = {
        { "@yearly", "0 0 1 1 *" }, { "@annually", "0 0 1 1 *" }, { "@monthly", "0 0 1 * *" },
        { "@weekly", "0 0 * * 0" }, { "@daily", "0 0 * * *" },    { "@midnight", "0 0 * * *" },
        { "@hourly", "0 * * * *" },
    };
    struct str rest = text;
    struct str name;

    (void)trigger_cron_consume_word(&rest, &name);
    rest = trigger_cron_trim_spaces(rest);
    if (str_ieqs(name, "@every")) {
        return parse_every_macro(rest, ret, e);
    }
    if (str_ieqs(name, "@at")) {
        return parse_at_macro(rest, ret, e);
    }
    for (size_t i = 0; i < ARRAY_LEN(macros); i++) {
        if (str_ieqs(name, macros[i][0])) {
            return rest.n != 0 ? reject_crontab_line(text, e)
                               : parse_fields(str_of(macros[i][1]), hash, ret, e);
        }
    }
    return err_say(
        e, -EINVAL,
        "'%.*s': expected @yearly, @monthly, @weekly, @daily, @hourly, @every DURATION, @at TIME",
        STR_ARG(text));
}

int trigger_cron_parse(struct str text, uint64_t hash, struct trigger_cron *ret,
                       struct str *ret_zone, struct err *e)
{
    struct str s = trigger_cron_trim_spaces(text);
    struct str zone = { 0 };

    if (s.n == 0 || s.n > TRIGGER_CRON_TEXT_MAX) {
        return err_say(e, -EINVAL, "a schedule must have 1 to %d characters",
                       TRIGGER_CRON_TEXT_MAX);
    }
    if (str_starts(s, "CRON_TZ=") || str_starts(s, "TZ=")) {
        struct str first;
        (void)trigger_cron_consume_word(&s, &first);
        size_t from = (size_t)str_find(first, '=') + 1;
        zone = str_slice(first, from, first.n);
        s = trigger_cron_trim_spaces(s);
        if (!trigger_is_valid_zone_name(zone)) {
            return err_say(e, -EINVAL, "'%.*s' is not a time zone's name", STR_ARG(zone));
        }
    }
    if (s.n == 0) {
        return err_say(e, -EINVAL, "the cron expression is missing after the time zone");
    }
    int rc = s.p[0] == '@' ? parse_macro(s, hash, ret, e) : parse_fields(s, hash, ret, e);
    if (rc == 0) {
        *ret_zone = zone;
    }
    return rc;
}

/* ---- the next time ---- */

/* Returns the workday (Monday to Friday) nearest to `day`, within its month of `days` days. */
static int find_nearest_workday(int day, int weekday, int days)
{
    if (weekday == 6) {
        return day > 1 ? day - 1 : day + 2;
    }
    if (weekday == 0) {
        return day < days ? day + 1 : day - 2;
    }
    return day;
}

static bool workday_matches(const struct trigger_cron *c, int day, int weekday, int days)
{
    for (int d = day > 2 ? day - 2 : 1; d <= day + 2 && d <= days; d++) {
        const uint32_t bits = BIT(d) | (d == days ? 1 : 0);
        if ((c->workdays & bits) != 0 &&
            find_nearest_workday(d, (weekday + d - day + 7) % 7, days) == day) {
            return true;
        }
    }
    return false;
}

static bool day_matches(const struct trigger_cron *c, const struct trigger_civil *t)
{
    const struct trigger_civil midnight = { .year = t->year, .month = t->month, .day = t->day };
    const int w = trigger_get_weekday(trigger_convert_date_to_seconds(&midnight));
    const int days = trigger_count_days_in_month(t->year, t->month);
    const uint8_t last = t->day > days - 7 ? c->nth[TRIGGER_CRON_LAST_WEEK] : 0;
    bool day = (c->days & BIT(t->day)) != 0 || (c->before_end & BIT(days - t->day)) != 0 ||
               (c->workdays != 0 && workday_matches(c, t->day, w, days));
    bool weekday = ((c->weekdays | c->nth[(t->day - 1) / 7] | last) & BIT(w)) != 0;

    return c->day_star || c->weekday_star ? day && weekday : day || weekday;
}

/* Returns the position of the lowest set bit at or above `from`, or -1. */
static int find_next_set_bit(uint64_t bits, int from)
{
    uint64_t left = from > 63 ? 0 : bits >> from << from;

    return left == 0 ? -1 : __builtin_ctzll(left);
}

static void advance_day(struct trigger_civil *t)
{
    t->hour = t->minute = t->second = 0;
    if (++t->day > trigger_count_days_in_month(t->year, t->month)) {
        t->day = 1;
        if (++t->month > 12) {
            t->month = 1;
            t->year++;
        }
    }
}

/* Advances *t to the first matching time of day at or after it. Returns false if none is left on
 * this day. */
static bool find_time_in_day(const struct trigger_cron *c, struct trigger_civil *t)
{
    int hour = find_next_set_bit(c->hours, t->hour);
    int minute = t->minute;
    int second = t->second;

    for (; hour >= 0; hour = find_next_set_bit(c->hours, hour + 1)) {
        if (hour != t->hour) {
            minute = second = 0;
        }
        int m = find_next_set_bit(c->minutes, minute);
        for (; m >= 0; m = find_next_set_bit(c->minutes, m + 1)) {
            int s = find_next_set_bit(c->seconds, m == minute ? second : 0);
            if (s >= 0) {
                t->hour = hour;
                t->minute = m;
                t->second = s;
                return true;
            }
        }
    }
    return false;
}

/* Finds the first wall-clock time after `after` that matches the fields. */
static bool find_next_wall_time(const struct trigger_cron *c, int64_t after, int64_t *ret)
{
    struct trigger_civil t = trigger_convert_seconds_to_date(after + 1);
    int last = t.year + TRIGGER_CRON_YEARS;

    while (t.year <= last) {
        if ((c->months & BIT(t.month)) == 0) {
            t.day = trigger_count_days_in_month(t.year, t.month);
            advance_day(&t);
        } else if (!day_matches(c, &t) || !find_time_in_day(c, &t)) {
            advance_day(&t);
        } else {
            *ret = trigger_convert_date_to_seconds(&t);
            return true;
        }
    }
    return false;
}

/* Finds the next time of a schedule with `*` in its hour or minute. It searches each period of
 * constant UTC offset in turn, so every matching time that the clock shows counts, even in a
 * repeated hour. */
static bool find_next_wildcard_time(const struct trigger_cron *c, const struct trigger_zone *z,
                                    int64_t after, int64_t *ret)
{
    struct trigger_offset o = trigger_zone_get_utc_offset(z, after);
    int64_t limit = after + (int64_t)TRIGGER_CRON_YEARS * 366 * 86400;
    int64_t wall = after + o.seconds;

    while (find_next_wall_time(c, wall, &wall)) {
        if (wall - o.seconds < o.until) {
            *ret = wall - o.seconds;
            return true;
        }
        if (o.until > limit) {
            return false;
        }
        int64_t change = o.until;
        o = trigger_zone_get_utc_offset(z, change);
        wall = change + o.seconds - 1;
    }
    return false;
}

/* Finds the next time of a schedule of fixed wall-clock times. Each fires once, in calendar order.
 */
static bool find_next_fixed_time(const struct trigger_cron *c, const struct trigger_zone *z,
                                 int64_t after, int64_t *ret)
{
    int64_t wall = after + trigger_zone_get_utc_offset(z, after).seconds;

    while (find_next_wall_time(c, wall, &wall)) {
        struct trigger_local l = trigger_zone_resolve_local_time(z, wall);
        bool skipped = l.n == 0;
        if (l.first > after && !(skipped && l.step >= CORRECTION_S)) {
            *ret = l.first;
            return true;
        }
        /* The time has already occurred once, or a clock change of CORRECTION_S or more skipped it.
         * Continue the search after the clock change. */
        if (l.n != 1) {
            wall = l.after - 1 > wall ? l.after - 1 : wall;
        }
    }
    return false;
}

bool trigger_cron_find_next_time(const struct trigger_cron *c, const struct trigger_zone *z,
                                 int64_t anchor_s, int64_t after_s, int64_t *ret_s)
{
    switch ((enum trigger_cron_kind)c->kind) {
    case TRIGGER_CRON_EVERY: {
        int64_t passed = after_s >= anchor_s ? (after_s - anchor_s) / c->every_s : -1;
        *ret_s = anchor_s + (passed + 1) * c->every_s;
        return true;
    }
    case TRIGGER_CRON_AT:
        *ret_s = c->at_s;
        return c->at_s > after_s;
    case TRIGGER_CRON_FIELDS:
        break;
    }
    return c->wild ? find_next_wildcard_time(c, z, after_s, ret_s)
                   : find_next_fixed_time(c, z, after_s, ret_s);
}
