#include "agent/triggers/schedules/zone.h"

#include <errno.h>

#include "common/cur.h"
#include "common/insist.h"
#include "common/mem.h"

#define DAY_S INT64_C(86400)
/* Bounds the distance between a wall-clock time and its instant: the largest offset plus the
 * largest clock change. */
#define SPAN_S (2 * DAY_S)

enum { NAME_CAP = TRIGGER_ZONE_NAME_MAX + 1, OFFSET_MAX_S = 26 * 3600, TRANSITIONS_MAX = 8192 };

/* The date and local time at which daylight saving starts or ends each year. */
struct rule_date {
    enum { RULE_MONTH, RULE_JULIAN, RULE_DAY } kind;
    int month, week, weekday; /* RULE_MONTH: the week-th weekday, 5 is the last */
    int day;                  /* RULE_JULIAN: 1 to 365, never 29 February; RULE_DAY: 0 to 365 */
    int32_t time_s;           /* may be negative or over a day */
};

struct rule {
    bool any; /* the zone has a POSIX TZ rule for times after its last listed change */
    bool dst; /* the rule has daylight-saving time */
    int32_t std_s, dst_s;
    struct rule_date start, end;
};

struct change {
    int64_t at;
    int32_t seconds;
    bool dst;
};

struct trigger_zone {
    char name[NAME_CAP];
    struct rule rule;
    int32_t first_s; /* the offset before the first change */
    bool first_dst;
    size_t n;
    struct change changes[]; /* in ascending order of time */
};

/* ---- the calendar ---- */

static bool is_leap_year(int64_t year)
{
    return (year % 4 == 0 && year % 100 != 0) || year % 400 == 0;
}

int trigger_count_days_in_month(int year, int month)
{
    static const int days[] = { 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31 };

    REQUIRE(month >= 1 && month <= 12);
    return days[month - 1] + (month == 2 && is_leap_year(year) ? 1 : 0);
}

/* Rounds towards minus infinity. */
static int64_t floor_div(int64_t a, int64_t b)
{
    int64_t q = a / b;

    return a % b != 0 && (a < 0) != (b < 0) ? q - 1 : q;
}

/* Returns the days from 1970-01-01 to a date. The calculation starts years in March, so that the
 * leap day comes last. */
static int64_t count_days_since_epoch(int64_t year, int month, int day)
{
    int64_t y = month <= 2 ? year - 1 : year;
    int64_t era = floor_div(y, 400);
    int64_t of_era = y - era * 400;
    int64_t of_year = (153 * (month + (month > 2 ? -3 : 9)) + 2) / 5 + day - 1;

    return era * 146097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719468;
}

int64_t trigger_convert_date_to_seconds(const struct trigger_civil *c)
{
    return count_days_since_epoch(c->year, c->month, c->day) * DAY_S + (int64_t)c->hour * 3600 +
           (int64_t)c->minute * 60 + c->second;
}

struct trigger_civil trigger_convert_seconds_to_date(int64_t local_s)
{
    int64_t days = floor_div(local_s, DAY_S);
    int64_t rest = local_s - days * DAY_S;
    int64_t z = days + 719468;
    int64_t era = floor_div(z, 146097);
    int64_t doe = z - era * 146097;
    int64_t yoe = (doe - doe / 1460 + doe / 36524 - doe / 146096) / 365;
    int64_t doy = doe - (365 * yoe + yoe / 4 - yoe / 100);
    int64_t mp = (5 * doy + 2) / 153;
    int month = (int)(mp < 10 ? mp + 3 : mp - 9);

    return (struct trigger_civil){
        .year = (int)(yoe + era * 400 + (month <= 2 ? 1 : 0)),
        .month = month,
        .day = (int)(doy - (153 * mp + 2) / 5 + 1),
        .hour = (int)(rest / 3600),
        .minute = (int)(rest / 60 % 60),
        .second = (int)(rest % 60),
    };
}

