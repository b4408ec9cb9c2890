/*
 * Routes a request to /2. The check that an id in the path belongs to the project is made here, for
 * all routes. The numbers are the error statuses of each step:
 *
 *   token ─401─> route ─404, 405─> scope ─403─> body ─400, 406─> the id's object ─404─> operation
 */
#include <errno.h>

#include "agent/iron/uv_iron_internal.h"

enum names { NOTHING, CODE, TASK, SCHEDULE }; /* the kind of object that the path's id names */

enum route_body {
    DROPPED,
    ANY_JSON,   /* parsed as JSON, whatever the Content-Type */
    TYPED_JSON, /* JSON; any other Content-Type gets 406 */
    OWN,        /* the operation reads the body itself */
};

struct iron_route {
    const char *method;
    const char *pattern; /* the path after "/2/"; "{p}" is the project's id, "{}" an object's id */
    unsigned scope;
    enum names names;
    enum route_body body;
    iron_step_fn *op;
};

#define P "projects/{p}"

static const struct iron_route routes[] = {
    { "GET", "projects", TOKEN_READ, NOTHING, DROPPED, iron_project_list },
    /* Any token may get a project, because the `iron` CLI does so before every command. */
    { "GET", P, 0, NOTHING, DROPPED, iron_project_get },
    { "GET", P "/codes", TOKEN_READ, NOTHING, DROPPED, iron_code_list },
    { "POST", P "/codes", TOKEN_APPLY, NOTHING, OWN, iron_code_upload },
    { "GET", P "/codes/{}", TOKEN_READ, CODE, DROPPED, iron_code_get },
    { "DELETE", P "/codes/{}", TOKEN_APPLY, CODE, DROPPED, iron_code_delete },
    { "GET", P "/codes/{}/revisions", TOKEN_READ, CODE, DROPPED, iron_code_revisions },
    { "GET", P "/codes/{}/stats", TOKEN_READ, CODE, DROPPED, iron_code_stats },
    { "GET", P "/codes/{}/download", TOKEN_READ, CODE, DROPPED, iron_code_download },
    { "POST", P "/codes/{}/pause_task_queue", TOKEN_APPLY, CODE, DROPPED, iron_code_pause },
    { "POST", P "/codes/{}/resume_task_queue", TOKEN_APPLY, CODE, DROPPED, iron_code_resume },
    { "POST", P "/codes/{}/cancel_all", TOKEN_SUBMIT, CODE, DROPPED, iron_code_cancel_all },
    { "GET", P "/tasks", TOKEN_READ, NOTHING, DROPPED, iron_task_list },
    { "POST", P "/tasks", TOKEN_SUBMIT, NOTHING, TYPED_JSON, iron_task_queue },
    { "POST", P "/tasks/webhook", TOKEN_SUBMIT, NOTHING, OWN, iron_task_webhook },
    { "GET", P "/tasks/{}", TOKEN_READ, TASK, DROPPED, iron_task_get },
    { "GET", P "/tasks/{}/log", TOKEN_READ, TASK, DROPPED, iron_task_log },
    { "GET", P "/tasks/{}/outlog", TOKEN_READ, TASK, DROPPED, iron_task_outlog },
    { "POST", P "/tasks/{}/cancel", TOKEN_SUBMIT, TASK, DROPPED, iron_task_cancel },
    { "POST", P "/tasks/{}/progress", TOKEN_SUBMIT, TASK, ANY_JSON, iron_task_progress },
    { "POST", P "/tasks/{}/retry", TOKEN_SUBMIT, TASK, ANY_JSON, iron_task_retry },
    { "GET", P "/schedules", TOKEN_READ, NOTHING, DROPPED, iron_schedule_list },
    { "POST", P "/schedules", TOKEN_APPLY, NOTHING, TYPED_JSON, iron_schedule_create },
    { "GET", P "/schedules/{}", TOKEN_READ, SCHEDULE, DROPPED, iron_schedule_get },
    { "PUT", P "/schedules/{}", TOKEN_APPLY, SCHEDULE, ANY_JSON, iron_schedule_put },
    { "POST", P "/schedules/{}/cancel", TOKEN_APPLY, SCHEDULE, DROPPED, iron_schedule_cancel },
    { "POST", P "/credentials", TOKEN_ADMIN, NOTHING, ANY_JSON, iron_credentials },
    { "GET", "stacks", TOKEN_READ, NOTHING, DROPPED, iron_stack_list },
    { "GET", "clusters", TOKEN_READ, NOTHING, DROPPED, iron_cluster_list },
    { "GET", "clusters/{}", TOKEN_READ, NOTHING, DROPPED, iron_cluster_get },
    { "GET", "clusters/{}/stats", TOKEN_READ, NOTHING, DROPPED, iron_cluster_stats },
};

