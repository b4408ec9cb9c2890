/* The web hooks of the node in paper_node.h, which includes this file. */
#ifndef TESTS_UNIT_PAPER_HOOKS_H
#define TESTS_UNIT_PAPER_HOOKS_H

void triggers_receive_hook(struct node *node, const struct triggers_hook_call *call,
                           answer_run_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    struct pending *p = pend(n, KIND_RUN, arg);
    keep(n->name, sizeof(n->name), call->job);
    keep(n->document, sizeof(n->document), call->body);
    p->fn.run = fn;
}

struct triggers_hook_rules triggers_get_hook_http_options(const struct node *n,
                                                          const struct triggers_hook_call *call)
{
    return (struct triggers_hook_rules){
        .is_open = str_eqs(call->hook, "open"),
        .serves = str_eqs(call->method, "POST") && call->hook.n != 0 && call->path.n == 0,
    };
}

#endif