int trigger_get_weekday(int64_t local_s)
{
    int64_t d = (floor_div(local_s, DAY_S) + 4) % 7; /* 1970 began on a Thursday */

    return (int)(d < 0 ? d + 7 : d);
}

/* ---- POSIX TZ ---- */

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static bool is_letter(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static bool consume_char(struct str *s, char c)
{
    if (s->n == 0 || s->p[0] != c) {
        return false;
    }
    *s = str_slice(*s, 1, s->n);
    return true;
}

static bool consume_number(struct str *s, int max, int *ret)
{
    int v = 0;
    size_t i = 0;

    for (; i < s->n && i < 4 && is_digit(s->p[i]); i++) {
        v = v * 10 + (s->p[i] - '0');
    }
    if (i == 0 || v > max) {
        return false;
    }
    *s = str_slice(*s, i, s->n);
    *ret = v;
    return true;
}

/* Skips a zone abbreviation such as "CET" or "<+0330>". */
static bool skip_abbreviation(struct str *s)
{
    size_t i = 0;

    if (consume_char(s, '<')) {
        ptrdiff_t end = str_find(*s, '>');
        if (end < 1) {
            return false;
        }
        *s = str_slice(*s, (size_t)end + 1, s->n);
        return true;
    }
    while (i < s->n && is_letter(s->p[i])) {
        i++;
    }
    *s = str_slice(*s, i, s->n);
    return i >= 3;
}

/* Parses [+-]hh[:mm[:ss]] into seconds. */
static bool parse_rule_time(struct str *s, int hours_max, int32_t *ret)
{
    int hour = 0;
    int minute = 0;
    int second = 0;
    bool negative = consume_char(s, '-');

    if (!negative) {
        (void)consume_char(s, '+');
    }
    if (!consume_number(s, hours_max, &hour) ||
        (consume_char(s, ':') && !consume_number(s, 59, &minute)) ||
        (consume_char(s, ':') && !consume_number(s, 59, &second))) {
        return false;
    }
    int32_t v = hour * 3600 + minute * 60 + second;
    *ret = negative ? -v : v;
    return true;
}

static bool parse_rule_date(struct str *s, struct rule_date *ret)
{
    struct rule_date d = { .kind = RULE_DAY, .time_s = 2 * 3600 };

    if (consume_char(s, 'M')) {
        d.kind = RULE_MONTH;
        if (!consume_number(s, 12, &d.month) || d.month < 1 || !consume_char(s, '.') ||
            !consume_number(s, 5, &d.week) || d.week < 1 || !consume_char(s, '.') ||
            !consume_number(s, 6, &d.weekday)) {
            return false;
        }
    } else if (consume_char(s, 'J')) {
        d.kind = RULE_JULIAN;
        if (!consume_number(s, 365, &d.day) || d.day < 1) {
            return false;
        }
    } else if (!consume_number(s, 365, &d.day)) {
        return false;
    }
    if (consume_char(s, '/') && !parse_rule_time(s, 167, &d.time_s)) {
        return false;
    }
    *ret = d;
    return true;
}

static int parse_posix_tz_rule(struct str s, struct rule *ret, struct err *e)
{
    struct str all = s;
    struct rule r = { .any = true };

    if (!skip_abbreviation(&s) || !parse_rule_time(&s, 24, &r.std_s)) {
        return err_say(e, -EBADMSG, "'%.*s' is not a POSIX time zone", STR_ARG(all));
    }
    r.std_s = -r.std_s; /* POSIX counts west as positive */
    if (s.n != 0) {
        r.dst = true;
        r.dst_s = r.std_s + 3600;
        bool ok = skip_abbreviation(&s);
        if (ok && s.n != 0 && s.p[0] != ',') {
            ok = parse_rule_time(&s, 24, &r.dst_s);
            r.dst_s = -r.dst_s;
        }
        if (!ok || !consume_char(&s, ',') || !parse_rule_date(&s, &r.start) ||
            !consume_char(&s, ',') || !parse_rule_date(&s, &r.end) || s.n != 0) {
            return err_say(e, -EBADMSG, "'%.*s' is not a POSIX time zone", STR_ARG(all));
        }
    }
    *ret = r;
    return 0;
}

/* Returns when daylight saving starts or ends (as d says) in the given year, in seconds since 1970
 * on the local wall clock. */
static int64_t compute_dst_change(const struct rule_date *d, int64_t year)
{
    int64_t days;

    switch (d->kind) {
    case RULE_MONTH: {
        days = count_days_since_epoch(year, d->month, 1);
        int first = trigger_get_weekday(days * DAY_S);
        int day = (d->weekday - first + 7) % 7 + (d->week - 1) * 7;
        while (day >= trigger_count_days_in_month((int)year, d->month)) {
            day -= 7;
        }
        days += day;
        break;
    }
    case RULE_JULIAN:
        days = count_days_since_epoch(year, 1, 1) + d->day - 1 +
               (is_leap_year(year) && d->day >= 60 ? 1 : 0);
        break;
    case RULE_DAY:
    default:
        days = count_days_since_epoch(year, 1, 1) + d->day;
        break;
    }
    return days * DAY_S + d->time_s;
}

/* Returns the UTC offset that a POSIX TZ rule gives at an instant, and the period in which it
 * applies. */
static struct trigger_offset compute_rule_offset(const struct rule *r, int64_t instant)
{
    struct trigger_offset o = { .seconds = r->std_s, .since = INT64_MIN, .until = INT64_MAX };

    if (!r->dst) {
        return o;
    }
    int64_t year = trigger_convert_seconds_to_date(instant + r->std_s).year;
    /* Walk the changes of three years in time order. Within a year, start or end may come first. */
    for (int64_t y = year - 1; y <= year + 1; y++) {
        struct change c[2] = {
            { compute_dst_change(&r->start, y) - r->std_s, r->dst_s, true },
            { compute_dst_change(&r->end, y) - r->dst_s, r->std_s, false },
        };
        int early = c[0].at <= c[1].at ? 0 : 1;
        for (int k = 0; k < 2; k++) {
            const struct change *one = &c[k == 0 ? early : 1 - early];
            if (one->at <= instant) {
                o.seconds = one->seconds;
                o.dst = one->dst;
                o.since = one->at;
            } else if (one->at < o.until) {
                o.until = one->at;
            }
        }
    }
    return o;
}

/* ---- TZif ---- */

struct tzif_head {
    uint8_t version;
    uint32_t isutcnt, isstdcnt, leapcnt, timecnt, typecnt, charcnt;
};

static bool read_tzif_header(struct cur *c, struct tzif_head *ret)
{
    bool magic = str_eqs(cur_bytes(c, 4), "TZif");

    ret->version = cur_u8(c);
    cur_skip(c, 15);
    ret->isutcnt = cur_be32(c);
    ret->isstdcnt = cur_be32(c);
    ret->leapcnt = cur_be32(c);
    ret->timecnt = cur_be32(c);
    ret->typecnt = cur_be32(c);
    ret->charcnt = cur_be32(c);
    return magic && cur_ok(c);
}

static bool are_tzif_counts_valid(const struct tzif_head *h)
{
    return h->timecnt <= TRANSITIONS_MAX && h->typecnt >= 1 && h->typecnt <= 256 &&
           h->charcnt <= 4096 && h->leapcnt <= 1024 && h->isutcnt <= 256 && h->isstdcnt <= 256;
}

/* Returns the size of a data block whose times have `size` bytes each. */
static size_t compute_tzif_block_size(const struct tzif_head *h, size_t size)
{
    return (size_t)h->timecnt * (size + 1) + (size_t)h->typecnt * 6 + h->charcnt +
           (size_t)h->leapcnt * (size + 4) + h->isstdcnt + h->isutcnt;
}

/* Reads the changes and the initial offset from one data block. The caller has checked the header's
 * counts. */
static int read_tzif_block(struct cur *c, const struct tzif_head *h, size_t size,
                           struct trigger_zone *z, struct err *e)
{
    struct {
        int32_t seconds;
        bool dst;
    } types[256];
    bool ok = true;

    for (uint32_t i = 0; i < h->timecnt; i++) {
        uint64_t at = size == 8 ? cur_be64(c) : (uint64_t)(int64_t)(int32_t)cur_be32(c);
        z->changes[i].at = (int64_t)at;
        ok = ok && (i == 0 || z->changes[i].at > z->changes[i - 1].at);
    }
    struct str index = cur_bytes(c, h->timecnt);
    for (uint32_t i = 0; i < h->typecnt; i++) {
        types[i].seconds = (int32_t)cur_be32(c);
        types[i].dst = cur_u8(c) != 0;
        (void)cur_u8(c); /* skip the index of the abbreviation */
        ok = ok && types[i].seconds >= -OFFSET_MAX_S && types[i].seconds <= OFFSET_MAX_S;
    }
    cur_skip(c, h->charcnt + (size_t)h->leapcnt * (size + 4) + h->isstdcnt + h->isutcnt);
    ok = ok && cur_ok(c);
    for (uint32_t i = 0; ok && i < h->timecnt; i++) {
        uint8_t t = (uint8_t)index.p[i];
        ok = t < h->typecnt;
        if (ok) {
            z->changes[i].seconds = types[t].seconds;
            z->changes[i].dst = types[t].dst;
        }
    }
    if (!ok) {
        return err_say(e, -EBADMSG, "time zone '%s': a broken TZif file", z->name);
    }
    z->n = h->timecnt;
    z->first_s = types[0].seconds;
    z->first_dst = types[0].dst;
    return 0;
}

/* Drops the transitions that leave the offset as it is, such as a new abbreviation. */
static void drop_same_offset_transitions(struct trigger_zone *z)
{
    size_t kept = 0;
    int32_t before = z->first_s;

    for (size_t i = 0; i < z->n; i++) {
        if (z->changes[i].seconds != before) {
            before = z->changes[i].seconds;
            z->changes[kept++] = z->changes[i];
        }
    }
    z->n = kept;
}

static int zone_new(struct str name, size_t changes, struct trigger_zone **ret, struct err *e)
{
    struct trigger_zone *z = mem_zalloc(sizeof *z + changes * sizeof z->changes[0]);

    if (str_copy(z->name, sizeof z->name, name) != 0) {
        mem_free(z);
        return err_say(e, -EBADMSG, "a time zone's name must have 1 to %d characters",
                       TRIGGER_ZONE_NAME_MAX);
    }
    *ret = z;
    return 0;
}

static int report_broken_zone(struct str name, const char *what, struct err *e)
{
    return err_say(e, -EBADMSG, "time zone '%.*s': %s", STR_ARG(name), what);
}

int trigger_zone_parse(struct str name, const void *tzif, size_t n, struct trigger_zone **ret,
                       struct err *e)
{
    struct cur c;
    struct tzif_head h;
    struct str footer = { 0 };
    size_t size = 4;

    cur_init(&c, tzif, n);
    if (n > TRIGGER_ZONE_FILE_MAX) {
        return err_say(e, -E2BIG, "time zone '%.*s': its file has over %d bytes", STR_ARG(name),
                       TRIGGER_ZONE_FILE_MAX);
    }
    if (!read_tzif_header(&c, &h) || !are_tzif_counts_valid(&h)) {
        return report_broken_zone(name, "not a TZif file", e);
    }
    if (h.leapcnt != 0) {
        return report_broken_zone(name, "it counts leap seconds, and the clock does not", e);
    }
    if (h.version >= '2') {
        /* Skip the first block, which is for readers of 32-bit times. The second block has all the
         * data. */
        cur_skip(&c, compute_tzif_block_size(&h, 4));
        if (!read_tzif_header(&c, &h) || !are_tzif_counts_valid(&h)) {
            return report_broken_zone(name, "a broken TZif file", e);
        }
        size = 8;
    }
    struct trigger_zone *z = NULL;
    int rc = zone_new(name, h.timecnt, &z, e);
    if (rc != 0) {
        return rc;
    }
    rc = read_tzif_block(&c, &h, size, z, e);
    if (rc == 0 && size == 8) {
        struct str rest = cur_bytes(&c, cur_left(&c));
        if (rest.n < 2 || rest.p[0] != '\n' || rest.p[rest.n - 1] != '\n') {
            rc = report_broken_zone(name, "a TZif file without its last line", e);
        } else {
            footer = str_slice(rest, 1, rest.n - 2);
        }
    }
    if (rc == 0 && footer.n != 0) {
        rc = parse_posix_tz_rule(footer, &z->rule, e);
    }
    if (rc != 0) {
        mem_free(z);
        return rc;
    }
    drop_same_offset_transitions(z);
    *ret = z;
    return 0;
}

struct trigger_zone *trigger_zone_free(struct trigger_zone *z)
{
    return mem_free(z);
}

const struct trigger_zone *trigger_get_utc_zone(void)
{
    static const struct trigger_zone utc = { .name = "UTC" };

    return &utc;
}

bool trigger_is_valid_zone_name(struct str name)
{
    char before = '/';

    if (name.n == 0 || name.n > TRIGGER_ZONE_NAME_MAX) {
        return false;
    }
    for (size_t i = 0; i < name.n; i++) {
        char c = name.p[i];
        bool word = is_letter(c) || is_digit(c) || c == '_' || c == '+' || c == '-';
        if (!word && !(c == '/' && before != '/')) {
            return false;
        }
        before = c;
    }
    return before != '/';
}

/* ---- look-ups ---- */

struct trigger_offset trigger_zone_get_utc_offset(const struct trigger_zone *z, int64_t instant)
{
    struct trigger_offset o = {
        .seconds = z->first_s,
        .dst = z->first_dst,
        .since = INT64_MIN,
        .until = z->n != 0 ? z->changes[0].at : INT64_MAX,
    };
    size_t low = 0; /* binary search: the changes before index low are at or before the instant */
    size_t high = z->n;

    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (z->changes[mid].at <= instant) {
            low = mid + 1;
        } else {
            high = mid;
        }
    }
    if (low != 0) {
        o.seconds = z->changes[low - 1].seconds;
        o.dst = z->changes[low - 1].dst;
        o.since = z->changes[low - 1].at;
        o.until = low < z->n ? z->changes[low].at : INT64_MAX;
    }
    if (low == z->n && z->rule.any) {
        struct trigger_offset r = compute_rule_offset(&z->rule, instant);
        /* The rule applies only from the last listed change on. */
        if (r.since < o.since) {
            r.since = o.since;
        }
        return r;
    }
    return o;
}

struct trigger_local trigger_zone_resolve_local_time(const struct trigger_zone *z, int64_t local_s)
{
    struct trigger_local l = { .n = 0 };
    int64_t at = local_s - SPAN_S;
    struct trigger_offset o = trigger_zone_get_utc_offset(z, at);

    /* Walk the periods of constant offset that could contain this local time; there are only a few.
     */
    for (;;) {
        int64_t instant = local_s - o.seconds;
        if (instant < o.until && instant >= o.since) {
            if (l.n == 0) {
                l.first = instant;
            } else {
                l.after = o.since + (local_s - l.last);
                l.step = instant - l.last;
            }
            l.last = instant;
            l.n = l.n == 0 ? 1 : 2;
        }
        if (o.until == INT64_MAX || o.until > local_s + SPAN_S) {
            break;
        }
        struct trigger_offset next = trigger_zone_get_utc_offset(z, o.until);
        if (l.n == 0 && local_s >= o.until + o.seconds && local_s < o.until + next.seconds) {
            /* The local time falls into the gap that the change skips. */
            l.first = o.until;
            l.last = o.until;
            l.step = next.seconds - o.seconds;
            l.after = o.until + next.seconds;
            return l;
        }
        o = next;
    }
    return l;
}
