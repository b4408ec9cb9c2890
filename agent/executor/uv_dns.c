/* Serves the DNS queries of runs on the nat network, and applies their jobs' egress lists. */
#include "agent/executor/uv_executor_internal.h"
#include "common/egress.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"

/* Parses the job's egress list into a new array *ret, and returns its length. job is NULL for an
 * attempt that has survived a restart of the agent, which gives no rules: its DNS queries are still
 * answered and allowed addresses stay allowed, but no new address is allowed. */
static size_t rules_of(const struct job *job, struct egress_rule **ret)
{
    const struct job_list *list = job != NULL ? &job->egress : NULL;
    size_t n = 0;

    *ret = list != NULL && list->n != 0 ? mem_calloc(list->n, sizeof **ret) : NULL;
    for (size_t i = 0; *ret != NULL && i < list->n; i++) {
        n += egress_parse(str_of(list->v[i]), &(*ret)[n], NULL) == 0 ? 1 : 0;
    }
    return n;
}

void executor_dns_started(struct node *n, bool known, const struct job *job,
                          const struct sandbox_started *s)
{
    struct egress_rule *rules = NULL;

    if (!known || n->executor->dns == NULL || s->dns_fd < 0) {
        (void)fd_close(s->dns_fd);
        (void)fd_close(s->dns_tcp_fd);
        return;
    }
    size_t len = rules_of(job, &rules);
    int rc = sandbox_dns_serve(n->executor->dns, s->run, s->attempt, s->dns_fd, rules, len);
    if (rc != 0) {
        log_warn("cannot answer the DNS queries of a run: %s", err_name(rc));
    }
    sandbox_dns_serve_tcp(n->executor->dns, s->run, s->attempt, s->dns_tcp_fd);
    mem_free(rules);
}

void executor_dns_egress_set(void *arg, struct ulid run, uint32_t attempt, int rc, const char *text)
{
    struct node *n = arg;

    if (rc != 0) {
        log_debug("a run's addresses: %s", text);
    }
    if (n->executor->dns != NULL) {
        sandbox_dns_egress_set(n->executor->dns, run, attempt, rc);
    }
}
