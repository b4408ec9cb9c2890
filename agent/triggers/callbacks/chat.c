#include "agent/triggers/chat.h"

#include "common/insist.h"
#include "common/json.h"

enum {
    HOUR_S = 3600,
    REMIND_S = 20 * HOUR_S, /* less than a day, so that each failure of a daily job is sent */
    JOB_BURST = 5,
    SETTLE_S = 15,
    REMEMBER_S = 24 * HOUR_S,
};

/* ---- text ---- */

/* Takes one character off *rest, and returns it or its replacement. The services have no escape
 * syntax in common, so special characters are replaced by similar ones. */
static struct str consume_sanitized_character(struct str *rest)
{
    static const char *const replacements[][2] = {
        { "`", "'" },  { "@", "＠" },  { "<", "‹" },     { ">", "›" },
        { "&", "＆" }, { "\\", "＼" }, { "://", "[:]" },
    };
    const struct str text = *rest;
    const unsigned char first = (unsigned char)text.p[0];
    const struct str c =
        str_slice(text, 0, 1U + (first >= 0xc0) + (first >= 0xe0) + (first >= 0xf0));
    const bool is_valid = str_is_utf8(c);

    *rest = str_slice(text, is_valid ? c.n : 1, SIZE_MAX);
    for (size_t i = 0; i < ARRAY_LEN(replacements); i++) {
        if (str_starts(text, replacements[i][0])) {
            return str_of(replacements[i][1]);
        }
    }
    /* U+2000 to U+207F has line separators and the controls of the writing direction. */
    const bool is_control = first < ' ' || first == 0x7f || str_eqs(c, "\xc2\x85") ||
                            str_starts(c, "\xe2\x80") || str_starts(c, "\xe2\x81");
    return is_valid && !is_control ? c : STR(" ");
}

void trigger_chat_quote_text(struct buf *out, struct str text)
{
    (void)buf_adds(out, text.n != 0 ? "`" : "`-");
    for (size_t len = 0; text.n != 0 && len + 4 + sizeof "`...`" <= TRIGGER_CHAT_QUOTE_MAX;) {
        const struct str c = consume_sanitized_character(&text);
        (void)buf_addstr(out, c);
        len += c.n;
    }
    (void)buf_adds(out, text.n != 0 ? "...`" : "`");
}

/* A detail may quote what a program chose: a worker's exception, a file's name, a host that it
 * tried to reach. That can hold a payload or a secret. These ends come before any program runs, and
 * a batch's detail only counts its runs. */
static bool may_send_detail(const struct run *run)
{
    const unsigned reasons = BIT(RUN_REASON_IMAGE) | BIT(RUN_REASON_NO_MATCH) |
                             BIT(RUN_REASON_DEADLINE) | BIT(RUN_REASON_SECRET) |
                             BIT(RUN_REASON_MISSED);

    return (BIT(run->reason) & reasons) != 0 ||
           (run_is_batch(run) && run->reason == RUN_REASON_EXIT);
}

void trigger_chat_describe_run(struct buf *out, const struct run *run, const char *dashboard)
{
    const bool is_failure = (BIT(run->state) & RUN_STATES_FAILED) != 0;

    (void)buf_adds(out, run->job[0] != '\0' ? "Job " : "A one-off run");
    if (run->job[0] != '\0') {
        trigger_chat_quote_text(out, str_of(run->job));
    }
    if (!is_failure) {
        (void)buf_adds(out, run->state == RUN_SUCCEEDED ? " succeeded" : " was cancelled");
    } else if (run_is_batch(run)) {
        (void)buf_adds(out, " failed in a batch");
    } else if (run->reason == RUN_REASON_EXIT) {
        (void)buf_addf(out, " failed with exit %d", run->exit_code);
    } else {
        (void)buf_addf(out, " failed (%s)", run_reason_name((enum run_reason)run->reason));
    }
    if (is_failure && run->detail[0] != '\0' && may_send_detail(run)) {
        (void)buf_adds(out, ": ");
        trigger_chat_quote_text(out, str_of(run->detail));
    }
    const char *id = ULID_TEXT(run->id);
    (void)buf_addf(out, ". See `agent inspect %s` or %s/#/runs/%s", id, dashboard, id);
    if (is_failure && run->job[0] != '\0') {
        (void)buf_addf(out, "\nIf it keeps failing, the next message comes in %d hours.",
                       REMIND_S / HOUR_S);
    }
}

