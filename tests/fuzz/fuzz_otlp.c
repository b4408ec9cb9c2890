/* OTLP: headers that are accepted can stand in a request, and any log makes a request that is JSON
 * with as many records as were counted. */
#include <stddef.h>
#include <stdint.h>

#include "agent/otlp/otlp.h"
#include "common/mem.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_settings(struct str text)
{
    struct otlp_endpoint to;
    struct otlp_headers h = { .len = 0 };
    struct err e = { 0 };

    if (otlp_endpoint_parse(text, &to, &e) == 0) {
        INSIST(to.path[OTLP_LOGS][0] == '/' && str_ends(str_of(to.path[OTLP_LOGS]), "/v1/logs"));
    }
    INSIST(otlp_headers_parse(text, &h, &e) == 0 || h.len == 0);
    for (size_t i = 0; i < h.len; i++) {
        const struct str name = str_of(h.text + h.v[i].name);
        INSIST(name.n != 0 && str_is_printable(name) && str_find(name, ' ') < 0);
        INSIST(str_is_printable(str_of(h.text + h.v[i].value)));
    }
}

static void check_log(struct str text)
{
    const struct otlp_resource from = { "agent", "1", "n" };
    const struct otlp_source source = { .attempt = 1 };
    AUTO_MEM struct otlp_tail *t = mem_zalloc(sizeof *t);
    AUTO_BUF struct buf out = BUF_INIT(OTLP_ITEM_BYTES);
    AUTO_BUF struct buf body = BUF_INIT(OTLP_ITEM_BYTES);
    AUTO_JSON struct json_doc *doc = NULL;
    uint64_t records = 0;

    INSIST(t != NULL);
    (void)otlp_tail_add(t, text, 1);
    INSIST(otlp_log_records(&source, t, &out, &records) == 0);
    if (records == 0) {
        return;
    }
    INSIST(otlp_request(OTLP_LOGS, &from, buf_str(&out), &body) == 0);
    INSIST(json_parse(body.data, body.len, NULL, &doc, NULL) == 0);
    const struct json *v = json_at(json_get(json_root(doc), "resourceLogs"), 0);
    INSIST(json_get(json_at(json_get(v, "scopeLogs"), 0), "logRecords")->count == records);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str text = { (const char *)data, size };

    check_settings(text);
    check_log(text);
    (void)otlp_rejected(OTLP_TRACES, text);
    return 0;
}
