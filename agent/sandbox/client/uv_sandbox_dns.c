/* The DNS proxy for runs on network nat: queries, UDP, and opening the addresses of egress
 * names. */
#include "agent/sandbox/client/uv_sandbox_dns_internal.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/socket.h>

#include "common/dns.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_random.h"

enum { TRY_MS = 1600, TICK_MS = 5000, KEPT_MAX = 8 };

/* ---- the node's resolvers ---- */

static void add_resolver(struct sandbox_dns *d, struct str text)
{
    struct sockaddr_storage *a = &d->resolvers[d->resolvers_len];
    struct sockaddr_in *four = (struct sockaddr_in *)(void *)a;
    struct sockaddr_in6 *six = (struct sockaddr_in6 *)(void *)a;
    uint8_t addr[16];

    if (d->resolvers_len == RESOLVERS_MAX) {
        return;
    }
    memset(a, 0, sizeof(*a));
    if (egress_ip4_parse(text, addr) == 0) {
        four->sin_family = AF_INET;
        four->sin_port = htons(53);
        memcpy(&four->sin_addr, addr, 4);
    } else if (egress_ip6_parse(text, addr) == 0) {
        six->sin6_family = AF_INET6;
        six->sin6_port = htons(53);
        memcpy(&six->sin6_addr, addr, 16);
    } else {
        return;
    }
    d->resolvers_len++;
}

static void look_for_resolvers(struct sandbox_dns *d)
{
    struct buf AUTO_BUF text = BUF_INIT(65536);
    uint64_t now = loop_now_ms(d->loop);
    struct str line;
    struct str rest = str_of(d->configured);

    if (d->looked_ms != 0 && (d->configured[0] != '\0' || now - d->looked_ms < TICK_MS)) {
        return;
    }
    d->looked_ms = now != 0 ? now : 1;
    d->resolvers_len = 0;
    while (str_split(&rest, ',', &line)) {
        add_resolver(d, line);
    }
    if (d->configured[0] != '\0' ||
        sys_read_file(AT_FDCWD, "/etc/resolv.conf", 65535, &text, NULL) < 0) {
        return;
    }
    rest = buf_str(&text);
    while (str_split(&rest, '\n', &line)) {
        if (str_starts(line, "nameserver")) {
            add_resolver(d, str_trim(str_slice(line, 10, line.n)));
        }
    }
}

/* ---- queries ---- */

static void query_closed(struct loop_owner *o)
{
    struct dns_query *q = CONTAINER_OF(o, struct dns_query, owner);
    struct sandbox_dns *d = q->dns;

    d->queries_len--;
    loop_drop(&d->owner);
    buf_release(&q->stream);
    mem_free(q->large);
    mem_free(q);
}

static void up_close(struct dns_query *q)
{
    if (q->up_open) {
        q->up_open = false;
        loop_handle_close(&q->owner, (uv_handle_t *)&q->up);
    }
    sandbox_dns_up_tcp_close(q);
}

void sandbox_dns_query_end(struct dns_query *q)
{
    list_remove(&q->link);
    q->run->under_way--;
    q->run = NULL;
    if (q->conn != NULL) {
        q->conn->query = NULL;
        q->conn = NULL;
    }
    up_close(q);
    loop_timer_close(&q->timer);
    loop_owner_close(&q->owner);
}

/* Sends the answer to the run and ends the query. If a UDP answer is lost, the run asks again. */
static void query_answer(struct dns_query *q)
{
    struct dns_conn *conn = q->conn;
    uint8_t *answer = q->large != NULL ? q->large : q->message;
    uv_buf_t b = uv_buf_init((char *)answer, (unsigned)q->len);
    answer[0] = (uint8_t)(q->question.id >> 8);
    answer[1] = (uint8_t)q->question.id;
    if (conn == NULL) {
        (void)uv_udp_try_send(&q->run->udp, &b, 1, (const struct sockaddr *)&q->from);
    }
    sandbox_dns_query_end(q);
    if (conn != NULL) { /* q stays valid until the loop has closed it */
        sandbox_dns_conn_answer(conn, answer, q->len);
    }
}