void trigger_chat_write_body(struct buf *out, struct str target, struct str text)
{
    struct str path = STR("");
    struct json_w w;

    (void)str_split(&target, '?', &path);
    const bool is_discord = str_matches(path, STR("/api/webhooks/*/* /api/v*/webhooks/*/*")) &&
                            !str_ends(path, "/slack");
    json_w_begin(&w, out);
    json_kv_str(&w, is_discord ? "content" : "text", text);
    if (is_discord) {
        json_kv_raw(&w, "allowed_mentions", STR("{\"parse\":[]}"));
    }
    json_w_end(&w);
}

/* ---- limits ---- */

/* A time that is far in the future came from a wrong clock, and must not silence a receiver. */
static bool has_period_elapsed(int64_t since_s, int64_t wait_s, int64_t now_s)
{
    return since_s <= now_s - wait_s || since_s > now_s + HOUR_S;
}

bool trigger_chat_consume_rate_token(int64_t *full_s, int64_t now_s, int64_t burst,
                                     int64_t period_s)
{
    if (*full_s < now_s || *full_s > now_s + (burst + 1) * period_s) {
        *full_s = now_s;
    }
    if (*full_s > now_s + (burst - 1) * period_s) {
        return false;
    }
    *full_s += period_s;
    return true;
}

uint64_t trigger_chat_choose_retry_delay_s(uint64_t age_s, uint64_t retry_after_s, uint64_t random)
{
    enum { SPREAD_S = 10, RETRY_AFTER_MAX_S = 60 };
    /* Discord gives Retry-After in milliseconds at some addresses, so a large value is ignored. The
     * wait still grows with the age. */
    const uint64_t least_s = retry_after_s <= RETRY_AFTER_MAX_S ? retry_after_s : 0;

    return least_s + 1 + random % (SPREAD_S + age_s / 2);
}

bool trigger_chat_should_send_run_end(struct trigger_chat_job *job, enum run_state end,
                                      bool is_wanted, int64_t now_s)
{
    if (end == RUN_SUCCEEDED) {
        job->failed_s = 0;
    }
    if ((BIT(end) & RUN_STATES_FAILED) == 0) {
        return is_wanted &&
               trigger_chat_consume_rate_token(&job->others_full_s, now_s, JOB_BURST, HOUR_S);
    }
    if (!is_wanted || !has_period_elapsed(job->failed_s, REMIND_S, now_s) ||
        !trigger_chat_consume_rate_token(&job->failures_full_s, now_s, JOB_BURST, HOUR_S)) {
        return false;
    }
    job->failed_s = now_s;
    return true;
}

/* How long the list must contradict is_open. A problem that keeps returning is slower to end. */
static int64_t choose_debounce_delay_s(const struct trigger_chat_problem *p)
{
    static const int32_t delays_s[] = { 600, HOUR_S, 12 * HOUR_S };

    if (!p->is_open || p->ends == 0) {
        return p->is_transient ? SETTLE_S : 0;
    }
    return delays_s[(p->ends < ARRAY_LEN(delays_s) ? p->ends : ARRAY_LEN(delays_s)) - 1];
}

bool trigger_chat_update_problem_state(struct trigger_chat_problem *p, bool is_listed,
                                       int64_t now_s)
{
    if (is_listed == p->is_open) {
        p->differs_s = 0;
    } else if (p->differs_s == 0) {
        p->differs_s = now_s;
    }
    if (p->differs_s != 0 && has_period_elapsed(p->differs_s, choose_debounce_delay_s(p), now_s)) {
        if (is_listed) {
            p->is_start_unsent = p->is_start_unsent || !p->is_end_unsent;
        } else {
            p->ended_s = now_s;
            p->ends++;
        }
        p->is_open = is_listed;
        p->is_end_unsent = !is_listed;
        p->differs_s = 0;
    }
    return is_listed || p->is_open || p->is_end_unsent ||
           !has_period_elapsed(p->ended_s, REMEMBER_S, now_s);
}
