/* The web hooks of the node in paper_node.h, which includes this file. */
#ifndef TESTS_UNIT_PAPER_HOOKS_H
#define TESTS_UNIT_PAPER_HOOKS_H

void triggers_hook(struct node *node, const struct triggers_hook_call *call, answer_run_fn *fn,
                   void *arg)
{
    struct paper *n = paper_of(node);
    struct pending *p = pend(n, KIND_RUN, arg);
    keep(n->name, sizeof(n->name), call->job);
    keep(n->document, sizeof(n->document), call->body);
    p->fn.run = fn;
}

struct triggers_reply triggers_hook_reply(const struct node *n, struct str job, struct str hook)
{
    return (struct triggers_reply){ .wait_ms = 0 };
}

bool triggers_hook_serves(const struct node *n, const struct triggers_hook_call *call)
{
    return str_eqs(call->method, "POST") && call->hook.n != 0 && call->path.n == 0;
}

bool triggers_hook_unsigned(const struct node *node, struct str job, struct str hook)
{
    struct paper *n = paper_of(node);
    return n != NULL && job.n > 0 && str_eqs(hook, "open");
}

#endif
