#include "agent/triggers/hooks/bindings.h"

#include "common/insist.h"

struct json_doc *trigger_bindings_parse_text(const struct buf *text)
{
    struct json_doc *doc = NULL;

    return json_parse(buf_cstr(text), text->len, NULL, &doc, NULL) == 0 ? doc : NULL;
}

const struct json *trigger_bindings_get_root(const struct json_doc *doc)
{
    return doc != NULL ? json_root(doc) : NULL;
}

void trigger_bindings_release(struct trigger_bindings *b)
{
    for (size_t i = 0; i < ARRAY_LEN(b->docs); i++) {
        b->docs[i] = json_free(b->docs[i]);
    }
}

bool trigger_bindings_meet_condition(const struct trigger_when *when,
                                     const struct trigger_bindings *b, const char **ret_why)
{
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();

    work.unread = b->unread;
    if (when == NULL || trigger_eval_with_work(when, b->values, &work, NULL)) {
        return true;
    }
    if (work.budget < 0) {
        *ret_why = "the request is refused, because its condition is too costly";
    } else if (work.is_undecided) {
        *ret_why = "the request is refused, because its condition needs what cannot be read";
    } else {
        *ret_why = "its condition does not hold";
    }
    return false;
}