static const struct iron_route cluster_change = { .op = iron_cluster_change };

/* ---- finding the route ---- */

static bool pattern_fits(const char *pattern, struct str path, struct str *ret_project,
                         struct str *ret_id)
{
    struct str rest = str_of(pattern);
    struct str want;
    struct str have;

    *ret_project = *ret_id = STR("");
    while (str_split(&rest, '/', &want)) {
        if (!str_split(&path, '/', &have) || have.n == 0) {
            return false;
        }
        if (str_starts(want, "{")) {
            *(str_eqs(want, "{p}") ? ret_project : ret_id) = have;
        } else if (!str_eq(want, have)) {
            return false;
        }
    }
    return path.n == 0;
}

/* Validates the path's ids and copies them into c. Returns false after it has sent an error
 * response. */
static bool take_ids(struct iron_call *c, struct str project, struct str id)
{
    size_t n = 0;

    if (c->project.of_task && project.n != 0 && !str_eqs(project, c->project.id)) {
        iron_say(c, 403, "a task's token is for its own project, %s", c->project.id);
    } else if (project.n != 0 && !job_iron_project_ok(project)) {
        iron_say(c, 400, "a project's id has 1 to %d letters, digits, '.', '_', '-'",
                 JOB_IRON_PROJECT_MAX);
    } else if (id.n != 0 && http1_unescape(id, c->id, sizeof c->id, &n) != 0) {
        iron_say(c, 404, "nothing has the id '%.*s'", STR_ARG(str_slice(id, 0, 80)));
    } else {
        return project.n == 0 || str_copy(c->project.id, sizeof c->project.id, project) == 0;
    }
    return false;
}

/* Sets c->route. Returns false after it has sent an error response. */
static bool find_route(struct iron_call *c)
{
    const struct str path = str_slice(c->head->path, strlen("/2/"), SIZE_MAX);
    const struct str method = c->head->method;
    AUTO_BUF struct buf allow = BUF_INIT(64);
    struct str project;
    struct str id;

    for (size_t i = 0; i < ARRAY_LEN(routes); i++) {
        if (!pattern_fits(routes[i].pattern, path, &project, &id)) {
            continue;
        }
        if (str_eqs(method, routes[i].method)) {
            c->route = &routes[i];
            return take_ids(c, project, id);
        }
        (void)buf_addf(&allow, "%s%s", allow.len != 0 ? ", " : "", routes[i].method);
    }
    if ((str_eqs(path, "clusters") || str_starts(path, "clusters/")) &&
        (allow.len == 0 || str_among(method, "POST PUT DELETE"))) {
        c->route = &cluster_change;
        return true;
    }
    if (allow.len != 0) {
        http_res_header(c->req, "Allow", buf_cstr(&allow));
        iron_say(c, 405, "method not allowed; use %s", buf_cstr(&allow));
    } else {
        iron_say(c, 404, "IronWorker's API has no such path");
    }
    return false;
}

/* ---- authentication ---- */

/* Copies the token from the Authorization header, or else from the query. dst is "" if there is
 * none. */
static void token_text(const struct http1_head *head, char *dst, size_t cap)
{
    struct str rest = http1_header(head, "Authorization");
    struct str scheme = STR("");

    (void)str_split(&rest, ' ', &scheme);
    rest = str_trim(rest);
    if (rest.n != 0 &&
        (str_ieqs(scheme, "OAuth") || str_ieqs(scheme, "JWT") || str_ieqs(scheme, "Bearer"))) {
        (void)str_copy(dst, cap, str_slice(rest, 0, cap - 1));
    } else if (http1_query(head->query, "oauth", 0, dst, cap) != 0 &&
               http1_query(head->query, "jwt", 0, dst, cap) != 0) {
        dst[0] = '\0';
    }
}