static void query_fail(struct dns_query *q, uint8_t rcode)
{
    q->len = dns_error(q->message, &q->question, rcode, q->message);
    query_answer(q);
}

static bool is_open(const struct dns_run *r, const struct egress_net *net)
{
    for (size_t i = 0; i < r->open_len; i++) {
        const struct egress_net *o = &r->open[i];
        if (o->kind == net->kind && o->proto == net->proto && o->port_first == net->port_first &&
            o->port_last == net->port_last && memcmp(o->addr, net->addr, sizeof(o->addr)) == 0) {
            return true;
        }
    }
    return false;
}

/* Asks the launcher to let the run reach those of a DNS answer's addresses that its firewall rules
 * do not allow yet. Returns how many addresses the run's egress list covers, new or not, or
 * -ENOBUFS if the run's address list is full. */
static int open_addresses(struct dns_run *r, const struct dns_question *question,
                          const struct dns_addr *addrs, size_t n)
{
    struct egress_net fresh[SANDBOX_MSG_NETS];
    size_t count = 0;
    int listed = 0;
    bool full = false;

    for (size_t k = 0; k < r->rules_len; k++) {
        if (!egress_name_matches(&r->rules[k], str_of(question->name))) {
            continue;
        }
        for (size_t i = 0; i < n; i++) {
            struct egress_net net = r->rules[k].net;
            net.kind = addrs[i].six ? EGRESS_IP6 : EGRESS_IP4;
            net.prefix = addrs[i].six ? 128 : 32;
            memcpy(net.addr, addrs[i].addr, sizeof(net.addr));
            listed++;
            if (is_open(r, &net)) {
                continue;
            }
            if (r->open_len == SANDBOX_EGRESS_MAX) {
                full = true;
                continue;
            }
            r->open[r->open_len++] = net;
            fresh[count++] = net;
            if (count == SANDBOX_MSG_NETS) {
                r->asked +=
                    sandbox_client_egress(r->dns->client, r->run, r->attempt, fresh, count) == 0;
                count = 0;
            }
        }
    }
    if (count > 0) {
        r->asked += sandbox_client_egress(r->dns->client, r->run, r->attempt, fresh, count) == 0;
    }
    return full ? -ENOBUFS : listed;
}

/* Makes sure that q's answer has addresses that the run may reach; `listed` is the result of
 * open_addresses(). Some names resolve to different addresses every time, and eventually fill the
 * run's list of open addresses. So this saves answers whose addresses were all opened, and
 * substitutes the name's last one once the list is full. */
static void answer_usable(struct dns_query *q, int listed)
{
    struct dns_run *r = q->run;
    struct dns_kept *k = NULL;

    for (size_t i = 0; i < r->kept_len; i++) {
        if (r->kept[i].question.type == q->question.type &&
            strcmp(r->kept[i].question.name, q->question.name) == 0) {
            k = &r->kept[i];
        }
    }
    if (listed < 0 && k != NULL) {
        q->large = mem_free(q->large);
        q->len = k->len;
        memcpy(q->message, k->message, k->len);
    }
    if (listed <= 0 || q->large != NULL) {
        return;
    }
    if (r->kept == NULL && r->open_len > SANDBOX_EGRESS_MAX / 2) {
        r->kept = mem_calloc(KEPT_MAX, sizeof(*r->kept));
    }
    if (k == NULL && r->kept != NULL && r->kept_len < KEPT_MAX) {
        k = &r->kept[r->kept_len++];
    }
    if (k != NULL) {
        k->question = q->question;
        k->len = q->len;
        memcpy(k->message, q->message, q->len);
    }
}

