/*
 * floor - the least that a durable call of a worker can cost: HTTP in, one hand-over by Lambda's
 * Runtime API, one SQLite row in a group commit on a second thread, HTTP out. It has no sandbox,
 * keeps no log and measures nothing.
 *
 *   floor PORT DATABASE WORKERS PROGRAM
 *
 * It listens on loopback, starts PROGRAM so many times, and prints a line when it is ready. A GET
 * is a worker that asks for a payload, that worker's next request is its answer, and any other
 * request is a call. A caller must not hang up before its answer.
 */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <sqlite3.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>

#include "tests/bench/message.h"

enum { RECORD_BYTES = 1200 /* about a run's record */, EVENTS_MAX = 128, CONNS_MAX = 1024 };

struct conn {
    int fd;
    struct conn *next;   /* in a queue, or among the idle workers */
    struct conn *caller; /* of the payload that this worker has */
    struct message in;
    size_t body_len;
    char row[RECORD_BYTES + MESSAGE_MAX]; /* a record, then the payload or the answer */
};

struct queue {
    struct conn *first, *last;
};

struct server {
    int epoll, listener, wake;
    struct conn *conns[CONNS_MAX]; /* by descriptor */
    struct conn *idle;             /* workers, the latest first */
    struct queue waiting;          /* callers without a worker */
    sqlite3 *db;                   /* the store thread's */
    pthread_mutex_t lock;          /* of the rest */
    pthread_cond_t work;
    struct queue to_store, stored;
};

static void queue_push(struct queue *q, struct conn *c)
{
    c->next = NULL;
    if (q->first == NULL) {
        q->first = c;
    } else {
        q->last->next = c;
    }
    q->last = c;
}

static struct conn *queue_pop(struct queue *q)
{
    struct conn *c = q->first;

    if (c != NULL) {
        q->first = c->next;
    }
    return c;
}

/* ---- the store thread ---- */

static sqlite3_stmt *prepare(sqlite3 *db, const char *sql)
{
    sqlite3_stmt *statement = NULL;

    message_need(sqlite3_prepare_v2(db, sql, -1, &statement, NULL) == SQLITE_OK, sql);
    return statement;
}

static void execute(sqlite3_stmt *statement)
{
    message_need(sqlite3_step(statement) == SQLITE_DONE, "floor: write the database");
    (void)sqlite3_reset(statement);
}

static void *store(void *arg)
{
    struct server *s = arg;
    sqlite3_stmt *begin = prepare(s->db, "BEGIN IMMEDIATE");
    sqlite3_stmt *insert = prepare(s->db, "INSERT INTO run(row) VALUES(?)");
    sqlite3_stmt *commit = prepare(s->db, "COMMIT");

    for (;;) {
        pthread_mutex_lock(&s->lock);
        while (s->to_store.first == NULL) {
            pthread_cond_wait(&s->work, &s->lock);
        }
        struct queue group = s->to_store;
        s->to_store.first = NULL;
        pthread_mutex_unlock(&s->lock);

        execute(begin);
        for (const struct conn *c = group.first; c != NULL; c = c->next) {
            (void)sqlite3_bind_blob64(insert, 1, c->row, RECORD_BYTES + c->body_len, SQLITE_STATIC);
            execute(insert);
        }
        execute(commit);

        pthread_mutex_lock(&s->lock);
        while (group.first != NULL) {
            queue_push(&s->stored, queue_pop(&group));
        }
        pthread_mutex_unlock(&s->lock);
        (void)eventfd_write(s->wake, 1);
    }
    return NULL;
}

static void store_start(struct server *s, const char *path)
{
    static const char schema[] = "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL;"
                                 "CREATE TABLE run(id INTEGER PRIMARY KEY, row BLOB)";
    pthread_t thread;

    message_need(sqlite3_open(path, &s->db) == SQLITE_OK &&
                     sqlite3_exec(s->db, schema, NULL, NULL, NULL) == SQLITE_OK,
                 path);
    message_need(pthread_create(&thread, NULL, store, s) == 0, "floor: start a thread");
}

/* ---- the loop ---- */

static void watch(const struct server *s, int fd)
{
    struct epoll_event event = { .events = EPOLLIN, .data.fd = fd };

    message_need(epoll_ctl(s->epoll, EPOLL_CTL_ADD, fd, &event) == 0, "floor: epoll_ctl");
}

static void send_body(int fd, const struct conn *caller)
{
    message_send(fd, "HTTP/1.1 200 OK\r\nLambda-Runtime-Aws-Request-Id: 1",
                 caller->row + RECORD_BYTES, caller->body_len);
}

