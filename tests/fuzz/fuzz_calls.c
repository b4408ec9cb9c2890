/* Small texts from callers, jobs and peers: filters, traces, file names, progress, responses,
 * history rows. */
#include "agent/api/api_request.h"
#include "agent/jobs/run_filter.h"
#include "agent/runs/reports/history.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void as_history(struct str row)
{
    AUTO_BUF struct buf one = BUF_INIT(HISTORY_ROW_MAX);
    struct history_day day;
    struct history_day again;

    if (history_day_read(row, &day) == 0) {
        history_day_write(&day, &one);
        INSIST(history_day_read(buf_str(&one), &again) == 0);
        INSIST(memcmp(day.quarters, again.quarters, sizeof day.quarters) == 0);
    }
}

/* A name is one harmless component, and comes back out of a record as it went in. */
static void as_payload(struct str text)
{
    static struct run run;
    struct run_cause cause = { .end = NULL };
    struct run_payload back;

    run_payload_read(text, text, &cause.payload);
    const struct str name = str_of(cause.payload.file_name);
    INSIST(str_is_utf8(name) && strpbrk(name.n != 0 ? name.p : "", "/\\\r\n") == NULL);
    INSIST(!str_eqs(name, ".") && !str_eqs(name, ".."));
    run_trace_read_xray(text, &cause.trace);
    run_cause_text(&cause, run.cause);
    run_payload_of(&run, &back);
    INSIST(str_eqs(name, back.file_name) &&
           strcmp(back.content_type, cause.payload.content_type) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const names[] = { RUN_FILTER_NAMES };
    const struct str text = { (const char *)data, size };
    struct run_filter filter = { .limit = 1 };
    struct run_progress progress;
    struct api_response response;
    struct run_trace trace;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        struct err e = { 0 };
        INSIST(run_filter_set(&filter, names[i], text, INT64_C(1) << 50, &e) == 0 ||
               e.text[0] != '\0');
    }
    if (run_progress_read(text, 1, &progress)) {
        INSIST(progress.percent <= 100 && str_is_utf8(str_of(progress.text)));
    }
    run_trace_read(text, text, &trace);
    api_response_read(text, &response);
    const char *const headers[] = { trace.parent, trace.state, response.type, response.location,
                                    response.cache };
    for (size_t i = 0; i < ARRAY_LEN(headers); i++) {
        INSIST(strpbrk(headers[i], "\r\n") == NULL);
    }
    as_history(text);
    as_payload(text);
    return 0;
}
