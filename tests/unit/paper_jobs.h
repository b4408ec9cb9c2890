/* The job documents of the node in paper_node.h, which includes this file. */
#ifndef TESTS_UNIT_PAPER_JOBS_H
#define TESTS_UNIT_PAPER_JOBS_H

void node_job_put(struct node *node, const struct caller *caller, struct str name,
                  struct str document, uint32_t if_match, answer_job_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    keep(n->document, sizeof(n->document), document);
    n->if_match = if_match;
    pend(n, KIND_JOB, arg)->fn.job = fn;
}

void node_job_put_with(struct node *node, const struct caller *caller, struct str name,
                       struct str document, const struct node_change *how, answer_job_fn *fn,
                       void *arg)
{
    node_job_put(node, caller, name, document, how->if_match, fn, arg);
}

void node_job_check(struct node *node, const struct caller *caller, struct str name,
                    struct str document, answer_job_fn *fn, void *arg)
{
    node_job_put(node, caller, name, document, 0, fn, arg);
}

void node_job_get(struct node *node, struct str name, uint32_t revision, answer_job_fn *fn,
                  void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    n->revision = revision;
    pend(n, KIND_JOB, arg)->fn.job = fn;
}

void node_job_delete(struct node *node, struct str name, uint32_t if_match, answer_job_fn *fn,
                     void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    struct pending *p = pend(n, KIND_JOB, arg);
    p->fn.job = fn;
    p->deletion = true;
}

void node_job_delete_with(struct node *node, struct str name, const struct node_change *how,
                          answer_job_fn *fn, void *arg)
{
    node_job_delete(node, name, how->if_match, fn, arg);
}

void node_job_list(struct node *node, struct str after, size_t limit, answer_jobs_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), after);
    n->filter.limit = limit;
    pend(n, KIND_JOBS, arg)->fn.jobs = fn;
}

void node_job_lacks(struct node *node, struct str name, answer_text_fn *fn, void *arg)
{
    struct paper *n = paper_of(node);
    keep(n->name, sizeof(n->name), name);
    text_pend(n, "{\"lacks\":[]}", fn, arg);
}

void node_job_list_revisions(struct node *n, struct str name, uint32_t below, size_t limit,
                             answer_jobs_fn *fn, void *arg)
{
    node_job_list(n, name, limit, fn, arg);
}

void node_job_preview(struct node *n, const struct caller *caller, struct str name,
                      const struct node_preview_args *args, answer_text_fn *fn, void *arg)
{
    node_job_lacks(n, name, fn, arg);
}

void runs_retry_failed(struct node *n, const struct caller *caller, const struct run_filter *filter,
                       answer_text_fn *fn, void *arg)
{
    fn(arg, NULL, STR("{\"retrying\":{\"nodes\":0}}"));
}

#endif
