/*
 * document - a job's document in the words that every release reads.
 *
 * People may write "5 min"; a node of release 0.2 takes "5m" only, and switches off all triggers of
 * a job when one of them has more. So whoever sends or keeps a document writes it here.
 */
#ifndef COMMON_DOCUMENT_H
#define COMMON_DOCUMENT_H

#include "common/json.h"

/* The whole document: durations in the short form, variables as strings, cpus as a number, what a
 * sensor leaves to be understood; all else as it is. */
void document_write(struct json_w *w, const struct json *document);
/* The value of its member "triggers". */
void document_write_triggers(struct json_w *w, const struct json *triggers);
/* The value of its member "trigger_options", which is an object. */
void document_write_trigger_options(struct json_w *w, const struct json *options);

/* A value of "env" as text: a string, or a number or boolean as it was written. A real number keeps
 * its spelling if it was parsed with keep_numbers. *ret may point into *scratch. False: another
 * type. */
bool document_env_text(const struct json *v, struct buf *scratch, struct str *ret);
/* Processors as Compose and Kubernetes write them, "1.5" or "500m", in thousandths. */
bool document_cpus_parse(struct str text, uint64_t *ret_milli);
void document_cpus_write(struct json_w *w, uint64_t milli);

#endif
