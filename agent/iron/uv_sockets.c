/*
 * /2 for a task, on a socket of its sandbox's own loopback. The socket says who calls, and the
 * token shows that the call comes from the task's program, not from an address that somebody has
 * handed to it. No other socket and no node's port knows that token.
 */
#include <errno.h>

#include "agent/iron/uv_iron_internal.h"

struct task_socket {
    struct list link; /* iron.sockets */
    struct iron *iron;
    struct iron_caller caller;
    int fd; /* until the server has it */
    struct http_server *server;
};

static void on_request(void *arg, struct http_req *req)
{
    struct task_socket *s = arg;
    iron_serve(s->iron, req, &s->caller);
}

static void socket_gone(void *arg)
{
    struct task_socket *s = arg;
    struct iron *x = s->iron;

    fd_close(s->fd);
    mem_wipe(s->caller.token, sizeof s->caller.token);
    mem_free(s);
    loop_drop(&x->owner);
}

static void socket_close(struct task_socket *s)
{
    list_remove(&s->link);
    query_forget(s->iron->node, s);
    if (s->server != NULL) {
        http_server_close(s->server, 0, socket_gone, s);
    } else {
        socket_gone(s);
    }
}

/* The project is that of the revision which runs, whatever was applied since. */
static void job_came(void *arg, const struct answer_error *error, const struct job *job,
                     bool created, bool changed)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    struct task_socket *s = arg;
    struct iron_project *p = &s->caller.project;
    const struct http_server_options options = { .connections_max = HTTP_SERVER_SMALL,
                                                 .partial_max = (uint64_t)2 * IRON_BODY_MAX,
                                                 .answers_max = (uint64_t)2 * IRON_BODY_MAX };
    const struct http_server_handler handler = { .on_request = on_request, .arg = s };
    char id[ULID_TEXT_CAP];

    p->of_task = true;
    if (error != NULL || job->iron == NULL || job_iron_read(job, &iron) != 0 ||
        s->caller.token[0] == '\0' || str_copy(p->id, sizeof p->id, str_of(iron.project)) != 0 ||
        str_copy(p->prefix, sizeof p->prefix, str_of(iron.prefix)) != 0 ||
        http_server_start(s->iron->node->loop->uv, fd_take(&s->fd), &options, &handler, &s->server,
                          NULL) != 0) {
        log_warn("run %s gets no answers on its socket", base_id_text(s->caller.run, id));
        socket_close(s);
    }
}

static void began(void *arg, const struct run *run, const struct job *job, int fd)
{
    struct iron *x = arg;
    struct task_socket *s = base_new(sizeof *s, "a task's socket");

    s->iron = x;
    s->fd = fd;
    s->caller.run = run->id;
    executor_task_token(x->node, run->id, run->attempt, s->caller.token);
    list_push_back(&x->sockets, &s->link);
    loop_hold(&x->owner);
    if (job != NULL) {
        job_came(s, NULL, job, false, false);
    } else {
        node_job_get(x->node, str_of(run->job), run->revision, job_came, s);
    }
}

static void ended(void *arg, struct ulid run)
{
    struct iron *x = arg;

    LIST_EACH_SAFE (l, &x->sockets) {
        struct task_socket *s = LIST_ITEM(l, struct task_socket, link);
        if (ulid_eq(s->caller.run, run)) {
            socket_close(s);
        }
    }
}

void iron_sockets_start(struct iron *x)
{
    const struct executor_tasks tasks = { .began = began, .ended = ended, .arg = x };

    list_init(&x->sockets);
    executor_set_tasks(x->node, &tasks);
}

/* The sandboxes keep their sockets: calls wait there for the next agent process. */
void iron_sockets_stop(struct iron *x)
{
    executor_set_tasks(x->node, NULL);
    LIST_EACH_SAFE (l, &x->sockets) {
        socket_close(LIST_ITEM(l, struct task_socket, link));
    }
}