void sandbox_dns_take(struct dns_query *q, const void *p, size_t n, bool by_tcp)
{
    const uint8_t *b = p;
    struct dns_addr addrs[DNS_ADDRS_MAX];
    size_t count = 0;

    if (n < DNS_HEADER || (!by_tcp && n > DNS_MESSAGE_MAX) || b[0] != q->id >> 8 ||
        b[1] != (q->id & 0xff) || dns_answer_parse(p, n, &q->question, addrs, &count) != 0) {
        return; /* not the answer to our query, which may still come */
    }
    up_close(q);
    if (!by_tcp && q->conn != NULL && (b[2] & DNS_TRUNCATED) != 0) {
        sandbox_dns_up_tcp(q, &q->dns->resolvers[(q->tries - 1) % q->dns->resolvers_len]);
        return;
    }
    if (n > DNS_MESSAGE_MAX) {
        q->large = mem_dup(p, n);
    } else {
        memcpy(q->message, p, n);
    }
    q->len = n;
    answer_usable(q, open_addresses(q->run, &q->question, addrs, count));
    if (q->run->asked == q->run->set) {
        query_answer(q);
    } else {
        q->waits_for = q->run->asked;
    }
}

static void on_alloc(uv_handle_t *h, size_t wanted, uv_buf_t *ret)
{
    struct loop_owner *o = h->data;
    struct sandbox_dns *d = o->on_closed == query_closed
                                ? CONTAINER_OF(o, struct dns_query, owner)->dns
                                : CONTAINER_OF(o, struct dns_run, owner)->dns;
    *ret = uv_buf_init(d->buffer, sizeof(d->buffer));
}

static void on_up(uv_udp_t *h, ssize_t n, const uv_buf_t *b, const struct sockaddr *from,
                  unsigned flags)
{
    struct dns_query *q = CONTAINER_OF(h, struct dns_query, up);
    if (n > 0 && from != NULL) {
        sandbox_dns_take(q, b->base, (size_t)n, false);
    }
}

/* Sends the query to the next resolver. Each try uses a new connected socket, so that the kernel
 * picks the source port and delivers only that resolver's datagrams. */
static int query_send(struct dns_query *q)
{
    struct sandbox_dns *d = q->dns;
    const struct sockaddr_storage *to = &d->resolvers[q->tries++ % d->resolvers_len];
    uv_buf_t b = uv_buf_init((char *)q->message, (unsigned)q->len);

    int rc = uv_udp_init(d->loop->uv, &q->up);
    if (rc != 0) {
        return rc;
    }
    loop_hold(&q->owner);
    q->up.data = &q->owner;
    q->up_open = true;
    rc = uv_udp_connect(&q->up, (const struct sockaddr *)to);
    rc = rc == 0 ? uv_udp_recv_start(&q->up, on_alloc, on_up) : rc;
    return rc == 0 ? uv_udp_try_send(&q->up, &b, 1, NULL) : rc;
}

static void on_try(struct loop_timer *t)
{
    struct dns_query *q = CONTAINER_OF(t, struct dns_query, timer);
    struct sandbox_dns *d = q->dns;

    if (q->waits_for != 0 || d->resolvers_len == 0 ||
        (uint64_t)q->tries * TRY_MS >= SANDBOX_DNS_WAIT_MS - TRY_MS) {
        if (q->waits_for == 0) {
            query_fail(q, DNS_SERVFAIL);
        } else {
            sandbox_dns_query_end(q); /* the launcher has not responded: drop the query */
        }
        return;
    }
    if (q->up_open || q->up_tcp_open) { /* the old handle must finish closing before reuse */
        up_close(q);
        loop_timer_start(&q->timer, 1, 0);
        return;
    }
    (void)query_send(q);
    loop_timer_start(&q->timer, TRY_MS, 0);
}

/* May the run look this name up? A query leaves the node and could leak data. So if the run's
 * egress list has only names, all other names are refused. */
static bool may_know(const struct dns_run *r, const char *name)
{
    for (size_t i = 0; i < r->rules_len; i++) {
        if (egress_name_matches(&r->rules[i], str_of(name))) {
            return true;
        }
    }
    return !r->only_names;
}

/* May the run have another query in flight? A run gets at most an eighth of the remaining capacity,
 * so that many runs of one job cannot starve the others. */
static bool may_ask(const struct dns_run *r)
{
    unsigned left = SANDBOX_DNS_MAX - r->dns->queries_len;
    return left > 0 && r->under_way < SANDBOX_DNS_RUN_MAX && r->under_way <= left / 8;
}

