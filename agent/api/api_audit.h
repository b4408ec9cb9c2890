/*
 * api_audit - formats the records of the audit trail, and matches them against a search filter.
 * Pure.
 *
 * A record is one line of JSON, always with the same members, and `subject` for a JWT. It begins
 * with its id, a ULID, so that a search can skip a line without parsing it.
 */
#ifndef AGENT_API_API_AUDIT_H
#define AGENT_API_API_AUDIT_H

#include "common/ids.h"
#include "common/json.h"
#include "common/token.h"

enum { API_AUDIT_LINE_MAX = 8192, API_AUDIT_PATH_MAX = 300 };

/* What a request did. The first two kinds are called acts. */
enum api_audit_kind {
    API_AUDIT_CHANGE, /* it needed the scope apply or push */
    API_AUDIT_ADMIN,  /* it needed the scope admin, join or secrets */
    API_AUDIT_CALL,   /* it read, started or cancelled runs, or it was rejected */
};

struct api_audit_record {
    enum api_audit_kind kind; /* selects the record's file; it is not in the line */
    struct ulid id;
    int64_t at_us;
    const char *node;
    const char *token, *prefix; /* the caller's token name and prefix; "": none */
    struct str subject;         /* the claim `sub` of the caller's JWT; empty: none */
    const char *from;
    const char *via;         /* the member that forwarded the request, if TLS proves it; else "" */
    struct str method, path; /* without the query, which may hold a token */
    int status;
    struct str made; /* the path of the resource that the request created */
};
/* Appends the record as one line, including the newline. */
void api_audit_write(struct buf *out, const struct api_audit_record *r);

/* The criteria of a search in the audit trail. Empty strings and zeros match every record. */
struct api_audit_filter {
    char token[TOKEN_NAME_CAP];
    char method[16];
    char text[API_AUDIT_PATH_MAX + 1]; /* must be a substring of `path` or of `made` */
    int64_t since_us;
    struct ulid before;
    size_t limit;
};
/* Reads a line's id. Returns false if the line is not a record, as can happen after a power cut. */
bool api_audit_id(struct str line, struct ulid *ret);
/* Returns true if the record in `line` matches the filter's token, method and text. The caller
 * applies since_us, before and limit, using the record's id. */
bool api_audit_matches(const struct api_audit_filter *f, struct str line);

#endif
