/*
 * api_audit - a record of the audit trail, and which records a search wants. Pure.
 *
 * A record is one line of JSON with the same members each time. It begins with its id, a ULID, so
 * that a search can pass over a line without parsing it.
 */
#ifndef AGENT_API_API_AUDIT_H
#define AGENT_API_API_AUDIT_H

#include "common/ids.h"
#include "common/json.h"
#include "common/token.h"

enum { API_AUDIT_LINE_MAX = 8192, API_AUDIT_PATH_MAX = 300 };

struct api_audit_record {
    struct ulid id;
    int64_t at_us;
    const char *node;
    const char *token, *prefix; /* the caller's; "": none */
    const char *from;
    const char *via; /* the member that passed the request on; "": none, or it is not proven */
    struct str method, path; /* without the query, which may hold a token */
    int status;
    struct str made; /* the path of what the act has made */
};
/* Appends the line, with its end. */
void api_audit_write(struct buf *out, const struct api_audit_record *r);

/* Empty texts and zeros ask for nothing. */
struct api_audit_filter {
    char token[TOKEN_NAME_CAP];
    char method[16];
    char text[API_AUDIT_PATH_MAX + 1]; /* is a part of `path` or of `made` */
    int64_t since_us;
    struct ulid before;
    size_t limit;
};
/* False: the line is no record, as the last one may be after a power cut. */
bool api_audit_id(struct str line, struct ulid *ret);
/* since_us, before and limit are for the caller, who has the id. */
bool api_audit_matches(const struct api_audit_filter *f, struct str line);

#endif