static void keep_body(struct conn *caller, const struct message *m)
{
    memcpy(caller->row + RECORD_BYTES, m->body, m->body_len);
    caller->body_len = m->body_len;
}

static void on_request(struct server *s, struct conn *c)
{
    if (c->in.text[0] == 'G') {
        c->next = s->idle;
        s->idle = c;
    } else if (c->caller == NULL) {
        keep_body(c, &c->in);
        queue_push(&s->waiting, c);
    } else {
        keep_body(c->caller, &c->in);
        pthread_mutex_lock(&s->lock);
        queue_push(&s->to_store, c->caller);
        pthread_mutex_unlock(&s->lock);
        pthread_cond_signal(&s->work);
        c->caller = NULL;
        message_send(c->fd, "HTTP/1.1 202 Accepted", "{}", 2);
    }
}

static void on_readable(struct server *s, struct conn *c)
{
    if (!message_read(c->fd, &c->in)) {
        s->conns[c->fd] = NULL;
        (void)close(c->fd);
        free(c);
    } else if (c->in.body != NULL) {
        on_request(s, c);
    }
}

static void on_connection(struct server *s)
{
    int fd = accept4(s->listener, NULL, NULL, SOCK_CLOEXEC);
    struct conn *c = calloc(1, sizeof *c);

    message_need(fd >= 0 && fd < CONNS_MAX && c != NULL, "floor: accept");
    c->fd = fd;
    s->conns[fd] = c;
    watch(s, fd); /* NOLINT(clang-analyzer-unix.Malloc): c is in s->conns */
}

static void on_stored(struct server *s)
{
    eventfd_t count = 0;

    (void)eventfd_read(s->wake, &count);
    pthread_mutex_lock(&s->lock);
    const struct conn *first = s->stored.first;
    s->stored.first = NULL;
    pthread_mutex_unlock(&s->lock);
    for (const struct conn *c = first; c != NULL; c = c->next) {
        send_body(c->fd, c);
    }
}

static void on_event(struct server *s, int fd)
{
    if (fd == s->listener) {
        on_connection(s);
    } else if (fd == s->wake) {
        on_stored(s);
    } else {
        on_readable(s, s->conns[fd]);
    }
    while (s->idle != NULL && s->waiting.first != NULL) {
        struct conn *worker = s->idle;
        s->idle = worker->next;
        worker->caller = queue_pop(&s->waiting);
        send_body(worker->fd, worker->caller);
    }
}

static int listen_on(const char *port)
{
    struct sockaddr_in addr = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    message_need(fd >= 0, "floor: socket");
    addr.sin_port = htons((uint16_t)strtoul(port, NULL, 10));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){ 1 }, sizeof(int));
    message_need(bind(fd, (struct sockaddr *)&addr, sizeof addr) == 0 && listen(fd, CONNS_MAX) == 0,
                 "floor: listen");
    return fd;
}

/* The workers end with this process. */
static void workers_start(const char *port, unsigned long count, const char *program)
{
    char api[64];

    (void)snprintf(api, sizeof api, "127.0.0.1:%s", port);
    message_need(setenv("AWS_LAMBDA_RUNTIME_API", api, 1) == 0, "floor: setenv");
    for (unsigned long i = 0; i < count; i++) {
        pid_t pid = fork();
        message_need(pid >= 0, "floor: fork");
        if (pid == 0) {
            (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
            message_need(execl(program, program, (char *)NULL) == 0, program);
        }
    }
}

int main(int argc, char **argv)
{
    static struct server s = { .lock = PTHREAD_MUTEX_INITIALIZER,
                               .work = PTHREAD_COND_INITIALIZER };

    if (argc != 5) {
        (void)fputs("usage: floor PORT DATABASE WORKERS PROGRAM\n", stderr);
        return 2;
    }
    s.listener = listen_on(argv[1]);
    s.epoll = epoll_create1(EPOLL_CLOEXEC);
    s.wake = eventfd(0, EFD_CLOEXEC);
    watch(&s, s.listener);
    watch(&s, s.wake);
    workers_start(argv[1], strtoul(argv[3], NULL, 10), argv[4]);
    store_start(&s, argv[2]);
    message_need(puts("ready") >= 0 && fflush(stdout) == 0, "floor: write");
    for (;;) {
        struct epoll_event events[EVENTS_MAX];
        int n = epoll_wait(s.epoll, events, EVENTS_MAX, -1);
        for (int i = 0; i < n; i++) {
            on_event(&s, events[i].data.fd);
        }
    }
}
