/* Part of paper_node.h: firing a trigger by hand. */
#ifndef TESTS_UNIT_PAPER_FIRE_H
#define TESTS_UNIT_PAPER_FIRE_H

void triggers_list_past_schedule_times(struct node *node, struct str trigger, struct str from,
                                       struct str to, answer_text_fn *fn, void *arg)
{
    text_pend(paper_of(node), "{\"times\":[]}", fn, arg);
}

void triggers_fire_manually(struct node *node, const struct caller *caller, struct str trigger,
                            struct str at, const struct http1_head *head, struct str payload,
                            answer_run_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    struct pending *p = pend(n, KIND_RUN, arg);
    keep(n->name, sizeof(n->name), trigger);
    keep(n->document, sizeof(n->document), payload);
    p->fn.run = fn;
}

#endif
