/* Conditions: whatever compiles is evaluated, twice the same, on a document and on nothing. */
#include <stddef.h>
#include <stdint.h>

#include "agent/triggers/conditions/when.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const names[] = { "payload", "value", NULL };
    static const char text[] = "{\"a\":[1,2.5,\"x\"],\"b\":{\"c\":null,\"d\":true},\"e\":\"text\"}";
    struct trigger_when *w;
    struct json_doc *doc = NULL;
    struct err e = { 0 };

    if (trigger_compile_condition((struct str){ (const char *)data, size }, names, &w, &e) != 0) {
        INSIST(err_text(&e)[0] != '\0');
        return 0;
    }
    INSIST(json_parse(text, sizeof text - 1, NULL, &doc, &e) == 0);
    const struct json *there[] = { json_root(doc), json_get(json_root(doc), "a") };
    const struct json *nothing[] = { NULL, NULL };
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
    bool missing = false;
    const bool first = trigger_eval_condition(w, there, NULL);
    const bool for_sensor = trigger_eval_condition(w, there, &missing);
    INSIST(for_sensor == (first && !missing));
    (void)trigger_eval_condition(w, nothing, &missing);
    struct str blame;
    INSIST(trigger_eval_with_reason(w, there, &work, &blame) == first && blame.n <= size);
    (void)trigger_eval_with_reason(w, nothing, &work, &blame);
    INSIST(blame.n <= size);
    size_t next = 0;
    size_t parts = 0;
    struct trigger_when_part part;
    while (trigger_explain_next_comparison(w, there, &work, &next, &part)) {
        INSIST(part.text.n != 0 && part.text.n <= size);
        parts++;
    }
    INSIST(parts != 0);
    /* What no comparison can be made with, no part has met. */
    INSIST(trigger_is_condition_applicable(w, there, &work, &part) ||
           (part.text.n != 0 && part.text.n <= size));
    json_free(doc);
    trigger_free_condition(w);
    return 0;
}
