/* paper_tenants - what the API asks of a paper node (paper_node.h) for tenants and quotas. */
#ifndef TESTS_UNIT_PAPER_TENANTS_H
#define TESTS_UNIT_PAPER_TENANTS_H

#include "agent/node/problems/uv_list.h"
#include "agent/node/problems/uv_notify.h"
#include "agent/runs/pools/uv_pools.h"

void node_problems_write(struct node *n, enum node_problems_reach reach, const char *prefix,
                         struct buf *out)
{
    (void)buf_adds(out, "{\"problems\":[]}");
}

void node_tenant_status(struct node *node, const char *prefix, answer_text_fn *fn, void *arg)
{
    node_status(node, fn, arg);
}

const char *triggers_get_hook_secret(const struct node *n, struct str job, struct str hook)
{
    return "";
}

int triggers_parse(const struct job *job, struct trigger_set **ret, struct err *e)
{
    *ret = NULL;
    return 0;
}

void runs_write_quotas_json(const struct node *n, const char *prefix, struct json_w *w)
{
    json_w_raw(w, STR("[]"));
}

void runs_quota_put(struct node *n, const char *prefix, struct str document, answer_text_fn *fn,
                    void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void runs_quota_delete(struct node *n, const char *prefix, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

bool runs_has_any_pool(const struct node *n)
{
    return true;
}

bool runs_has_pool(const struct node *n, const char *name)
{
    return true;
}

const char *runs_find_pool_coordinator(const struct node *n)
{
    return NULL;
}

void runs_list_pools(struct node *n, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void runs_remove_pool(struct node *n, const char *pool, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void runs_order_machines(struct node *n, const char *pool, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void runs_clear_orders(struct node *n, const char *pool, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void runs_fail_order(struct node *n, const char *pool, uint64_t order, answer_text_fn *fn,
                     void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void runs_set_pool_maximum(struct node *n, const char *pool, struct str document,
                           answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

const char *callbacks_get_delivery_job(const struct node *n, struct str id)
{
    return "";
}

void callbacks_test_chat(struct node *n, struct str job, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void node_acknowledge_problem(struct node *n, struct str job, enum problem_code code,
                              int64_t until_us, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void node_note_token_use(struct node *n, const struct token *t)
{
}

void node_notify_set(struct node *n, struct str url, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void node_notify_delete(struct node *n, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

void node_notify_show(struct node *n, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(n), "{}", fn, arg);
}

#endif
