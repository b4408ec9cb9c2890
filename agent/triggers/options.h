/*
 * options - the member "trigger_options" of a job's document: further settings of its triggers,
 * keyed by kind and name: {"schedule/nightly": {"payload": "{}"}}.
 *
 * A node disables a job's triggers when they contain anything unknown, but ignores an unknown
 * option. So every new trigger setting goes here. A new option needs a row in
 * options.c and a member of struct trigger_options.
 */
#ifndef AGENT_TRIGGERS_OPTIONS_H
#define AGENT_TRIGGERS_OPTIONS_H

#include <stddef.h>

#include "agent/triggers/triggers.h"

/* The options of one trigger. */
struct trigger_options {
    char where[96]; /* for error messages: "trigger_options.schedule/nightly" */
    char *text;     /* the options as a JSON object, as in the document */
    char *payload;  /* payload of the runs that the trigger starts; NULL: none */
    bool replies;   /* a web hook's sender gets the run's output */
    bool says_reply;
    uint64_t wait_ms;     /* how long the sender waits for that output; 0: not set */
    char *methods;        /* "GET PUT", where "*" stands for all; NULL: only POST */
    char *origins;        /* the web pages that may call a hook, separated by spaces; NULL: none */
    char *id_from;        /* JSON pointers to a delivery's id, one on each line; NULL: none */
    char *size_from;      /* JSON pointer to the size of the run's input; NULL: none */
    bool is_function_url; /* see function_url.h */
    /* Overrides for the runs that the trigger starts, the same as a direct call may give: a JSON
     * object that agent/jobs parses (JOB_OVERRIDE). NULL: none. */
    char *run;
};

/* Parses the options and attaches them to the set's triggers. Invalid options are recorded as
 * problems and the rest still applies, because a stored document may come from a newer agent.
 * Returns 0 or -EINVAL (there are problems). */
int trigger_options_parse(struct trigger_set *set, const struct json *options,
                          struct trigger_problems *problems);
void trigger_options_release(struct trigger_set *set);

/* Returns the overrides for the trigger's runs, for runs_submit_args.document; empty if there are
 * none. */
struct str trigger_get_run_overrides(const struct trigger *t);
/* Writes the overrides for the trigger's runs as an unfinished JSON document with the "env" object
 * left open. The caller may add variables, and then calls json_w_end() twice. */
void trigger_begin_run_overrides_json(const struct trigger *t, struct json_w *w);

/* Returns how long a web hook's sender waits for the run's output as the response; 0 if the hook
 * does not reply with output. */
uint64_t trigger_get_reply_wait_ms(const struct trigger *t);

/* Returns the methods that a web hook accepts, separated by spaces. */
const char *trigger_list_methods(const struct trigger *t);
/* Does a web hook start runs for requests of this method? */
bool trigger_accepts_method(const struct trigger *t, struct str method);
bool trigger_is_function_url(const struct trigger *t);

/* Returns the "payload" option for the trigger's runs; empty if it is not set. */
struct str trigger_get_payload_option(const struct trigger *t);

#endif
