/*
 * options - the member "trigger_options" of a job's document: what it says of its triggers, by kind
 * and name, beside them: {"schedule/nightly": {"payload": "{}"}}.
 *
 * Release 0.2.0 switches a job's triggers off when anything inside of them is new to it, but passes
 * over a top-level member that it does not know. So whatever a trigger learns goes here. A new
 * option is a row in options.c and a member of struct trigger_options.
 */
#ifndef AGENT_TRIGGERS_OPTIONS_H
#define AGENT_TRIGGERS_OPTIONS_H

#include <stddef.h>

#include "agent/triggers/triggers.h"

/* Of one trigger. */
struct trigger_options {
    char where[96]; /* "trigger_options.schedule/nightly" */
    char *text;     /* as the document has them: a JSON object */
    char *payload;  /* of the runs that it sets off; NULL: none */
    bool replies;   /* a web hook's sender gets the run's output */
    bool says_reply;
    uint64_t wait_ms; /* for so long; 0: not said */
    bool takes_get, refuses_post;
    bool is_function_url;   /* function_url.h */
    const char *new_in_0_4; /* an option that earlier releases pass over; NULL: none */
    /* What else it says of these runs, as a call may: a JSON object, which agent/jobs reads
     * (JOB_OVERRIDE). NULL: nothing. */
    char *run;
};

/* Reads them into the triggers of the set. What is wrong becomes a problem, and the rest is taken:
 * a stored document may be of a newer agent. 0, -EINVAL (there are problems), -ENOMEM. */
int trigger_options_parse(struct trigger_set *set, const struct json *options,
                          struct trigger_problems *problems);
void trigger_options_release(struct trigger_set *set);

/* What its options say of a trigger's runs, for runs_submit.document; empty: nothing. */
struct str trigger_run_options(const struct trigger *t);
/* The same as the beginning of a document, in which "env" is left open: more variables may follow,
 * then two ends. */
void trigger_run_env(const struct trigger *t, struct json_w *w);

/* How long a web hook's sender waits for the run's output as its answer; 0: it gets none. */
uint64_t trigger_reply_ms(const struct trigger *t);

/* Does a web hook start runs for requests of this method? */
bool trigger_takes_method(const struct trigger *t, struct str method);
bool trigger_is_function_url(const struct trigger *t);

/* The payload that its options give to a trigger's runs; empty: none. */
struct str trigger_payload(const struct trigger *t);

#endif
