/*
 * api_request - the pure half of the API: finds routes, and parses paths, queries and headers. No
 * I/O; all input is untrusted.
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

/* What a route accesses. This decides how a token's prefix is checked. */
enum api_reach {
    API_REACH_ANY,    /* no data of any job */
    API_REACH_ALL,    /* data of all jobs: refused to a token with a prefix */
    API_REACH_JOB,    /* the parameter is a job's name */
    API_REACH_RUN,    /* the parameter is a run's id: the run's job is checked */
    API_REACH_WORKER, /* the parameter is a worker's id: its node checks the worker's job */
    API_REACH_IMAGE,  /* the parameter is a repository's name */
    API_REACH_QUERY,  /* the query's job= is checked */
};

/* How an operation treats a tenant's token. */
enum api_tenant_rule {
    API_TENANT_REFUSED,   /* only for the cluster's operator */
    API_TENANT_COMMON,    /* allowed: the response has no data of any job */
    API_TENANT_NAMED,     /* the path's parameter must begin with the tenant's prefix */
    API_TENANT_LOOKED_UP, /* the path has an id; another tenant's id gives 404 */
    API_TENANT_FILTERED,  /* the handler limits the result to the tenant's data */
};

/* One route of the API. The comment at the top of api_routes.h describes the members. */
struct api_route {
    const char *method;
    const char *pattern;
    unsigned scopes; /* enum token_scope */
    enum api_reach reach;
    enum api_tenant_rule tenant;
    enum api_merge merge;
    const char *merge_key;
    unsigned wait_ms;   /* how long to wait for other nodes' responses; 0: the default */
    bool is_hook;       /* the handler checks the signature or the Host header itself */
    bool is_call;       /* it only starts a registered job, so the scope "call" suffices */
    bool is_preview;    /* it changes nothing, so the scope "read" suffices */
    bool has_dry_run;   /* with the query parameter dry_run it is a preview */
    bool shows_data;    /* it returns a run's or the cluster's data, so reads are audited */
    bool is_keystrokes; /* input for a terminal: the audit records the session, not each key */
    /* It changes the shared table, and the members confirm that. The response's Agent-Missing
     * header lists those that have not. */
    bool is_write;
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

/* Finds the route for a path, which is percent-encoded as it was sent. HEAD finds GET's route. A
 * "." or ".." segment, an empty segment, a bad escape or an encoded '/' in a one-segment parameter
 * gives API_BAD_PATH. A web hook's POST route takes all other methods too. */
enum api_found api_route_find(struct str method, struct str path, struct api_match *ret);

/* Is this request to the route a preview? route may be NULL. */
bool api_route_is_preview(const struct api_route *route, struct str query);

/* -- Host, Origin and registry access -- */

struct api_hosts {
    char listen[256]; /* host parts, lower case, without brackets */
    char advertise[256];
    bool any_ip; /* the node listens beyond loopback, so any IP literal is accepted */
};
/* Initializes h from two "host:port" strings. */
void api_hosts_init(struct api_hosts *h, const char *listen, const char *advertise);
/* Checks the Host header against DNS rebinding. It accepts localhost, the node's own names, and IP
 * literals (of loopback only, unless any_ip is set). */
bool api_host_ok(const struct api_hosts *h, struct str text);
/* Returns true if the host is in the comma-separated list http.names. Ports are ignored on both
 * sides. */
bool api_host_named(const char *names, struct str text);
/* Returns true if Origin is http(s)://HOST[:PORT] with the request's Host. "null" is refused. */
bool api_origin_ok(struct str origin, struct str host);

/* Returns the scopes (enum token_scope) of which a request under /v2 needs at least one. */
unsigned api_registry_scopes(struct str method);
/* Returns true if a token with this prefix may access the path under /v2. The query matters because
 * a blob mount names a second repository. The base path is open to all, and the catalogue to no
 * token with a prefix. */
bool api_registry_covers(const char *prefix, struct str path, struct str query);

/* -- headers -- */

/* Returns N from "Prefer: wait=N", in seconds and at most max_s, or -1 if there is no such header.
 */
int64_t api_prefer_wait(const struct http1_head *head, uint64_t max_s);
enum { API_TYPE_CAP = 128 };
/* Returns true if Accept prefers some other type to JSON, and stores the response's content type in
 * `type`. Returns false without an Accept header, or if it ranks JSON equally. */
bool api_accepts_output(const struct http1_head *head, char type[API_TYPE_CAP]);
/* The status and headers that a job sets for a response whose body is its output; 0 or "": not set.
 * Other headers and invalid values are ignored. */
struct api_response {
    int status;
    char type[API_TYPE_CAP];
    char location[2048];
    char cache[256];
};
void api_response_read(struct str text, struct api_response *ret);
/* Checks an idempotency key: 1 to 255 printable ASCII characters. */
bool api_key_ok(struct str key);
/* Checks a request id: 1 to 128 letters, digits and "._:=+/@-". */
bool api_request_id_ok(struct str id);
/* Parses the revision in an If-Match value such as "12" (quotes optional). Returns 0 or -EINVAL. */
int api_if_match(struct str value, uint32_t *ret_revision);
/* Returns true if the content type is application/json, ends with +json, or is absent. Its
 * parameters are ignored. */
bool api_type_is_json(struct str type);

enum api_range { API_RANGE_WHOLE, API_RANGE_PART, API_RANGE_BAD };
/* Parses one "bytes=" range for a body of `total` bytes. Multiple or malformed ranges are ignored
 * (WHOLE), as RFC 9110 allows. A range past the end is BAD (416). */
enum api_range api_range_parse(struct str value, uint64_t total, uint64_t *ret_from,
                               uint64_t *ret_len);

/* -- queries -- */

/* Returns -EINVAL with a message if the query has a parameter that is not in the NULL-terminated
 * `names`, so that a misspelt filter is not silently ignored. */
int api_query_check(struct str query, const char *const *names, struct err *e);
/* Reads the query parameter `limit`: 1 to 1000, and 100 if it is absent. */
int api_query_limit(struct str query, size_t *ret, struct err *e);
/* Reads a boolean query parameter: true for "1", "true", "yes" or no value; false if it is absent.
 */
int api_query_flag(struct str query, const char *name, bool *ret, struct err *e);
/* Reads a query parameter that is a number in [min, max]. *ret is `absent` if it is not there. */
int api_query_u64(struct str query, const char *name, uint64_t min, uint64_t max, uint64_t absent,
                  uint64_t *ret, struct err *e);
/* Reads the query parameter `since`: an RFC 3339 time, or a duration before now ("10m"). *ret_us is
 * 0 if it is absent. */
int api_query_since(struct str query, int64_t now_us, int64_t *ret_us, struct err *e);

/* -- problem documents (RFC 9457) -- */

struct api_field {
    const char *field;
    const char *detail;
};
/* Appends the JSON body of an error response. instance and request_id may be NULL; fields_len may
 * be 0. */
void api_problem_write(struct buf *out, int status, const char *code, const char *detail,
                       const char *instance, const char *request_id, const struct api_field *fields,
                       size_t fields_len);

#endif
