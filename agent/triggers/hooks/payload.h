/*
 * payload - parses the body of a web hook, or the data of an event, into the JSON document that
 * conditions see as `payload`. Pure.
 */
#ifndef AGENT_TRIGGERS_HOOKS_PAYLOAD_H
#define AGENT_TRIGGERS_HOOKS_PAYLOAD_H

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

enum { TRIGGER_PAYLOAD_VALUES_MAX = 2000000 };

struct json_limits trigger_payload_get_limits(size_t bytes);
/* Parses JSON (a byte order mark is allowed), or a URL-encoded or multipart form if `type`, the
 * Content-Type, says so; type may be empty. Returns 0, -ENODATA for an empty body, or another -Exxx
 * with a message such as "the payload is not JSON: line 5, column 3: …". */
int trigger_payload_parse(struct str body, struct str type, struct json_doc **ret, struct err *e);
/* The same for a request's body, which gives -EMEDIUMTYPE if it has a Content-Encoding. */
int trigger_payload_parse_body(struct str body, struct str type, bool is_encoded,
                               struct json_doc **ret, struct err *e);
/* Does this error of trigger_payload_parse() mean that there is a payload, which no condition may
 * judge? */
bool trigger_payload_is_unread(const struct err *parsing);

enum { TRIGGER_PAYLOAD_ID_MAX = 16 * 1024 };

/* Writes the values at the JSON pointers, which are one on each line, to the empty buffer out.
 * Returns 0, -ENOENT (a value is missing, null, "" or no scalar) or the buffer's error. */
int trigger_payload_read_id(const struct json *payload, const char *pointers, struct buf *out);
/* Reads a count of bytes, which is a number or a string of digits. False if there is none. */
bool trigger_payload_read_size(const struct json *payload, const char *pointer, uint64_t *ret);

#endif
