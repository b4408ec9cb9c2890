/*
 * json_yaml - converts YAML to JSON and back, using libyaml, so that one parser and one tree type
 * serve both formats.
 *
 * Scalars follow the core schema of YAML 1.2. Tags, merge keys and duplicate keys are refused. The
 * depth, the number of anchors and the bytes that aliases add are limited.
 */
#ifndef COMMON_JSON_YAML_H
#define COMMON_JSON_YAML_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* Appends each document of a YAML text as JSON and a newline. A document that is a lone scalar is
 * refused with the message `wanted`. Returns 0, -EINVAL (e says "line 3, column 7: …") or
 * -ENOBUFS. */
int json_from_yaml(struct str text, const char *wanted, struct buf *out, struct err *e);
/* Like json_from_yaml(), for job documents: the values of "env" become strings exactly as written,
 * so that 010 and 1.10 keep their spelling. */
int json_from_job_yaml(struct str text, const char *wanted, struct buf *out, struct err *e);

/* Appends the tree as one YAML document, without "---". Text that YAML 1.1 or 1.2 might read as
 * another type is quoted, so both get the same values. With `ascii`, non-ASCII characters are
 * escaped. Returns 0 or -ENOBUFS. */
int json_to_yaml(const struct json *root, bool ascii, struct buf *out);

#endif