bool sandbox_dns_ask(struct dns_run *r, const void *p, size_t n, const struct sockaddr *from,
                     struct dns_conn *conn)
{
    struct sandbox_dns *d = r->dns;
    struct dns_question question;
    uint64_t random = 0;

    if (!may_ask(r) || dns_query_parse(p, n, &question) != 0) {
        return false;
    }
    sys_random(&random, sizeof(random));
    struct dns_query *q = mem_zalloc(sizeof(*q));
    q->dns = d;
    q->run = r;
    q->conn = conn;
    q->question = question;
    q->id = (uint16_t)random;
    q->len = n;
    buf_init(&q->stream, 2 + UINT16_MAX);
    memcpy(q->message, p, q->len);
    q->message[0] = (uint8_t)(q->id >> 8);
    q->message[1] = (uint8_t)q->id;
    if (from != NULL) {
        memcpy(&q->from, from,
               from->sa_family == AF_INET ? sizeof(struct sockaddr_in)
                                          : sizeof(struct sockaddr_in6));
    }
    loop_owner_init(&q->owner, d->loop, query_closed);
    loop_timer_init(&q->timer, &q->owner, on_try);
    loop_hold(&d->owner);
    list_push_back(&d->queries, &q->link);
    d->queries_len++;
    r->under_way++;
    look_for_resolvers(d);
    if (conn != NULL) {
        conn->query = q;
    }
    const bool is_listed = may_know(r, question.name);
    if (!is_listed && r->refused.count++ == 0) {
        r->refused.why = SANDBOX_REFUSED_EGRESS;
        (void)str_copy(r->refused.first, sizeof(r->refused.first),
                       str_slice(str_of(question.name), 0, sizeof(r->refused.first) - 1));
    }
    if (d->resolvers_len == 0 || !is_listed) {
        query_fail(q, d->resolvers_len == 0 ? DNS_SERVFAIL : DNS_NXDOMAIN);
        return true;
    }
    (void)query_send(q);
    loop_timer_start(&q->timer, TRY_MS, 0);
    return true;
}

static void on_question(uv_udp_t *h, ssize_t n, const uv_buf_t *b, const struct sockaddr *from,
                        unsigned flags)
{
    struct dns_run *r = CONTAINER_OF(h, struct dns_run, udp);
    if (n > 0 && from != NULL && (flags & UV_UDP_PARTIAL) == 0) {
        (void)sandbox_dns_ask(r, b->base, (size_t)n, from, NULL);
    }
}

/* ---- runs ---- */

static struct dns_run *find_run(struct sandbox_dns *d, struct ulid run, uint32_t attempt)
{
    for (struct list *at = d->runs.next; at != &d->runs; at = at->next) {
        struct dns_run *r = LIST_ITEM(at, struct dns_run, link);
        if (r->attempt == attempt && ulid_eq(r->run, run)) {
            return r;
        }
    }
    return NULL;
}

static void run_closed(struct loop_owner *o)
{
    struct dns_run *r = CONTAINER_OF(o, struct dns_run, owner);
    loop_drop(&r->dns->owner);
    mem_free(r->rules);
    mem_free(r->open);
    mem_free(r->kept);
    mem_free(r);
}

static void run_end(struct dns_run *r)
{
    struct sandbox_dns *d = r->dns;
    LIST_EACH_SAFE (at, &d->queries) {
        struct dns_query *q = LIST_ITEM(at, struct dns_query, link);
        if (q->run == r) {
            sandbox_dns_query_end(q);
        }
    }
    sandbox_dns_unlisten(r);
    list_remove(&r->link);
    loop_handle_close(&r->owner, (uv_handle_t *)&r->udp);
    loop_owner_close(&r->owner);
}

