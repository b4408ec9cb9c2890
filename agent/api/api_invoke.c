/* Requests and errors of AWS Lambda's Invoke API. */
#include "agent/api/api_invoke.h"

#include <errno.h>

#include "agent/api/api_request.h"
#include "common/insist.h"
#include "common/json.h"

bool api_invoke_is_path(struct str path)
{
    static const char form[] = "/dddd-dd-dd/";
    bool fits = path.n >= sizeof form - 1;

    for (size_t i = 0; fits && i < sizeof form - 1; i++) {
        fits = form[i] == 'd' ? path.p[i] >= '0' && path.p[i] <= '9' : path.p[i] == form[i];
    }
    return fits;
}

bool api_invoke_may_be_json(struct str begin)
{
    begin = str_trim(begin);
    return begin.n == 0 || str_find(STR("{[\""), begin.p[0]) >= 0;
}

/* -- requests -- */

bool api_invoke_name(struct str name, struct str *ret_job, struct str *ret_qualifier)
{
    struct str fields[8] = { 0 }; /* arn:aws:lambda:REGION:ACCOUNT:function:JOB:QUALIFIER */
    size_t n = 0;

    if (name.n == 0 || str_ends(name, ":")) {
        return false;
    }
    while (name.n != 0 && n < ARRAY_LEN(fields)) {
        (void)str_split(&name, ':', &fields[n++]);
    }
    bool arn = n >= 7 && str_eqs(fields[0], "arn") && str_eqs(fields[2], "lambda");
    size_t at = arn ? 6 : n > 2 ? 2 : 0;
    if (name.n != 0 || n > at + 2 || (at > 0 && !str_eqs(fields[at - 1], "function")) ||
        fields[at].n == 0) {
        return false;
    }
    *ret_job = fields[at];
    *ret_qualifier = fields[at + 1];
    return true;
}

int api_invoke_wishes(const struct http1_head *head, struct api_invoke_wishes *ret, struct err *e)
{
    struct str type = http1_header(head, "X-Amz-Invocation-Type");
    struct str log = http1_header(head, "X-Amz-Log-Type");
    struct api_invoke_wishes w = { .key = http1_header(head, "Idempotency-Key") };

    if (str_eqs(type, "Event")) {
        w.type = API_INVOKE_EVENT;
    } else if (str_eqs(type, "DryRun")) {
        w.type = API_INVOKE_DRY_RUN;
    } else if (type.p != NULL && !str_eqs(type, "RequestResponse")) {
        return err_say(e, -EINVAL,
                       "X-Amz-Invocation-Type must be RequestResponse, Event or DryRun");
    }
    if (log.p != NULL && !str_eqs(log, "Tail") && !str_eqs(log, "None")) {
        return err_say(e, -EINVAL, "X-Amz-Log-Type must be None or Tail");
    }
    w.tail = w.type == API_INVOKE_WAITS && str_eqs(log, "Tail");
    if (w.key.p == NULL) {
        w.key = http1_header(head, "amz-sdk-invocation-id");
    }
    if (w.key.p != NULL && !api_key_ok(w.key)) {
        return err_say(e, -EINVAL,
                       "amz-sdk-invocation-id and Idempotency-Key take 1 to 255 printable "
                       "characters");
    }
    *ret = w;
    return 0;
}

int api_invoke_revision(struct str qualifier, struct str query, uint32_t *ret, struct err *e)
{
    static const char *const names[] = { "Qualifier", NULL };
    char text[129];
    uint64_t revision = 0;

    int rc = api_query_check(query, names, e);
    if (rc != 0) {
        return rc;
    }
    rc = http1_query(query, "Qualifier", 0, text, sizeof text);
    if (rc != 0 && rc != -ENOENT) {
        return err_say(e, -EINVAL, "query parameter 'Qualifier' is not valid");
    }
    if (rc == 0 && qualifier.n != 0 && !str_eqs(qualifier, text)) {
        return err_say(e, -EINVAL, "the function's name and ?Qualifier= name different versions");
    }
    qualifier = rc == 0 ? str_of(text) : qualifier;
    if (qualifier.n != 0 && !str_eqs(qualifier, "$LATEST") &&
        str_u64_in(qualifier, 1, UINT32_MAX, &revision) != 0) {
        return err_say(e, -ENOENT,
                       "the qualifier must be $LATEST or the job's current revision number: "
                       "jobs have no aliases");
    }
    *ret = (uint32_t)revision;
    return 0;
}

/* -- errors -- */

static const char what_exists[] =
    "of Lambda's API only Invoke exists here (POST /2015-03-31/functions/NAME/invocations), "
    "without response streaming; create and list jobs with 'agent apply' and 'agent jobs', or "
    "through /v1/jobs";

static bool is_unknown_operation(const char *code)
{
    return str_among(str_of(code), "not_found method_not_allowed");
}

static struct api_invoke_error error_of(int status, const char *code)
{
    static const struct api_invoke_error by_status[] = {
        { 401, "UnrecognizedClientException" },   { 403, "AccessDeniedException" },
        { 404, "ResourceNotFoundException" },     { 409, "ResourceConflictException" },
        { 410, "ResourceNotFoundException" },     { 413, "RequestTooLargeException" },
        { 415, "UnsupportedMediaTypeException" }, { 429, "TooManyRequestsException" },
    };

    /* Report both of these errors as 429: AWS's SDKs then wait and retry, which is the right
     * reaction. */
    if (str_among(str_of(code), "queue_full idempotency_in_flight")) {
        status = 429;
    }
    if (is_unknown_operation(code)) {
        return (struct api_invoke_error){ status, "UnknownOperationException" };
    }
    for (size_t i = 0; i < ARRAY_LEN(by_status); i++) {
        if (by_status[i].status == status) {
            return by_status[i];
        }
    }
    return status >= 500 ? (struct api_invoke_error){ status, "ServiceException" }
                         : (struct api_invoke_error){ 400, "InvalidParameterValueException" };
}

struct api_invoke_error api_invoke_error(struct buf *out, int status, const char *code,
                                         const char *detail)
{
    struct api_invoke_error error = error_of(status, code);
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "Type", error.status >= 500 ? "Service" : "User");
    json_kv_cstr(&w, "message", is_unknown_operation(code) ? what_exists : detail);
    json_w_end(&w);
    return error;
}
