/*
 * json_yaml - YAML into JSON and back, so that one parser and one tree serve both. Over libyaml.
 *
 * Scalars mean what the core schema of YAML 1.2 says. Tags, merge keys and keys that appear twice
 * are refused; depth, anchors and what aliases add are bounded.
 */
#ifndef COMMON_JSON_YAML_H
#define COMMON_JSON_YAML_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* Appends each document of a YAML text as JSON and a newline. A document that is a lone scalar is
 * refused with the sentence `wanted`. -EINVAL: e says "line 3, column 7: …"; -ENOBUFS, -ENOMEM. */
int json_from_yaml(struct str text, const char *wanted, struct buf *out, struct err *e);
/* The same for job documents: the values of "env" become strings as they are written, so that 010
 * and 1.10 stay what they are. */
int json_from_job_yaml(struct str text, const char *wanted, struct buf *out, struct err *e);

/* Appends the tree as one document, without "---". Readers of YAML 1.1 and 1.2 get the same values:
 * text that one of them might take for something else stands in quotes. With `ascii`, all other
 * characters are escaped. -ENOBUFS, -ENOMEM. */
int json_to_yaml(const struct json *root, bool ascii, struct buf *out);

#endif
