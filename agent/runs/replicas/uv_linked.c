/*
 * An output that is large, or becomes the next run's payload, is not sent to a node that has it.
 *
 *   executor: an attempt ends with such an output ─> a link in spool/ for KEEP_MS
 *   owner:    before it sends that output, or that payload, to a replica node
 *             POST /v1/peer/link ─┬─ 200: as if the file had been sent ahead of its record
 *                                 └─ anything else: the file is sent
 *   executor: the next run's offer names the output ─> linked if it is kept, else fetched
 */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/sys/sys.h"

enum {
    KEEP_MS = 20 * 1000, /* less than the kernel's default delay before it writes a file back */
    KEPT_MAX = 4096,
    NAME_CAP = 64,
};

/* The name has the owner's id, because after a split two owners can use one attempt number. */
static void format_cached_output_name(uint32_t owner, const struct peer_link *link,
                                      char dst[NAME_CAP])
{
    (void)snprintf(dst, NAME_CAP, "%s-%s.%u-%08x", link->files ? "files" : "stdout",
                   ULID_TEXT(link->source), link->attempt, owner);
}

/* ---- the executor keeps an output ---- */

struct removal {
    int spool;
    char name[NAME_CAP];
};

struct kept {
    struct node *node;
    struct scope_timer expiry;
    struct removal *removal;
};

static void remove_cached_output(void *p)
{
    const struct removal *job = p;

    files_remove(job->spool, job->name);
}

static void expire_cached_outputs(void *arg)
{
    struct kept *k = arg;

    k->node->replicas->ahead.kept_outputs--;
    scope_work_last(k->removal, remove_cached_output);
}

static void cache_output_file(struct node *n, const struct run *run, uint32_t owner, bool files)
{
    const struct peer_link link = { .source = run->id, .attempt = run->attempt, .files = files };
    const uint64_t bytes = files ? run->files_bytes : run->output_bytes;
    struct removal removal = { .spool = n->dirs.spool };
    char dir[SANDBOX_DIR_CAP];

    const bool is_for_replica =
        runs_has_large_result(run) &&
        runs_id_list_contains(run->replica_nodes, run->replica_nodes_len, n->id32);
    if (bytes <= JOB_BODY_MAX || n->replicas->ahead.kept_outputs >= KEPT_MAX ||
        (!is_for_replica && !runs_is_output_read_by_follower(n, run, files))) {
        return;
    }
    sandbox_dir_name(run->id, run->attempt, dir);
    format_cached_output_name(owner, &link, removal.name);
    remove_cached_output(&removal);
    if (files_output_link(executor_dir_of(&n->dirs, dir), dir, files, bytes, removal.spool,
                          removal.name) != 0) {
        return;
    }
    struct kept *k = scope_open(&n->scope, sizeof *k, NULL);
    k->node = n;
    k->removal = scope_alloc(scope_of(k), sizeof removal, NULL);
    *k->removal = removal;
    n->replicas->ahead.kept_outputs++;
    scope_timer_start(scope_of(k), &k->expiry, KEEP_MS, 0, expire_cached_outputs, k);
}

void runs_cache_output_for_next_job(struct node *n, const struct run *run, const char *owner)
{
    cache_output_file(n, run, cluster_hash_node_name(str_of(owner)), false);
    cache_output_file(n, run, cluster_hash_node_name(str_of(owner)), true);
}

void runs_use_cached_output_as_payload(struct node *n, const struct peer_offer *offer,
                                       const char *owner)
{
    char kept[NAME_CAP];
    char id[ULID_TEXT_CAP];

    format_cached_output_name(cluster_hash_node_name(str_of(owner)), &offer->link, kept);
    if (linkat(n->dirs.spool, kept, n->dirs.spool, ulid_format(offer->run.id, id), 0) == 0) {
        log_debug("the payload of run %s is linked from %s", id, kept);
    }
}

/* ---- the owner ---- */

struct peer_link runs_find_payload_source_output(const struct runs_submit_args *s)
{
    const struct run *source = s->is_output || s->is_files ? s->cause.end : NULL;

