#include "agent/triggers/hooks/refusal.h"

#include <stdio.h>
#include <string.h>

#include "agent/triggers/hooks/payload.h"

enum { PART_SHOWN_MAX = 200, EXPLANATION_BUDGET = TRIGGER_WHEN_BUDGET / 4 };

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

void trigger_explain_unread_input(const struct err *payload, char dst[ERR_TEXT_MAX])
{
    (void)snprintf(dst, ERR_TEXT_MAX, "the condition cannot be evaluated: %.300s",
                   trigger_payload_is_unread(payload)
                       ? err_text(payload)
                       : "the query has too many parameters, or one that is not text");
}

void trigger_explain_refusal_to_owner(const struct trigger_when *when,
                                      const struct json *const *values,
                                      const struct json *const *shown,
                                      struct trigger_when_work *work, const struct err *payload,
                                      char dst[ERR_TEXT_MAX])
{
    AUTO_BUF struct buf text = BUF_INIT(TRIGGER_WHEN_NODES_MAX * (TRIGGER_WHEN_FOUND_MAX + 2));
    struct trigger_when_part part;
    struct trigger_when_part stripped;
    size_t next = 0;
    size_t stripped_next = 0;

    const bool unread = values[0] == NULL && err_text(payload)[0] != '\0';
    (void)buf_adds(&text, "the condition does not hold");
    if (unread) {
        (void)buf_addf(&text, ": %s", err_text(payload));
    }
    work->budget = EXPLANATION_BUDGET;
    while (text.len < ERR_TEXT_MAX &&
           trigger_explain_next_comparison(when, values, work, &next, &part) &&
           trigger_explain_next_comparison(when, shown, work, &stripped_next, &stripped)) {
        bool said = unread && str_ends(str_of(part.found), "there is none");
        if (!part.holds && !said && part.found[0] != '\0') {
            (void)buf_addf(&text, ": %s",
                           strcmp(part.found, stripped.found) == 0
                               ? part.found
                               : "a secret parameter or header does not match");
        }
    }
    (void)buf_adds(&text, work->budget < 0 ? ": the rest is too costly to explain" : "");
    struct str cut = str_slice(buf_str(&text), 0, ERR_TEXT_MAX - 1);
    cut.n = str_utf8_span(cut);
    (void)str_copy(dst, ERR_TEXT_MAX, cut);
}
