/* Builds a run filter from the parameters of a query (run_filter.h). */
#include "agent/jobs/run_filter.h"

#include <errno.h>

static void at_least(struct run_filter *f, struct ulid id)
{
    f->from = ulid_cmp(id, f->from) > 0 ? id : f->from;
}

static void below(struct run_filter *f, struct ulid id)
{
    f->before = ulid_is_zero(f->before) || ulid_cmp(id, f->before) < 0 ? id : f->before;
}

/* Parses a time and passes the first run id of that time to `bound`; returns false if the time is
 * invalid. An id begins with the time at which its run was accepted, so a time limit is a limit on
 * ids. */
static bool set_time(struct run_filter *f, struct str value, int64_t now_us,
                     void (*bound)(struct run_filter *f, struct ulid id))
{
    int64_t us;

    if (time_parse_past(value, now_us, &us) != 0) {
        return false;
    }
    bound(f, ulid_first_at(us > 1000 ? (uint64_t)us / 1000 : 1));
    return true;
}

static bool pad_id(struct str start, char with, struct ulid *ret)
{
    char text[ULID_TEXT_LEN];

    if (start.n > sizeof text) {
        return false;
    }
    memset(text, with, sizeof text);
    memcpy(text, start.p, start.n);
    return ulid_parse((struct str){ text, sizeof text }, ret) == 0;
}

static bool set_id(struct run_filter *f, struct str start)
{
    struct ulid first;
    struct ulid last;

    if (ulid_parse_uuid(start, &first) == 0 || ulid_parse_short(start, &first) == 0) {
        last = first;
    } else if (!pad_id(start, '0', &first) || !pad_id(start, 'Z', &last)) {
        return false;
    }
    at_least(f, first);
    for (size_t i = sizeof last.b; i-- > 0;) {
        if (++last.b[i] != 0) { /* increment `last`; if it overflows there is no upper bound */
            below(f, last);
            break;
        }
    }
    return true;
}

static bool set_batch(struct run_filter *f, struct str value)
{
    if (str_eqs(value, "any")) {
        f->batched = RUN_FILTER_ALL_BATCHED;
        return true;
    }
    if (ulid_parse_any(value, &f->batch) != 0) {
        return false;
    }
    f->batched = RUN_FILTER_ONE_BATCH;
    at_least(f, ulid_plus(f->batch, 1));
    below(f, ulid_plus(f->batch, RUN_BATCH_MAX + 1));
    return true;
}

static int set_reason(struct run_filter *f, struct str value, struct err *e)
{
    AUTO_BUF struct buf known = BUF_INIT(ERR_TEXT_MAX);

    for (unsigned r = RUN_REASON_NONE + 1; r < RUN_REASON_COUNT; r++) {
        const char *name = run_reason_name((enum run_reason)r);
        if (str_eqs(value, name)) {
            return str_copy(f->reason, sizeof f->reason, value);
        }
        buf_addf(&known, "%s%s", known.len != 0 ? ", " : "", name);
    }
    return err_say(e, -EINVAL, "'%.*s' is not a reason; the reasons are %s",
                   STR_ARG(str_slice(value, 0, 64)), buf_cstr(&known));
}

static void quote(struct buf *out, struct str s)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_str(&w, s);
}

static bool set_label(struct run_filter *f, struct str pair)
{
    AUTO_BUF struct buf text = BUF_INIT(RUN_LABELS_CAP - 1);
    ptrdiff_t eq = str_find(pair, '=');

    if (eq == 0 || f->labels_len == RUN_FILTER_LABELS_MAX) {
        return false;
    }
    quote(&text, eq < 0 ? pair : str_slice(pair, 0, (size_t)eq));
    buf_addc(&text, ':');
    if (eq > 0) {
        quote(&text, str_slice(pair, (size_t)eq + 1, pair.n));
    }
    return buf_error(&text) == 0 &&
           str_copy(f->labels[f->labels_len++], RUN_LABELS_CAP, buf_str(&text)) == 0;
}

int run_filter_set(struct run_filter *f, const char *name, struct str value, int64_t now_us,
                   struct err *e)
{
    const struct str key = str_of(name);
    const char *wanted = "a name of 63 bytes at most";
    bool ok;

    if (value.n == 0) {
        return 0;
    }
    if (str_eqs(key, "state")) {
        return run_states_parse(value, &f->states, e);
    }
    if (str_eqs(key, "reason")) {
        return set_reason(f, value, e);
    }
    if (str_eqs(key, "job")) {
        ok = str_copy(f->job, sizeof f->job, value) == 0;
    } else if (str_eqs(key, "node")) {
        ok = str_copy(f->node, sizeof f->node, value) == 0;
    } else if (str_eqs(key, "trigger")) {
        ok = str_copy(f->trigger, sizeof f->trigger, value) == 0;
    } else if (str_eqs(key, "after")) {
        ok = ulid_parse_any(value, &f->after) == 0;
        wanted = "a cursor";
    } else if (str_eqs(key, "parent")) {
        ok = ulid_parse_any(value, &f->parent) == 0;
        wanted = "a run's id";
    } else if (str_eqs(key, "pipeline")) {
        ok = ulid_parse_any(value, &f->pipeline) == 0;
        wanted = "a pipeline's id";
    } else if (str_eqs(key, "batch")) {
        ok = set_batch(f, value);
        wanted = "a batch's id, or any";
    } else if (str_eqs(key, "id")) {
        ok = set_id(f, value);
        wanted = "the beginning of a run's id";
    } else if (str_eqs(key, "label")) {
        ok = set_label(f, value);
        wanted = "KEY=VALUE or KEY, four times at most";
    } else {
        REQUIRE(str_among(key, "since until"));
        ok = set_time(f, value, now_us, str_eqs(key, "since") ? at_least : below);
        wanted = "a time (2026-01-31T12:00:00Z), a day (2026-01-31) or a duration before now (10m)";
    }
    return ok ? 0 : err_say(e, -EINVAL, "query parameter '%s' is not %s", name, wanted);
}

bool run_filter_has_job(struct str wanted, struct str job)
{
    if (str_ends(wanted, "*")) {
        return str_eq(str_slice(wanted, 0, wanted.n - 1), str_slice(job, 0, wanted.n - 1));
    }
    return wanted.n == 0 || str_eq(wanted, job);
}

struct str run_filter_before_jobs(struct str wanted, char dst[RUN_JOB_CAP + 1])
{
    wanted.n -= str_ends(wanted, "*") ? 1 : 0;
    if (wanted.n == 0 || str_copy(dst, RUN_JOB_CAP, wanted) != 0) {
        return STR("");
    }
    dst[wanted.n - 1]--;
    dst[wanted.n] = '~'; /* '~' sorts after every character that a name may have */
    dst[wanted.n + 1] = '\0';
    return str_of(dst);
}
