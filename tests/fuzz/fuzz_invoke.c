/* Any bytes as what a worker sends (a path, an error, trailers), and as a variable that a caller
 * gives a worker's run: details stay one line, and the request's head stays one head. */
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "agent/executor/workers/invoke.h"
#include "common/http1.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

static void as_answer(struct str text)
{
    char detail[RUN_DETAIL_CAP];
    struct str id;
    uint8_t events;

    (void)invoke_extension_events(text, &events);
    (void)invoke_route_of(STR("POST"), text, &id);
    (void)invoke_trailer_error(text, STR("E"), NULL, detail, sizeof detail);
    (void)invoke_error(text, str_slice(text, 0, text.n % 8), NULL, detail, sizeof detail);
    if (!str_is_utf8(str_of(detail)) || strchr(detail, '\n') != NULL) {
        abort();
    }
}

static void head_check(struct str head, uint64_t length)
{
    struct http1 *h = NULL;
    struct str body;
    size_t used = 0;

    h = http1_new(HTTP1_REQUEST);
    if (http1_feed(h, head.p, head.n, &used, &body, NULL) != HTTP1_HEAD || used != head.n ||
        http1_head(h)->length != length) {
        abort();
    }
    http1_free(h);
}

static void as_variable(struct str text)
{
    AUTO_BUF struct buf variable = BUF_INIT(8192);
    AUTO_BUF struct buf head = BUF_INIT(65536);
    AUTO_BUF struct buf context = BUF_INIT(INVOKE_CONTEXT_MAX);
    struct run run;

    if (buf_adds(&variable, "HOOK_") != 0 || buf_addstr(&variable, text) != 0) {
        return;
    }
    const struct job job = { .worker = { .speaks = JOB_SPEAKS_HTTP, .port = 80, .path = "/?a=1" },
                             .context = { &variable.data, 1 } };
    run_init(&run, (struct ulid){ { 1 } }, 1);
    run.payload_bytes = 3;
    if (invoke_request_head(&run, &job, 1, text, &head) == 0) {
        head_check(buf_str(&head), run.payload_bytes);
    }
    if (invoke_client_context(&run, &job, &context) == 0 && !str_is_printable(buf_str(&context))) {
        abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    const struct str text = { (const char *)data, n };

    as_answer(text);
    as_variable(text);
    return 0;
}
