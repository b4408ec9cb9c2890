/* One JSON object as an upload and as a schedule of /2: a code's job is below its prefix, its
 * document is JSON, and a schedule's row reads back as the same. */
#include <stdint.h>
#include <stdlib.h>

#include "agent/iron/iron.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void as_upload(const struct json *o)
{
    static const struct settings settings;
    AUTO_BUF struct buf document = BUF_INIT(JOB_DOCUMENT_MAX);
    AUTO_JSON struct json_doc *again = NULL;
    const struct json_limits limits = { .big_numbers = true, .depth_max = 64 };
    struct iron_project p = { .id = "p" };
    struct str name = STR("");
    char job[RUN_JOB_CAP];

    (void)str_copy(p.prefix, sizeof p.prefix, str_of(json_text(o, "prefix")));
    if (iron_upload_name(o, &name, NULL) == 0 && iron_job_name(&p, name, job, NULL) == 0 &&
        (!job_name_ok(str_of(job)) || !iron_project_has(&p, job, NULL))) {
        abort();
    }
    if (iron_upload_document(&p, o, STR(""), NULL, &settings, &document, NULL) == 0 &&
        json_parse(document.data, document.len, &limits, &again, NULL) != 0) {
        abort();
    }
    (void)iron_package_base(o, "sh=a:1, b = c", &name, NULL);
}

static void as_schedule(const struct json *o)
{
    AUTO_BUF struct buf row = BUF_INIT(64 * 1024);
    AUTO_BUF struct buf again = BUF_INIT(64 * 1024);
    AUTO_JSON struct json_doc *doc = NULL;
    struct iron_schedule s = { .job = "j", .project = "p", .options = IRON_OPTIONS_INIT };

    if (iron_schedule_read(o, INT64_C(1800000000123456), &s, NULL) != 0) {
        return;
    }
    iron_schedule_row(&s, STR("x"), &row);
    if (s.start_us % 1000000 != 0 || json_parse(row.data, row.len, NULL, &doc, NULL) != 0 ||
        iron_schedule_parse(STR("0123456789abcdef01234567"), json_root(doc), &s) != 0) {
        abort();
    }
    iron_schedule_row(&s, STR("x"), &again);
    if (!str_eq(buf_str(&row), buf_str(&again))) {
        abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct json_limits limits = { .big_numbers = true, .depth_max = 16 };
    AUTO_JSON struct json_doc *doc = NULL;

    if (json_parse(data, size, &limits, &doc, NULL) == 0) {
        as_upload(json_root(doc));
        as_schedule(json_root(doc));
    }
    return 0;
}
