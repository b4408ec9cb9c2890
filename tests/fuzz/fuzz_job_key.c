/* The reader of a profile_key's value. The input's first line is the JSON pointer, the second the
 * Content-Type, and the rest is the payload. In JSON that json_parse() accepts, json_find finds the
 * string that json_pointer_find() finds, also byte by byte. */
#include <errno.h>
#include <stdint.h>

#include "agent/jobs/job_key.h"
#include "common/insist.h"
#include "common/json_find.h"
#include "common/text.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void compare_with_tree(struct str pointer, struct str body)
{
    static struct json_find finder;
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *value = NULL;
    struct str text = STR("");

    /* json_parse() takes these two as white space, which RFC 8259 and json_find do not. */
    if (str_find(body, '\v') >= 0 || str_find(body, '\f') >= 0 ||
        json_parse(body.p, body.n, NULL, &doc, NULL) != 0) {
        return;
    }
    const struct json *wanted = json_pointer_find(json_root(doc), pointer);
    body = text_unmarked(body);
    json_find_init(&finder, pointer);
    for (size_t i = 0; i < body.n; i++) {
        (void)json_find_feed(&finder, str_slice(body, i, 1));
    }
    const int rc = json_find_finish(&finder, &text, NULL);
    INSIST((rc == -ENOENT) == (wanted == NULL || wanted->type == JSON_NULL));
    if (wanted != NULL && wanted->type == JSON_STRING) {
        INSIST(rc == 0 && json_parse(text.p, text.n, NULL, &value, NULL) == 0);
        INSIST(str_eq(json_root(value)->u.s, wanted->u.s));
    }
    json_find_release(&finder);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char text[JOB_PROFILE_KEY_MAX + 1];
    char key[RUN_PROFILE_CAP];
    char wrapped[] = JOB_KEY_WRAPPED;
    struct job job = { .profile_key = text, .policy.concurrency_per_key = 1 };
    struct str body = { (const char *)data, size };
    struct str pointer = STR("");
    struct str type = STR("");
    struct err e = { 0 };

    (void)str_split(&body, '\n', &pointer);
    (void)str_split(&body, '\n', &type);
    if (body.n == 0 || !json_pointer_is_valid(pointer) ||
        str_copy(text, sizeof text, pointer) != 0) {
        return 0;
    }
    const struct job_key_args payload = { type, body.n, body.p, NULL, NULL, false };
    const int rc = job_key_read(&job, &payload, key, &e);
    INSIST(rc == 0 || (rc == -EBADMSG && key[0] == '\0' && e.text[0] != '\0'));
    compare_with_tree(pointer, body);
    job.delivery = wrapped;
    INSIST(job_key_read(&job, &payload, key, &e) == 0 || key[0] == '\0');
    return 0;
}
