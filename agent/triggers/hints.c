#include "agent/triggers/hints.h"

#include "common/insist.h"

struct hint {
    const char *word, *here;
};

static const char *find_hint(const struct hint *rows, size_t n, struct str word)
{
    for (size_t i = 0; i < n; i++) {
        if (str_ieqs(word, rows[i].word)) {
            return rows[i].here;
        }
    }
    return "";
}

const char *trigger_get_condition_hint(struct str word)
{
    static const char body[] = "; the body is `payload`";
    static const char size[] = "; write size(payload.list)";
    static const char patterns[] =
        "; patterns are not supported: use contains, starts_with, ends_with";
    static const struct hint rows[] = {
        { "body", body },
        { "data", body },
        { "event", body },
        { "json", body },
        { "message", body },
        { "header", "; write headers.NAME" },
        { "len", size },
        { "length", size },
        { "count", size },
        { "and", "; write `and`" },
        { "or", "; write `or`" },
        { "not", "; write `not`" },
        { "true", "; write true" },
        { "false", "; write false" },
        { "none", "; write null" },
        { "nil", "; write null" },
        { "matches", patterns },
        { "match", patterns },
        { "like", patterns },
        { "startswith", "; write payload.ref starts_with 'refs/'" },
        { "endswith", "; write payload.ref ends_with '/main'" },
        { "includes", "; write payload.labels contains 'bug'" },
    };

    return find_hint(rows, ARRAY_LEN(rows), word);
}

const char *trigger_get_sender_hint(struct str word)
{
    static const char github[] = "; it signs as \"github\" does";
    static const char standard[] = "; it signs as \"standard\" says";
    static const char hmac[] = "; write {\"kind\": \"hmac\", \"header\": …}";
    static const struct hint rows[] = {
        { "gitea", github },
        { "forgejo", github },
        { "gogs", github },
        { "bitbucket", github },
        { "meta", github },
        { "facebook", github },
        { "whatsapp", github },
        { "svix", standard },
        { "clerk", standard },
        { "resend", standard },
        { "openai", standard },
        { "supabase", standard },
        { "standard-webhooks", standard },
        { "azure", "; Azure DevOps sends a name and a password: \"basic\"" },
        { "azure-devops", "; it sends a name and a password: \"basic\"" },
        { "microsoft", "; Microsoft Graph is \"graph\"" },
        { "sha256", hmac },
        { "signature", hmac },
        { "zoom", hmac },
        { "twitch", hmac },
        { "token", "; Authorization: Bearer is \"bearer\"" },
    };

    return find_hint(rows, ARRAY_LEN(rows), word);
}

const char *trigger_get_cron_hint(struct str word)
{
    static const struct hint rows[] = {
        { "every", "; write @every 5m" },
        { "hourly", "; write @hourly" },
        { "daily", "; write @daily" },
        { "midnight", "; write @daily" },
        { "nightly", "; write @daily" },
        { "weekly", "; write @weekly" },
        { "monthly", "; write @monthly" },
        { "yearly", "; write @yearly" },
        { "annually", "; write @yearly" },
        { "in", "; write @at TIME" },
        { "at", "; write @at TIME, or the time of each day as 30 2 * * *" },
    };

    return find_hint(rows, ARRAY_LEN(rows), word);
}

const char *trigger_suggest_kind_name(struct str word)
{
    static const struct hint rows[] = {
        { "cron", "schedules" }, { "timer", "schedules" },    { "webhook", "hooks" },
        { "webhooks", "hooks" }, { "http", "hooks" },         { "github", "hooks" },
        { "mqtt", "sensors" },   { "cloudevents", "events" }, { "depends_on", "after" },
        { "needs", "after" },
    };
    const char *list = find_hint(rows, ARRAY_LEN(rows), word);

    return list[0] != '\0' ? list : NULL;
}

/* Appends the hint for a time zone that is written as an offset, such as "UTC+2", "GMT-03:30" or
 * "+02:00". Returns false if s is no offset. Whole hours have an Etc/GMT zone, whose sign is
 * inverted. */
static bool add_utc_offset_hint(struct str s, struct buf *out)
{
    uint64_t hours;

    if (s.n > 3 && (str_ieqs(str_slice(s, 0, 3), "utc") || str_ieqs(str_slice(s, 0, 3), "gmt"))) {
        s = str_slice(s, 3, s.n);
    }
    if (s.n < 2 || (s.p[0] != '+' && s.p[0] != '-')) {
        return false;
    }
    struct str digits = str_slice(s, 1, s.n);
    struct str minutes = { 0 };
    ptrdiff_t colon = str_find(digits, ':');
    if (colon >= 0) {
        minutes = str_slice(digits, (size_t)colon + 1, digits.n);
        digits = str_slice(digits, 0, (size_t)colon);
    } else if (digits.n == 4) {
        minutes = str_slice(digits, 2, 4);
        digits = str_slice(digits, 0, 2);
    }
    if (str_u64_in(digits.n == 2 && digits.p[0] == '0' ? str_slice(digits, 1, 2) : digits, 0, 14,
                   &hours) != 0) {
        return false;
    }
    (void)buf_adds(out, "; name a place, whose daylight saving it then has, such as Europe/Berlin");
    if (hours != 0 && (minutes.n == 0 || str_eqs(minutes, "00"))) {
        (void)buf_addf(out, ", or Etc/GMT%c%u for that offset all year", s.p[0] == '+' ? '-' : '+',
                       (unsigned)hours);
    }
    return true;
}

bool trigger_add_time_zone_hint(struct str name, struct buf *out)
{
    static const struct hint rows[] = {
        { "PST", "America/Los_Angeles" },
        { "PDT", "America/Los_Angeles" },
        { "PT", "America/Los_Angeles" },
        { "MDT", "America/Denver" },
        { "MT", "America/Denver" },
        { "CST", "America/Chicago" },
        { "CDT", "America/Chicago" },
        { "CT", "America/Chicago" },
        { "EDT", "America/New_York" },
        { "ET", "America/New_York" },
        { "BST", "Europe/London" },
        { "CEST", "Europe/Berlin" },
        { "MEZ", "Europe/Berlin" },
        { "MESZ", "Europe/Berlin" },
        { "EEST", "Europe/Helsinki" },
        { "MSK", "Europe/Moscow" },
        { "IST", "Asia/Kolkata" },
        { "JST", "Asia/Tokyo" },
        { "KST", "Asia/Seoul" },
        { "SGT", "Asia/Singapore" },
        { "HKT", "Asia/Hong_Kong" },
        { "AEST", "Australia/Sydney" },
        { "AEDT", "Australia/Sydney" },
        { "NZST", "Pacific/Auckland" },
        { "local", NULL },
        { "localtime", NULL },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if (str_ieqs(name, rows[i].word)) {
            (void)buf_addf(out, "; name a place, such as %s",
                           rows[i].here != NULL ? rows[i].here : "Europe/Berlin");
            return true;
        }
    }
    return add_utc_offset_hint(name, out);
}
