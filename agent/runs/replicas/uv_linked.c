/*
 * A payload that is the output of the preceding run is not sent back to the node that wrote it.
 *
 *   executor: an attempt ends, and a job takes its output ─> a link in spool/ for KEEP_MS
 *   owner:    the next run gets an id for which that executor is a replica node
 *             POST /v1/peer/link ─┬─ 200: as if the payload had been sent ahead (uv_ahead.c)
 *                                 └─ anything else: the payload is sent
 */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/protocol.h"

enum {
    KEEP_MS = 20 * 1000, /* less than the kernel's default delay before it writes a file back */
    KEPT_MAX = 4096,
    ID_TRIES = 64,
    NAME_CAP = 64,
};

/* The name has the owner's id, because after a split two owners can use one attempt number. */
static void name_kept(uint32_t owner, const struct peer_link *link, char dst[NAME_CAP])
{
    char id[ULID_TEXT_CAP];

    (void)snprintf(dst, NAME_CAP, "%s-%s.%u-%08x", link->files ? "files" : "stdout",
                   base_id_text(link->source, id), link->attempt, owner);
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

static void remove_kept(void *p)
{
    const struct removal *job = p;

    files_remove(job->spool, job->name);
}

static void expire_kept(void *arg)
{
    struct kept *k = arg;

    k->node->runs->ahead.kept_outputs--;
    scope_work_last(k->removal, remove_kept);
}

static void keep_file(struct node *n, const struct run *run, uint32_t owner, bool files)
{
    const struct peer_link link = { .source = run->id, .attempt = run->attempt, .files = files };
    const uint64_t bytes = files ? run->files_bytes : run->output_bytes;
    struct removal removal = { .spool = n->dirs.spool };
    char dir[SANDBOX_DIR_CAP];

    if (bytes <= JOB_BODY_MAX || n->closing || n->runs->ahead.kept_outputs >= KEPT_MAX ||
        !n->runs->above->is_output_taken(n, run->job, files)) {
        return;
    }
    sandbox_dir_name(run->id, run->attempt, dir);
    name_kept(owner, &link, removal.name);
    remove_kept(&removal);
    if (files_output_link(executor_dir_of(&n->dirs, dir), dir, files, bytes, removal.spool,
                          removal.name) != 0) {
        return;
    }
    struct kept *k = base_open(&n->scope, sizeof *k, NULL);
    k->node = n;
    k->removal = base_alloc(scope_of(k), sizeof removal, NULL);
    *k->removal = removal;
    n->runs->ahead.kept_outputs++;
    scope_timer_start(scope_of(k), &k->expiry, KEEP_MS, 0, expire_kept, k);
}

void runs_linked_keep(struct node *n, const struct run *run, const char *owner)
{
    keep_file(n, run, cluster_id_of(str_of(owner)), false);
    keep_file(n, run, cluster_id_of(str_of(owner)), true);
}

/* ---- the owner chooses the executor as a replica node ---- */

struct runs_linked runs_linked_find(const struct node *n, const struct runs_submit_args *s)
{
    const struct run *source = s->is_output || s->is_files ? s->cause.end : NULL;
    const struct member *m = source != NULL ? member_find(n, str_of(source->node)) : NULL;

    if (m == NULL || !m->alive || m->level < PROTOCOL_0_5 || run_is_batch(source) ||
        s->payload_bytes <= JOB_BODY_MAX) {
        return (struct runs_linked){ .node = 0 };
    }
    return (struct runs_linked){
        m->id, { .source = source->id, .attempt = source->attempt, .files = s->is_files }
    };
}

/* Drawing ids, instead of naming the node, keeps the run on the nodes that the replica loop and the
 * zones ask for. */
void runs_linked_choose(struct node *n, struct runs_linked *linked, struct run *run)
{
    for (unsigned i = 0; i < ID_TRIES && run->replica_nodes_len != 0 &&
                         !runs_ids_have(run->replica_nodes, run->replica_nodes_len, linked->node);
         i++) {
        run->id = runs_new_id(n, run->created_us);
        runs_replication_choose(n, run);
    }
    linked->link.run = run->id;
}

/* ---- POST /v1/peer/link ---- */

struct link_job {
    int spool;
    char kept[NAME_CAP];
    int rc;
};

struct linking {
    struct query *query;
    struct ulid run;
    struct link_job *job;
};

static void sync_kept(void *p)
{
    struct link_job *job = p;

    job->rc = files_sync(job->spool, job->kept);
}

static void on_synced(void *arg)
{
    const struct linking *x = arg;
    const struct link_job *job = x->job;
    static const char temporary[] = "linking";
    int rc = job->rc;

    if (rc == 0) {
        rc = linkat(job->spool, job->kept, job->spool, temporary, 0) == 0
                 ? runs_ahead_put(x->query->node, x->run, temporary)
                 : -errno;
        files_remove(job->spool, temporary);
    }
    if (rc != 0) {
        query_refuse(x->query, ANSWER_CONFLICT, "the output cannot be linked: %s", err_name(rc));
    } else {
        executor_say(x->query, PEER_SAYS_KEPT);
    }
}

void runs_asked_to_link(struct node *n, struct query *q, struct str from, struct str body)
{
    struct peer_link link;
    struct err e = { .code = 0 };

    if (peer_link_parse(body, &link, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    struct linking *x = base_alloc(scope_of(q), sizeof *x, NULL);
    *x = (struct linking){ q, link.run, base_alloc(scope_of(q), sizeof *x->job, NULL) };
    x->job->spool = n->dirs.spool;
    name_kept(cluster_id_of(from), &link, x->job->kept);
    SCOPE_WORK(&x->job, sync_kept, on_synced, x);
}