static int task_token(struct iron_call *c, struct str text, const struct api_run_caller *caller,
                      struct err *e)
{
    if (text.n != TOKEN_TEXT_LEN || !mem_equal_ct(text.p, caller->token, TOKEN_TEXT_LEN)) {
        return err_say(e, -EACCES,
                       "this socket takes only the token that the task was given as IRON_TOKEN: "
                       "remove IRON_TOKEN from the code's env_vars, or set IRON_HOST there, too");
    }
    c->token = (struct token){ .name = "task", .scopes = TOKEN_READ | TOKEN_SUBMIT };
    _Static_assert(sizeof c->project.id == sizeof caller->project, "the same ids");
    c->project.of_task = true;
    memcpy(c->project.id, caller->project, sizeof c->project.id);
    memcpy(c->project.prefix, caller->prefix, sizeof c->project.prefix);
    c->caller = caller->run;
    return 0;
}

/* Authenticates the request. Returns false after it has sent an error response. */
static bool find_token(struct iron_call *c, const struct api_run_caller *caller)
{
    char text[256];
    struct err e = { 0 };

    token_text(c->head, text, sizeof text);
    const int rc = caller != NULL
                       ? task_token(c, str_of(text), caller, &e)
                       : api_token_find(c->iron->api, c->req, str_of(text), &c->token, &e);
    if (rc == 0 && caller == NULL && c->token.name[0] != '\0') {
        (void)str_copy(c->token_text, sizeof c->token_text, str_of(text));
        memcpy(c->project.prefix, c->token.prefix, sizeof c->project.prefix);
        http_req_set_user(c->req, c->token.name);
    }
    mem_wipe(text, sizeof text);
    if (rc != 0) {
        http_res_header(c->req, "WWW-Authenticate", "OAuth realm=\"agent\"");
        iron_say(c, 401, "%s", err_text(&e));
    }
    return rc == 0;
}

static bool scope_may(struct iron_call *c)
{
    AUTO_BUF struct buf scope = BUF_INIT(64);

    const bool is_call = c->route->op == iron_task_queue || c->route->op == iron_task_webhook;
    if (token_has(&c->token, c->route->scope | (is_call ? TOKEN_CALL : 0U))) {
        return true;
    }
    token_scopes_write(&scope, c->route->scope);
    iron_say(c, 403, "this needs a token with the scope %s, which '%s' lacks", buf_cstr(&scope),
             c->token.name);
    return false;
}

/* ---- calling the operation ---- */

static void find_object(struct iron_call *c)
{
    const enum names names = c->route->names;

    if (names == TASK) {
        iron_find_task(c, c->route->op);
    } else if (names == NOTHING || (names == CODE ? iron_find_code_id(c) : iron_find_schedule(c))) {
        c->route->op(c);
    }
}

static uint64_t body_max(const struct iron_call *c)
{
    return c->route->body == DROPPED ? 4096 : IRON_BODY_MAX;
}

static void body_came(void *arg, struct http_req *req, int status, struct str body)
{
    struct iron_call *c = arg;

    if (iron_body_ok(c, status, body_max(c)) &&
        (c->route->body == DROPPED || iron_body_parse(c, body))) {
        find_object(c);
    }
}

void iron_handle(struct iron *x, struct http_req *req, const struct api_run_caller *caller)
{
    struct iron_call *c = iron_call_new(x, req);

    if (!str_starts(c->head->path, "/2/")) {
        iron_say(c, 404, "only IronWorker is served here, under /2; IronMQ and IronCache are not");
        return;
    }
    if (x->stopped) {
        iron_say(c, 503, "the node is stopping");
        return;
    }
    if (!find_token(c, caller) || !find_route(c) || !scope_may(c)) {
        return;
    }
    struct str rest = http1_header(c->head, "Content-Type");
    struct str type = STR("");
    (void)str_split(&rest, ';', &type);
    if (c->route->body == TYPED_JSON && !str_ieqs(str_trim(type), "application/json")) {
        iron_say(c, 406, "Content-Type must be application/json");
    } else if (c->route->body == OWN) {
        find_object(c);
    } else {
        http_req_read_all(req, body_max(c), body_came, c);
    }
}