static void copy_rules(struct dns_run *r, const struct egress_rule *rules, size_t n)
{
    size_t names = 0;
    for (size_t i = 0; i < n; i++) {
        names += rules[i].net.kind == EGRESS_NAME ? 1 : 0;
    }
    if (names == 0) {
        return;
    }
    r->only_names = names == n;
    r->rules = mem_calloc(names, sizeof(*r->rules));
    r->open = mem_calloc(SANDBOX_EGRESS_MAX, sizeof(*r->open));
    for (size_t i = 0; i < n; i++) {
        if (rules[i].net.kind == EGRESS_NAME) {
            r->rules[r->rules_len++] = rules[i];
        }
    }
}

int sandbox_dns_serve(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int fd,
                      const struct egress_rule *rules, size_t n)
{
    AUTO_FD int socket_fd = fd;
    struct dns_run *r = mem_zalloc(sizeof(*r));
    copy_rules(r, rules, n);
    if (uv_udp_init(d->loop->uv, &r->udp) != 0) {
        mem_free(r->rules);
        mem_free(r->open);
        mem_free(r);
        return -ENOMEM;
    }
    r->dns = d;
    r->run = run;
    r->attempt = attempt;
    loop_owner_init(&r->owner, d->loop, run_closed);
    loop_hold(&r->owner);
    loop_hold(&d->owner);
    r->udp.data = &r->owner;
    list_init(&r->conns);
    list_push_back(&d->runs, &r->link);
    int rc = uv_udp_open(&r->udp, socket_fd);
    if (rc == 0) {
        (void)fd_take(&socket_fd);
        rc = uv_udp_recv_start(&r->udp, on_alloc, on_question);
    }
    if (rc != 0) {
        run_end(r);
    }
    return rc;
}

void sandbox_dns_serve_tcp(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int fd)
{
    struct dns_run *r = fd >= 0 ? find_run(d, run, attempt) : NULL;
    if (r == NULL) {
        (void)fd_close(fd);
    } else {
        sandbox_dns_listen(r, fd);
    }
}

struct sandbox_refused sandbox_dns_refused(struct sandbox_dns *d, struct ulid run, uint32_t attempt)
{
    const struct dns_run *r = find_run(d, run, attempt);
    return r != NULL ? r->refused : (struct sandbox_refused){ .count = 0 };
}

void sandbox_dns_end(struct sandbox_dns *d, struct ulid run, uint32_t attempt)
{
    struct dns_run *r = find_run(d, run, attempt);
    if (r != NULL) {
        run_end(r);
    }
}

void sandbox_dns_egress_set(struct sandbox_dns *d, struct ulid run, uint32_t attempt, int rc)
{
    struct dns_run *r = find_run(d, run, attempt);
    if (r == NULL) {
        return;
    }
    if (rc < 0) {
        log_debug("addresses of a run's names: %s", err_name(rc));
    }
    r->set++;
    struct list *at = d->queries.next;
    while (at != &d->queries) {
        struct dns_query *q = LIST_ITEM(at, struct dns_query, link);
        at = at->next;
        if (q->run == r && q->waits_for != 0 && q->waits_for <= r->set) {
            query_answer(q);
        }
    }
}

/* ---- starting and closing ---- */

static void dns_closed(struct loop_owner *o)
{
    struct sandbox_dns *d = CONTAINER_OF(o, struct sandbox_dns, owner);
    void (*on_closed)(void *arg) = d->on_closed;
    void *arg = d->arg;
    mem_free(d);
    if (on_closed != NULL) {
        on_closed(arg);
    }
}

struct sandbox_dns *sandbox_dns_start(struct loop *l, struct sandbox_client *client,
                                      const char *resolvers)
{
    struct sandbox_dns *d = mem_zalloc(sizeof(*d));
    d->loop = l;
    d->client = client;
    d->configured = resolvers;
    list_init(&d->runs);
    list_init(&d->queries);
    loop_owner_init(&d->owner, l, dns_closed);
    return d;
}

void sandbox_dns_close(struct sandbox_dns *d, void (*on_closed)(void *arg), void *arg)
{
    d->on_closed = on_closed;
    d->arg = arg;
    while (!list_empty(&d->runs)) {
        run_end(LIST_ITEM(d->runs.next, struct dns_run, link));
    }
    loop_owner_close(&d->owner);
}
