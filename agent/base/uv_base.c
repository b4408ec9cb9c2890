/* Small helpers for all subsystems of a node, such as struct base_closing for an asynchronous
 * shutdown. */
#include "agent/base/uv_base.h"

#include "common/mem.h"

bool base_is_self(const struct node *n, struct str name)
{
    return str_eqs(name, n->settings.node.name);
}

bool base_may_warn(struct node *n)
{
    unsigned hidden = 0;

    return log_limit_ok(&n->warnings, loop_now_ms(n->loop), &hidden);
}

struct base_closing *base_closing_new(struct node *n, void (*done)(struct node *n))
{
    struct base_closing *c = mem_zalloc(sizeof *c);

    *c = (struct base_closing){ n, done };
    return c;
}

void base_closed(void *closing)
{
    struct base_closing c = *(struct base_closing *)closing;

    mem_free(closing);
    c.done(c.node);
}
