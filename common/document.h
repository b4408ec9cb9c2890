/*
 * document - writes a job's document in its canonical form.
 *
 * Users may write "5 min" or "5m". Equal jobs need equal text, or an apply would make a new
 * revision. So code that sends or stores a document normalizes it with these functions.
 */
#ifndef COMMON_DOCUMENT_H
#define COMMON_DOCUMENT_H

#include "common/json.h"

/* Writes the whole document with durations in the short form, environment variables as strings,
 * cpus as a number, and a sensor's implied condition spelt out. Everything else is unchanged. */
void document_write(struct json_w *w, const struct json *document);
/* Writes the value of the document's member "triggers". */
void document_write_triggers(struct json_w *w, const struct json *triggers);
/* Writes the value of the document's member "trigger_options", which must be an object. */
void document_write_trigger_options(struct json_w *w, const struct json *options);

/* Do two documents have the same text, apart from the members for which is_ignored is true? */
bool document_equals(const struct json *a, const struct json *b,
                     bool (*is_ignored)(struct str key));

/* Converts a value of "env" to text: a string, or a number or boolean as it was written. A real
 * number keeps its spelling if it was parsed with keep_numbers. *ret may point into *scratch.
 * Returns false for any other type. */
bool document_env_text(const struct json *v, struct buf *scratch, struct str *ret);
/* Parses a CPU count as Compose and Kubernetes write it, "1.5" or "500m", into thousandths. */
bool document_cpus_parse(struct str text, uint64_t *ret_milli);
void document_cpus_write(struct json_w *w, uint64_t milli);

#endif