    if (source == NULL || run_is_batch(source) || s->batch_len != 0 ||
        s->payload_bytes <= JOB_BODY_MAX ||
        s->payload_bytes != (s->is_files ? source->files_bytes : source->output_bytes)) {
        return (struct peer_link){ .bytes = 0 };
    }
    return (struct peer_link){ .source = source->id,
                               .bytes = s->payload_bytes,
                               .attempt = source->attempt,
                               .files = s->is_files };
}

/* ---- POST /v1/peer/link ---- */

struct link_job {
    int spool, outputs;
    struct peer_link link;
    bool may_use_replica;
    bool is_last_use; /* no payload will be linked from the kept output */
    char kept[NAME_CAP];
    char temporary[NAME_CAP];
    int rc;
};

struct linking {
    struct query *query;
    struct link_job *job;
};

/* Links the output that this node has kept as its executor, or else has as a replica. */
static void hard_link_output_file(void *p)
{
    struct link_job *job = p;
    char dir[SANDBOX_DIR_CAP];

    sandbox_dir_name(job->link.source, job->link.attempt, dir);
    if (linkat(job->spool, job->kept, job->spool, job->temporary, 0) != 0) {
        job->rc = job->may_use_replica
                      ? files_output_link(job->outputs, dir, job->link.files, job->link.bytes,
                                          job->spool, job->temporary)
                      : -ENOENT;
    }
    if (job->is_last_use) {
        files_remove(job->spool, job->kept);
    }
    job->rc = job->rc != 0 ? job->rc : files_sync(job->spool, job->temporary);
}

static void remove_temporary_file(void *p)
{
    const struct link_job *job = p;

    files_remove(job->spool, job->temporary);
}

static void on_output_linked(void *arg)
{
    const struct linking *x = arg;
    const struct peer_link *link = &x->job->link;
    const char *output = files_output_names[link->files ? OUTPUT_RESULTS : 0];
    const char *file = ulid_eq(link->run, link->source) ? output : "payload";
    int rc = x->job->rc;

    if (rc == 0) {
        rc = runs_store_replica_file(x->query->node, link->run, link->attempt, str_of(file),
                                     x->job->temporary);
    }
    if (rc != 0) {
        query_refuse(x->query, ANSWER_CONFLICT,
                     "the run's output cannot be hard-linked for its replica: %s", err_name(rc));
    } else {
        executor_say(x->query, PEER_SAYS_KEPT);
    }
}

/* After a split, the file here may be from another execution with the same attempt number. So it
 * stands in for an output only if the ends are the same. A payload follows its source's file. */
static void on_source_run_read(void *arg, int status, const struct run *run, bool own)
{
    struct linking *x = arg;
    const struct peer_link *link = &x->job->link;

    x->job->may_use_replica = !ulid_eq(link->run, link->source) ||
                              (status == 0 && (uint64_t)run->ended_us == link->ended_us);
    x->job->is_last_use = status == 0 && ulid_eq(link->run, link->source) && run_is_ended(run) &&
                          !runs_is_output_read_by_follower(x->query->node, run, link->files);
    SCOPE_WORK(&x->job, hard_link_output_file, on_output_linked, x);
}

void runs_serve_file_link_request(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_link link;
    struct err e = { .code = 0 };

    if (peer_parse_file_link_request(body, &link, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    struct linking *x = scope_alloc(scope_of(q), sizeof *x, NULL);
    *x = (struct linking){ q, scope_alloc(scope_of(q), sizeof *x->job, remove_temporary_file) };
    *x->job = (struct link_job){ .spool = n->dirs.spool, .outputs = n->dirs.outputs, .link = link };
    (void)snprintf(x->job->temporary, NAME_CAP, "linking-%llx",
                   (unsigned long long)sys_random_u64());
    format_cached_output_name(cluster_hash_node_name(from), &link, x->job->kept);
    job_store_get_known(n->store, scope_of(x), link.source, on_source_run_read, x);
}
