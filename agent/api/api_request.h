/*
 * api_request - the pure half of the API: finding a route, and what requests say in paths,
 * queries and headers. No I/O; every input is from outside.
 */
#ifndef AGENT_API_REQUEST_H
#define AGENT_API_REQUEST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/api/api_merge.h"
#include "common/buf.h"
#include "common/http1.h"
#include "common/ids.h"
#include "common/token.h"

/* -- routes -- */

/* What a route touches: how a token's prefix is held against it. */
enum api_reach {
    API_REACH_ANY,    /* nothing of a job's */
    API_REACH_ALL,    /* everybody's: refused to a token with a prefix */
    API_REACH_JOB,    /* the parameter is a job's name */
    API_REACH_RUN,    /* the parameter is a run's id: the run's job counts */
    API_REACH_WORKER, /* the parameter is a worker's id: its node looks at the worker's job */
    API_REACH_IMAGE,  /* the parameter is a repository's name */
    API_REACH_QUERY,  /* the job in the query, job= */
};

/* How an operation treats a tenant's token. */
enum api_tenant_rule {
    API_TENANT_REFUSED,   /* it is for the operator of the cluster */
    API_TENANT_COMMON,    /* the answer holds nothing of any job */
    API_TENANT_NAMED,     /* the path's parameter must begin with a name of the tenant's */
    API_TENANT_LOOKED_UP, /* the path has an id: what is somebody else's does not exist */
    API_TENANT_FILTERED,  /* the operation keeps to the tenant's own */
};

/* A row of api_routes.h, which describes the members. */
struct api_route {
    const char *method;
    const char *pattern;
    unsigned scopes; /* enum token_scope */
    enum api_reach reach;
    enum api_tenant_rule tenant;
    enum api_merge merge;
    const char *merge_key;
    unsigned wait_ms;   /* how long other nodes may take to answer; 0: the default */
    bool is_hook;       /* the handler checks the signature or the Host header itself */
    bool is_call;       /* it only starts a registered job: the scope call is enough */
    bool shows_data;    /* of a run, or of the whole cluster: the audit records the read */
    bool is_keystrokes; /* input for a terminal: the audit records the session, not each key */
    bool is_write;      /* the members confirm it; a success names the nodes that have not */
};
extern const struct api_route api_routes[];
extern const size_t api_routes_len;

enum { API_PARAM_CAP = 512, API_ALLOW_CAP = 64 };

enum api_found { API_FOUND, API_NO_PATH, API_NO_METHOD, API_BAD_PATH };

struct api_match {
    const struct api_route *route;
    char param[API_PARAM_CAP]; /* the first, decoded; "" when the route has none */
    struct str second;         /* a slice of the path, not decoded; empty when there is none */
    char allow[API_ALLOW_CAP]; /* for API_NO_METHOD and OPTIONS: "GET, HEAD, OPTIONS" */
};

/* path is percent-encoded, as sent. HEAD finds GET's route. A "." or ".." segment, an empty one, a
 * bad escape or an encoded '/' in a one-segment parameter is API_BAD_PATH. */
enum api_found api_route_find(struct str method, struct str path, struct api_match *ret);

/* -- who asks -- */

struct api_hosts {
    char listen[256]; /* host parts, lower case, without brackets */
    char advertise[256];
    bool any_ip; /* listening beyond loopback: an IP literal cannot be a rebound name */
};
/* From "host:port" texts. */
void api_hosts_init(struct api_hosts *h, const char *listen, const char *advertise);
/* May a request for this Host be answered? IP literals of loopback, localhost, and the node's own
 * names: a page whose name was bound to our address later says another one. */
bool api_host_ok(const struct api_hosts *h, struct str host);
/* Is it one of http.names ("a,b")? Ports do not count, on either side. */
bool api_host_named(const char *names, struct str host);
/* Origin: http(s)://HOST[:PORT] with the Host of the request. "null" is foreign. */
bool api_origin_ok(struct str origin, struct str host);

/* What a request under /v2 needs (enum token_scope: one of these). */
unsigned api_registry_scopes(struct str method);
/* May a token with this prefix touch the path under /v2? query: a mount names a second repository.
 * The base path is everybody's, the catalogue nobody's who has a prefix. */
bool api_registry_covers(const char *prefix, struct str path, struct str query);

/* -- headers -- */

/* The seconds of "wait=N" in Prefer headers, or -1. Capped at max. */
int64_t api_prefer_wait(const struct http1_head *head, uint64_t max_s);
enum { API_TYPE_CAP = 128 };
/* Is something else than JSON wanted above all? Not without an Accept, nor with one that takes
 * anything alike. type: what to call the answer. */
bool api_accepts_output(const struct http1_head *head, char type[API_TYPE_CAP]);
/* What a job says of the answer that is its output; 0, "": nothing. Other headers, and values that
 * no header may have, are passed over. */
struct api_response {
    int status;
    char type[API_TYPE_CAP];
    char location[2048];
    char cache[256];
};
void api_response_read(struct str text, struct api_response *ret);
/* 1 to 255 printable ASCII characters? */
bool api_key_ok(struct str key);
/* 1 to 128 of letters, digits and "._:=+/@-"? */
bool api_request_id_ok(struct str id);
/* If-Match: "12" (quotes optional) gives the revision. -EINVAL. */
int api_if_match(struct str value, uint32_t *ret_revision);
/* Is the type JSON (application/json, any +json), parameters ignored? An absent one counts. */
bool api_type_is_json(struct str type);

enum api_range { API_RANGE_WHOLE, API_RANGE_PART, API_RANGE_BAD };
/* One "bytes=" range of a representation of `total` bytes; several or malformed ones are ignored
 * (WHOLE), as RFC 9110 allows; one past the end is BAD (416). */
enum api_range api_range_parse(struct str value, uint64_t total, uint64_t *ret_from,
                               uint64_t *ret_len);

/* -- queries -- */

/* The names that a query may have, NULL-terminated; an unknown one is -EINVAL with the sentence, so
 * that a misspelt filter is no filter. */
int api_query_check(struct str query, const char *const *names, struct err *e);
/* limit=1..1000; 100 when absent. */
int api_query_limit(struct str query, size_t *ret, struct err *e);
/* true for "1", "true", "yes", "" (present without value); false when absent. */
int api_query_flag(struct str query, const char *name, bool *ret, struct err *e);
/* A number in [min, max], `absent` when it is not there. */
int api_query_u64(struct str query, const char *name, uint64_t min, uint64_t max, uint64_t absent,
                  uint64_t *ret, struct err *e);
/* since=: RFC 3339, or a duration before now ("10m"). 0 when absent. */
int api_query_since(struct str query, int64_t now_us, int64_t *ret_us, struct err *e);

/* -- problem documents (RFC 9457) -- */

struct api_field {
    const char *field;
    const char *detail;
};
/* Appends the document. instance and request_id may be NULL; fields_len may be 0. */
void api_problem_write(struct buf *out, int status, const char *code, const char *detail,
                       const char *instance, const char *request_id, const struct api_field *fields,
                       size_t fields_len);

#endif
