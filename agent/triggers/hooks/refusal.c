#include "agent/triggers/hooks/refusal.h"

#include <stdio.h>
#include <string.h>

enum { PART_SHOWN_MAX = 200 };

void trigger_explain_refusal_to_sender(struct str blame, const struct err *payload,
                                       char dst[ERR_TEXT_MAX])
{
    struct str part = str_slice(blame, 0, PART_SHOWN_MAX);
    bool of_payload =
        !str_starts(part, "headers") && !str_starts(part, "query") && !str_starts(part, "event");

    if (of_payload && err_text(payload)[0] != '\0') {
        (void)snprintf(dst, ERR_TEXT_MAX, "the condition does not hold: %.300s", err_text(payload));
        return;
    }
    part.n = str_utf8_span(part); /* do not cut a UTF-8 character in half */
    (void)snprintf(dst, ERR_TEXT_MAX, "the condition does not hold%s%.*s%s",
                   part.n != 0 ? ": " : "", STR_ARG(part),
                   part.n != 0 ? " does not have the required value" : "");
}

void trigger_explain_refusal_to_owner(const struct trigger_when *when,
                                      const struct json *const *values,
                                      const struct json *const *shown, const struct err *payload,
                                      char dst[ERR_TEXT_MAX])
{
    AUTO_BUF struct buf text = BUF_INIT(TRIGGER_WHEN_NODES_MAX * (TRIGGER_WHEN_FOUND_MAX + 2));
    struct trigger_when_part part;
    struct trigger_when_part stripped;
    int64_t budget = TRIGGER_WHEN_BUDGET;
    int64_t stripped_budget = TRIGGER_WHEN_BUDGET;
    size_t next = 0;
    size_t stripped_next = 0;

    const bool unread = values[0] == NULL && err_text(payload)[0] != '\0';
    (void)buf_adds(&text, "the condition does not hold");
    if (unread) {
        (void)buf_addf(&text, ": %s", err_text(payload));
    }
    while (
        trigger_explain_next_comparison(when, values, &budget, &next, &part) &&
        trigger_explain_next_comparison(when, shown, &stripped_budget, &stripped_next, &stripped)) {
        bool said = unread && str_ends(str_of(part.found), "there is none");
        if (!part.holds && !said && part.found[0] != '\0') {
            (void)buf_addf(&text, ": %s",
                           strcmp(part.found, stripped.found) == 0
                               ? part.found
                               : "a secret parameter or header does not match");
        }
    }
    struct str cut = str_slice(buf_str(&text), 0, ERR_TEXT_MAX - 1);
    cut.n = str_utf8_span(cut);
    (void)str_copy(dst, ERR_TEXT_MAX, cut);
}
