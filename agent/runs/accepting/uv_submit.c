/*
 * Accepts a run. Each step calls the next one, at once or from a call-back. The file has the steps
 * in reverse order.
 *
 *   runs_submit                       checks admission; gets the job's document
 *   load_job_when_caught_up           only at a node that may have missed a change of the job
 *   apply_submit_options              applies the submit's options to the document
 *   build_run_record                  sets limits, replica nodes and payload
 *   request_read_profile_key          reads the value of the job's profile_key from the payload
 *   on_image_resolved                 has the image's digest, from here or from the cluster
 *   await_image_inspection            then checks: could any node ever take the run?
 *   claim_idempotency_key             claims the key in the whole cluster
 *   store_payload                     stores a large payload; a small one goes with the record
 *   enqueue_run                       gives the run to the queue, which emits STORE
 *   runs_store_and_replicate_new_run  writes the run here and to replicas; the response follows
 */
#include <errno.h>
#include <stdio.h>

#include "agent/base/files.h"
#include "agent/jobs/job_key.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/runs/accepting/uv_request.h"
#include "agent/runs/leases/uv_limits.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* Retries of a submit whose image or node is not known yet, one every 250 ms. */
enum { IMAGE_TRIES = 6, NODE_TRIES = 16 };
enum { CATCH_UP_POLL_MS = 50 };

/* The digest of a run that never starts. No image has it. */
static const struct digest no_image = { .algo = DIGEST_SHA256 };

/* ---- the steps of a submit ---- */

static void on_key_claimed(void *arg, enum answer_code code, const struct run *run);

/* Has this node got the run of a key since it searched for that run? */
static bool has_run_appeared(const struct node *n, struct ulid id)
{
    const struct runs_replication *c = runs_replication_find(n, id);

    return c != NULL && !c->gone;
}

static void enqueue_run(struct request *r)
{
    struct node *n = r->node;
    struct job_event ev = { .type = JOB_EV_SUBMIT, .run = &r->run, .token = r->token };

    if (r->key[0] != '\0' && has_run_appeared(n, r->id)) {
        on_key_claimed(r, ANSWER_KEY_IN_FLIGHT, NULL);
        return;
    }
    if (!request_check_queue_limits(r, r->run.job)) {
        return;
    }
    docs_put(&n->runs->docs, str_of(ULID_TEXT(r->id)), r->doc);
    INSIST(map_add(&n->runs->requests.submits, ulid_key(&r->id), r) == 0);
    runs_process_job_event(n, &ev); /* may free r */
}

static void on_payload_stored(struct request *r, int rc, const char *why)
{
    if (rc != 0) {
        request_fail_with_store_error(r, rc);
    } else {
        enqueue_run(r);
    }
}

static void store_payload(struct request *r)
{
    request_store_payload(r, on_payload_stored);
}

static void on_key_claimed(void *arg, enum answer_code code, const struct run *run)
{
    struct request *r = arg;

    if (code == ANSWER_OK) {
        struct run known = *run;
        r->replayed = true;
        request_succeed(r, &known);
    } else if (code == ANSWER_KEY_REUSED) {
        request_fail_key_reused(r);
    } else if (code == ANSWER_KEY_IN_FLIGHT) {
        request_fail(
            r, code, 0, NULL,
            "a run %s is being accepted by another node, or is on nodes that do not answer; try again",
            r->run.trigger == RUN_TRIGGER_API ? "with this Idempotency-Key" : "for this delivery");
    } else {
        request_fail(r, code, RETRY_AFTER_S, NULL, "the nodes that know %s cannot be reached now",
                     r->run.trigger == RUN_TRIGGER_API ? "the Idempotency-Key"
                                                       : "whether this delivery is a duplicate");
    }
}

/* A second creation has epoch 2, so that it wins over the first if that appears after all. */
static void on_key_won(void *arg, struct ulid id, int64_t claimed_us)
{
    struct request *r = arg;

    if (ulid_eq(id, r->id)) {
        r->claimed = true;
        r->claimed_us = claimed_us;
        store_payload(r);
    } else if (has_run_appeared(r->node, id)) {
        on_key_claimed(r, ANSWER_KEY_IN_FLIGHT, NULL);
    } else {
        r->id = r->run.id = id;
        r->run.epoch = 2;
        r->run.owner = r->node->id32;
        runs_replication_choose_nodes(r->node, &r->run);
        store_payload(r);
    }
}

/* The run is acceptable, so claim its idempotency key, if it has one. */
static void claim_idempotency_key(struct request *r)
{
    if (run_read_refusal(&r->run, NULL) != RUN_REASON_NONE) {
        r->run.policy.retries_max = r->run.policy.retries_asked_max = 0;
        r->run.image_digest = no_image;
    }
    if (r->key[0] != '\0' &&
        (fitness_is_in_minority(r->node) ||
         (runs_is_run_of_firing(&r->run) && runs_is_held_by_split(r->node, &r->run)))) {
        on_key_claimed(r, ANSWER_STARTING, NULL);
    } else if (r->key[0] == '\0' || !runs_claim_key(r->node, scope_of(r), str_of(r->key), &r->run,
                                                    on_key_won, on_key_claimed, r)) {
        store_payload(r);
    }
}

/* Does the run start the image's own program, and is that a 32-bit program? */
static bool is_32_bit_program(const struct request *r)
{
    const struct image_programs *p = supply_programs_get(r->node, &r->run.image_digest);
    const struct job *j = r->doc->job;

    return p != NULL && image_programs_32_bit(p) && !j->has_entrypoint &&
           (p->entrypoint || !j->has_command);
}

bool runs_may_have_undiscovered_nodes(struct node *n)
{
    return !runs_core_is_peer_discovery_done(n->runs->core, loop_now_ms(n->loop)) &&
           (n->settings.gossip.join[0] != '\0' || !list_empty(member_list(n)));
}

/* Retries `step` at the next tick, because gossip may be about to bring what the step lacks.
 * Returns false if the request has used up its tries. */
static bool retry_after_gossip(struct request *r, void (*step)(struct request *r),
                               unsigned tries_max)
{
    r->tries = r->again == step ? r->tries + 1 : 1;
    r->again = step;
    if (r->tries > tries_max) {
        return false;
    }
    list_push_back(&r->node->runs->requests.gossip_waits, &r->gossip_wait);
    return true;
}

void runs_retry_waiting_submits(struct node *n)
{
    struct list now;

    list_init(&now);
    list_move_all(&now, &n->runs->requests.gossip_waits);
    while (!list_empty(&now)) {
        struct request *r = LIST_ITEM(now.next, struct request, gossip_wait);
        list_remove(&r->gossip_wait);
        r->again(r);
    }
}

static void await_image_inspection(struct request *r);

static bool check_run_can_be_placed(struct request *r)
{
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request req;
    struct route_verdict verdict;
    char why[ERR_TEXT_MAX];

    if (runs_is_larger_than_quota(r->node, &r->run, why)) {
        request_fail(r, ANSWER_OVER_QUOTA, 0, NULL, "%s", why);
        return false;
    }
    if (is_32_bit_program(r)) {
        request_fail(r, ANSWER_NO_MATCH, 0, NULL,
                     "the program of image '%s' is a 32-bit one, which no sandbox runs",
                     r->run.image);
        return false;
    }
    if (r->run.limits.network == RUN_NETWORK_NAT && executor_lacks_nat(r->node)) {
        executor_refresh_nat(r->node); /* a script may just have set the sysctl */
    }
    struct run unlearned = r->run; /* placement falls back to that size */
    (void)learn_forget_memory(r->node, &unlearned.limits);
    capacity_request_of(&unlearned, r->doc->job, texts, &req);
    supply_programs_request(r->node, &r->run, r->doc->job, &req);
    if (r->doc->job->wait_for_node ||
        runs_core_can_any_node_run(r->node->runs->core, &req, &verdict) ||
        runs_could_absent_machine_take(r->node, &req)) {
        return true;
    }
    if (runs_may_have_undiscovered_nodes(r->node)) {
        if (!retry_after_gossip(r, await_image_inspection, NODE_TRIES)) {
            request_fail(r, ANSWER_STARTING, RETRY_AFTER_S, NULL,
                         "no node that is known now can run this; another one may be starting");
        }
        return false;
    }
    runs_explain_no_match(r->node, &verdict, &req, why);
    request_fail(r, ANSWER_NO_MATCH, 0, NULL, "%s", why);
    return false;
}

static void on_image_inspected(struct supply_wait *w)
{
    w->fn = NULL;
    await_image_inspection(CONTAINER_OF(w, struct request, programs));
}

/* Waits for the inspection of the image's programs, then checks that some node could take the run.
 */
static void await_image_inspection(struct request *r)
{
    if (supply_programs_pending(r->node, &r->run.image_digest, SUPPLY_PROGRAMS_WAIT_MS,
                                &r->programs_until_ms)) {
        r->programs.fn = on_image_inspected;
        supply_programs_wait(r->node, &r->programs);
    } else if (check_run_can_be_placed(r)) {
        (r->op == REQUEST_RETRY ? runs_resume_retry_after_node_check : claim_idempotency_key)(r);
    }
}

/* Continues a submit whose image digest is known. The run's learned limits are set only now,
 * because they are learned per variant of the job, and the variant depends on that digest. */
static void continue_submit_with_image(struct request *r)
{
    learn_size(r->node, &r->run);
    if (r->learned_disk_bytes != 0) {
        learn_size_disk(r->node, &r->run, r->learned_disk_bytes);
    }
    runs_quota_cap_learned_memory(r->node, &r->run);
    await_image_inspection(r);
}

static void find_image(struct request *r);

/* May a node that this node cannot reach now have the run's image? */
static bool may_missing_node_have_image(const struct request *r)
{
    struct image_ref ref;
    struct run tagged = r->run;

    if (fitness_is_in_minority(r->node)) {
        return true;
    }
    if (image_ref_parse(str_of(r->run.image), &ref, NULL) != 0) {
        return false;
    }
    tagged.image_digest = ref.digest;
    return (ref.digest.algo != DIGEST_NONE ||
            supply_tag(r->node, ref.repository, ref.tag, &tagged.image_digest)) &&
           supply_awaits_missing_node(r->node, &tagged);
}

/* Should the sender repeat a request whose image has failed with this error? */
static bool should_repeat_after_pull(const struct request *r, int status)
{
    if (status == -ENOENT) {
        return false;
    }
    /* The sender of a web hook or an event cannot mend a login, and drops what gets a 422. */
    if (r->run.trigger == RUN_TRIGGER_HOOK || r->run.trigger == RUN_TRIGGER_EVENT) {
        return true;
    }
    return !supply_is_error_permanent(status);
}

/* status and e are those of an image_resolve_fn, or of an image_fetch_fn if there was a pull. */
static void refuse_without_image(struct request *r, int status, const struct err *e)
{
    struct err said = { .code = 0 };

    (void)err_say(&said, -ENOENT, "%s", err_text(e));
    if (!str_starts(str_of(said.text), "image '")) {
        (void)err_prefix(&said, "image '%s'", r->run.image);
    }
    /* A trigger's firing waits as long as the registry asks for a retry (-EAGAIN). */
    r->is_pull_error =
        status != -ENOENT && status != -EAGAIN && status != -EBUSY && status != -ENOMEM;
    if (status == -ENOMEM) {
        request_fail(r, ANSWER_INTERNAL, 0, NULL, "%s", said.text);
    } else if (status == -EBUSY) {
        /* Pool: requests that wait for a pull. Each of them is an API request, and the API gives
         * each tenant a share of those. */
        request_fail(r, ANSWER_QUEUE_FULL, RETRY_AFTER_S, NULL, "%s", said.text);
    } else if (status == -ENOENT && may_missing_node_have_image(r)) {
        request_fail(r, ANSWER_STARTING, RETRY_AFTER_S, NULL, "%.400s; a missing node may have it",
                     said.text);
    } else if (should_repeat_after_pull(r, status)) {
        request_fail(r, ANSWER_PULL_FAILED, RETRY_AFTER_DRAIN_S, NULL, "%s", said.text);
    } else {
        request_fail(r, ANSWER_UNKNOWN_IMAGE, 0, NULL, "%s", said.text);
    }
}

static void on_image_resolved(void *arg, int status, struct image_resolved *image,
                              const struct err *e)
{
    struct request *r = arg;
    struct image_ref ref;
    struct digest newest;
    bool here = image != NULL; /* true even if only other nodes can run the image */

    if (scope_ended(scope_of(r))) { /* the image store calls back even while the node closes */
        image_resolved_free(image);
        return;
    }
    /* Other nodes may have an image that this node lacks. */
    if (status == -ENOENT && image_ref_parse(str_of(r->run.image), &ref, NULL) == 0 &&
        supply_in_cluster(r->node, &ref, &newest)) {
        r->run.image_digest = newest;
        continue_submit_with_image(r);
        return;
    }
    /* The image may have been pushed to another node just now. */
    if (status == -ENOENT && runs_core_count_peers(r->node->runs->core) != 0 &&
        retry_after_gossip(r, find_image, IMAGE_TRIES)) {
        return;
    }
    if (!here) {
        refuse_without_image(r, status, e);
        return;
    }
    r->run.image_digest = image->digest;
    image_resolved_free(image);
    continue_submit_with_image(r);
}

static void find_image(struct request *r)
{
    struct image_ref ref;
    int rc = image_ref_parse(str_of(r->run.image), &ref, NULL);

    if (rc == 0) {
        supply_lookup(r->node, scope_of(r), &ref, on_image_resolved, r);
    }
    if (rc != 0) {
        request_fail_with_store_error(r, rc);
    }
}

void request_find_image(struct request *r)
{
    struct node *n = r->node;
    struct image_ref ref;
    struct err e = { 0 };

    if (image_ref_parse(str_of(r->run.image), &ref, &e) != 0) {
        request_fail(r, ANSWER_UNKNOWN_IMAGE, 0, NULL, "%s", err_text(&e));
        return;
    }
    if (supply_known(n, &ref, &r->run.image_digest)) {
        continue_submit_with_image(r);
        return;
    }
    supply_resolve(n, scope_of(r), &ref, on_image_resolved, r);
}

/* Adds the submit's call-back, which gives the run a document of its own. Returns false after it
 * has sent an error response. */
static bool add_callback(struct request *r)
{
    struct job_problems *problems = mem_zalloc(sizeof *problems);
    struct job *job = job_dup(r->doc->job);
    struct err e = { 0 };

    int rc = r->node->runs->above->add_callback(r->node, job, r->callback_url, r->callback_secret,
                                                problems, &e);
    if (rc != 0) {
        job_free(job);
        request_fail(r, rc == -EINVAL ? ANSWER_INVALID_DOCUMENT : ANSWER_INTERNAL, 0,
                     rc == -EINVAL ? problems : NULL, "%s", err_text(&e));
    } else {
        doc_unref(r->doc);
        r->doc = doc_new(job);
    }
    mem_free(problems);
    return rc == 0;
}

static void add_hook_delivery_to_document(struct request *r, struct str delivery)
{
    struct job *job = job_dup(r->doc->job);

    job->delivery = mem_strndup(delivery.p, delivery.n);
    doc_unref(r->doc);
    r->doc = doc_new(job);
}

/* Keeps in r the header that the job's profile_key names. */
static void copy_profile_key_header(struct request *r, const struct job *job,
                                    const struct runs_submit_args *s)
{
    const struct http1_head head = { .headers = s->headers, .headers_len = s->headers_len };
    char folded[JOB_PROFILE_KEY_MAX + 1];
    struct str name;

    if (job_profile_header(job, &name) && str_copy(folded, sizeof folded, name) == 0) {
        const struct str value = http1_header(&head, folded);
        if (value.p != NULL) {
            INSIST(job_key_format(job, value, r->profile) == 0);
        }
    }
}

struct ulid runs_new_id(struct node *n, int64_t now_us)
{
    return ulid_next(&n->runs->ids, (uint64_t)(now_us / 1000), sys_random_u64());
}

/* Delays the run until the time that its `at` or `delay` option asks for. Returns false after it
 * has sent an error response. */
static bool apply_start_delay(struct request *r, int64_t now_us)
{
    const struct job *job = r->doc->job;
    int64_t at_us = job->at_us != 0 ? job->at_us : now_us + (int64_t)job->delay_ms * 1000;

    if (at_us <= now_us) {
        r->run.scheduled_us = job->at_us != 0 ? job->at_us : r->run.scheduled_us;
        return true;
    }
    if (at_us - now_us > (int64_t)RUN_DELAY_MAX_MS * 1000) {
        request_fail(r, ANSWER_INVALID_OPTIONS, 0, NULL, "at: must be at most 90 days from now");
        return false;
    }
    r->run.retry_at_us = r->run.scheduled_us = at_us;
    return true;
}

/* Turns the record into a batch's. The document's retries, timeout and concurrency apply to the
 * batch's runs, not to the batch itself. */
static void convert_to_batch(struct run *run, const struct runs_submit_args *s)
{
    run->batch_len = s->batch_len;
    run->is_empty_batch = s->batch_len == 0;
    run->policy = run_make_batch_policy(&run->policy, s->batch_concurrency);
    run->limits.timeout_ms = 0;
}

/* Returns false after it has sent an error response. */
static bool check_secrets(struct request *r)
{
    const struct job_list *secrets = &r->doc->job->secrets;

    for (size_t i = 0; i < secrets->n; i++) {
        struct str name;
        (void)job_secret_file(secrets->v[i], &name);
        if (!table_get(table_core(r->node->table), TABLE_SECRET, STR(""), name, NULL)) {
            request_fail(r, ANSWER_UNKNOWN_SECRET, 0, NULL,
                         "there is no secret '%.*s' (agent secret set)", STR_ARG(name));
            return false;
        }
    }
    return true;
}

/* Takes the result of request_read_profile_key(). Returns false after it has sent an error
 * response. */
static bool check_profile_key(struct request *r, int rc, const char *why)
{
    if (rc == -EBADMSG || rc == -EMEDIUMTYPE) {
        request_fail(r, rc == -EBADMSG ? ANSWER_UNREADABLE : ANSWER_ENCODED, 0, NULL, "%s", why);
    } else if (rc != 0) {
        request_fail_with_store_error(r, rc);
    }
    return rc == 0;
}

static void choose_image(struct request *r, int rc, const char *why)
{
    if (!check_profile_key(r, rc, why)) {
        return;
    }
    if (r->is_accepted_as_failed) {
        claim_idempotency_key(r);
    } else if (r->run.image_digest.algo == DIGEST_NONE ||
               digest_eq(&r->run.image_digest, &no_image)) {
        request_find_image(r);
    } else {
        continue_submit_with_image(r);
    }
}

/* Builds the run's record from its final document, then resolves its image. */
static void build_run_record(struct request *r, const struct runs_submit_args *s)
{
    struct node *n = r->node;
    int64_t now_us = sys_wall_us();

    r->id = ulid_block(&n->runs->ids, (uint64_t)(now_us / 1000), sys_random_u64(), s->batch_len);
    job_make_run(r->doc->job, r->id, now_us, &r->run);
    if (r->is_repeat) {
        r->run.incarnation = r->incarnation;
        runs_spare_from_deletion(n, &r->run);
    }
    if (s->is_batch) {
        convert_to_batch(&r->run, s);
    }
    r->run.ends_stand = true;
    r->run.success_stands = true;
    run_set_text(r->run.entry_node, sizeof r->run.entry_node, str_of(n->settings.node.name));
    r->run.trigger = (uint8_t)s->trigger;
    memcpy(r->run.cause, r->cause, sizeof r->run.cause);
    runs_replication_choose_nodes(n, &r->run);
    r->run.scheduled_us = s->scheduled_us;
    if (!apply_start_delay(r, now_us)) {
        return;
    }
    r->run.payload_bytes = s->payload_bytes;
    r->run.payload_checksum = s->payload_checksum;
    memcpy(r->run.request_hash, s->request_hash, sizeof r->run.request_hash);
    if (r->inline_payload != NULL) {
        r->run.payload_bytes = r->inline_payload_len;
    }
    r->is_encoded = !r->doc->job->has_payload && http1_is_encoded(s->headers, s->headers_len);
    if (r->doc->job->has_payload) {
        if (r->spool_name[0] != '\0') { /* a payload in the document overrides an uploaded one */
            files_remove(n->dirs.spool, r->spool_name);
            r->spool_name[0] = '\0';
        }
        r->linked.bytes = 0;
        r->run.payload_checksum = 0;
        mem_free(r->inline_payload);
        r->inline_payload = TAKE(r->doc->job->payload);
        r->inline_payload_len = r->doc->job->payload_len;
        r->run.payload_bytes = r->inline_payload_len;
    }
    if (s->delivery.n != 0) {
        add_hook_delivery_to_document(r, s->delivery);
    }
    if (r->callback_url != NULL && !add_callback(r)) {
        return;
    }
    r->run.debug = (uint8_t)s->debug;
    r->run.image_digest = s->image;
    r->is_accepted_as_failed =
        !s->must_be_startable && run_read_refusal(&r->run, NULL) != RUN_REASON_NONE;
    if (!r->is_accepted_as_failed && s->checks_secrets && !check_secrets(r)) {
        return;
    }
    if (s->is_batch) {
        memcpy(r->run.profile, r->profile, sizeof r->run.profile); /* for the batch's runs */
        choose_image(r, 0, "");
    } else {
        request_read_profile_key(r, choose_image);
    }
}

/* Parses the run's own document into r->doc. Returns false after it has sent an error response. */
static bool parse_document(struct request *r, struct str text, enum job_mode mode,
                           const struct job *base)
{
    struct job_problems *problems = mem_zalloc(sizeof *problems);
    struct answer_error error = { 0 };

    struct job *job = runs_job_parse(r->node, text, mode, STR(""), base, problems, &error);
    if (job == NULL) {
        request_fail(r, error.code, 0, error.problems, "%s", error.detail);
    } else {
        doc_unref(r->doc);
        r->doc = doc_new(job);
    }
    mem_free(problems);
    return job != NULL;
}

/* A submit that waits for its job's document. */
struct waiting_submit {
    struct list link;   /* in `others` of the submit that started the read */
    struct list others; /* submits of the same job that arrived during the read */
    struct request *request;
    const struct runs_submit_args *submit;
    struct scope_timer timer; /* runs while the node catches up */
};

static struct waiting_submit *create_waiting_submit(struct request *r,
                                                    const struct runs_submit_args *s)
{
    struct waiting_submit *h = scope_alloc(scope_of(r), sizeof *h, NULL);
    struct runs_submit_args rest = *s;

    rest.payload = STR(""); /* the request has its own copy of the payload and the cause */
    rest.cause = (struct run_cause){ .end = NULL };
    h->request = r;
    h->submit = runs_submit_keep(scope_of(r), &rest);
    list_init(&h->link);
    list_init(&h->others);
    return h;
}

static void inherit_labels(struct request *r, struct str labels)
{
    size_t dropped = 0;

    if (labels.n == 0 || str_eqs(labels, r->doc->job->labels)) {
        return;
    }
    struct job *job = job_dup(r->doc->job);
    job_inherit_labels(job, labels, &dropped);
    if (dropped != 0 && base_may_warn(r->node)) {
        log_warn("a run of '%s' has no room for %zu labels of the step before it: the limits are "
                 "%d labels and %zu bytes",
                 job->name, dropped, JOB_LABELS_MAX, sizeof job->labels - 1);
    }
    doc_unref(r->doc);
    r->doc = doc_new(job);
}

/* Continues once the job's document is loaded: applies the submit's options to get the run's
 * document. */
static void apply_submit_options(struct request *r, const struct runs_submit_args *s)
{
    const struct job *job = r->doc->job;
    struct err e = { 0 };

    copy_profile_key_header(r, job, s);
    if (s->trigger == RUN_TRIGGER_API && s->document.n != 0 &&
        !base_caller_could_apply(r->node, &s->caller, job) &&
        job_callers_check(job, s->document, &e) != 0) {
        request_fail(r, ANSWER_FORBIDDEN, 0, NULL, "%s", err_text(&e));
        return;
    }
    if (str_trim(s->document).n == 0 || parse_document(r, s->document, JOB_OVERRIDE, job)) {
        inherit_labels(r, s->inherited_labels);
        build_run_record(r, s);
    }
}

/* Continues a submit that has waited for its job's document, or fails it. `doc` is NULL if the job
 * could not be read; `status` then says why. */
static void resume_waiting_submit(struct waiting_submit *h, int status, struct doc *doc)
{
    struct request *r = h->request;

    if (doc != NULL) {
        r->doc = doc_ref(doc);
        apply_submit_options(r, h->submit);
    } else if (status == -ENOENT && fitness_awaits_first_data(r->node)) {
        request_fail(r, ANSWER_STARTING, 0, NULL, "this node is joining, and has no jobs yet");
    } else if (status == -ENOENT) {
        request_fail(r, ANSWER_UNKNOWN_JOB, 0, NULL, "there is no job '%s'", h->submit->job.p);
    } else {
        request_fail_with_store_error(r, status);
    }
}

static void on_job_read(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct waiting_submit *h = arg;
    struct node *n = h->request->node;
    struct doc *doc = status == 0 ? doc_new(job_dup(job)) : NULL;

    if (map_get(&n->runs->requests.job_asks, h->submit->job) == h) {
        (void)map_remove(&n->runs->requests.job_asks, h->submit->job);
        if (doc != NULL) {
            docs_put(&n->runs->requests.jobs, h->submit->job, doc);
        }
    }
    resume_waiting_submit(h, status, doc);
    LIST_EACH (l, &h->others) {
        resume_waiting_submit(LIST_ITEM(l, struct waiting_submit, link), status, doc);
    }
    doc_unref(doc);
}

void runs_drop_cached_document(struct node *n, struct str name)
{
    docs_drop(&n->runs->requests.jobs, name);
    /* A read in flight may return the old revision. It still serves the submits that wait for it,
     * but it must not be cached or joined by new submits. */
    (void)map_remove(&n->runs->requests.job_asks, name);
}

/* Reads a job's document that is not cached. Concurrent submits of the job share one read, and each
 * keeps a copy of its arguments. */
static void load_job(struct request *r, const struct runs_submit_args *s)
{
    struct waiting_submit *h = create_waiting_submit(r, s);
    struct waiting_submit *first = map_get(&r->node->runs->requests.job_asks, s->job);

    if (first != NULL) {
        list_push_back(&first->others, &h->link);
        return;
    }
    /* If this fails for lack of memory, the next submit starts its own read. */
    (void)map_add(&r->node->runs->requests.job_asks, h->submit->job, h);
    job_store_get_job(r->node->store, scope_of(r), s->job, 0, on_job_read, h);
}

/* A run keeps the revision with which it was accepted, and a node that has been away may lack the
 * current revision. So the submit waits a moment for it. A minority refuses a key before it reads
 * the job, because the minority may end before the key is claimed. */
static void load_job_when_caught_up(void *arg)
{
    struct waiting_submit *h = arg;
    struct request *r = h->request;

    if (fitness_may_catch_up_soon(r->node)) {
        scope_timer_start(scope_of(r), &h->timer, CATCH_UP_POLL_MS, 0, load_job_when_caught_up, h);
    } else if (r->key[0] != '\0' && fitness_is_in_minority(r->node)) {
        r->run.trigger = (uint8_t)h->submit->trigger;
        on_key_claimed(r, ANSWER_STARTING, NULL);
    } else {
        load_job(r, h->submit);
    }
}

static void continue_submit(void *arg)
{
    const struct waiting_submit *h = arg;

    if (h->request->doc != NULL) {
        apply_submit_options(h->request, h->submit);
    } else if (h->submit->is_install
                   ? request_parse_install_document(h->request, h->submit)
                   : parse_document(h->request, h->submit->document, JOB_ONE_OFF, NULL)) {
        build_run_record(h->request, h->submit);
    }
}

/* Continues the submit in the next round of the loop. Ownership of `doc`, which is NULL for a
 * one-off, passes to the request. */
static void defer_submit(struct request *r, const struct runs_submit_args *s, struct doc *doc)
{
    r->doc = doc;
    scope_defer_post(scope_of(r), &r->later, continue_submit, create_waiting_submit(r, s));
}

static void payload_copy(struct request *r, struct str payload)
{
    if (payload.n != 0) {
        r->inline_payload = mem_dup(payload.p, payload.n);
        r->inline_payload_len = payload.n;
    }
}

static void write_run_cause(struct request *r, const struct runs_submit_args *s)
{
    struct run_cause cause = s->cause;

    cause.token = s->caller.name[0] != '\0' ? str_of(s->caller.name) : cause.token;
    run_cause_text(&cause, r->cause);
}

void runs_submit(struct node *n, const struct runs_submit_args *s, answer_run_fn *fn, void *arg)
{
    struct request *r = request_new(n, REQUEST_SUBMIT, fn, arg);
    struct answer_error error;

    if (s->spool_name.n != 0) {
        REQUIRE(str_copy(r->spool_name, sizeof r->spool_name, s->spool_name) == 0);
    }
    REQUIRE(str_copy(r->key, sizeof r->key, s->idempotency_key) == 0);
    write_run_cause(r, s);
    r->linked = runs_find_payload_source_output(s);
    if (s->callback_url.n != 0) {
        r->callback_url = mem_strndup(s->callback_url.p, s->callback_url.n);
        if (str_copy(r->callback_secret, sizeof r->callback_secret, s->callback_secret) != 0) {
            /* The name is too long. Use one that no secret can have. */
            (void)str_copy(r->callback_secret, sizeof r->callback_secret, STR("/"));
        }
    }
    payload_copy(r, s->payload);
    if (runs_check_trigger_admission(n, s->trigger, &error) != ANSWER_OK) {
        request_refuse(r, &error);
        return;
    }
    if (s->job.n == 0) {
        defer_submit(r, s, NULL);
        return;
    }
    if (!job_name_ok(s->job)) {
        error = (struct answer_error){ .code = ANSWER_UNKNOWN_JOB };
        (void)snprintf(error.detail, sizeof error.detail, "the job's name is not valid");
        request_refuse(r, &error);
        return;
    }
    if (!s->is_install && fitness_get_own_state(n) == FITNESS_CATCHING_UP &&
        !fitness_awaits_first_data(n)) {
        scope_defer_post(scope_of(r), &r->later, load_job_when_caught_up,
                         create_waiting_submit(r, s));
        return;
    }
    struct doc *doc = s->is_install ? NULL : docs_get(&n->runs->requests.jobs, s->job);
    if (doc != NULL || s->is_install) {
        defer_submit(r, s, doc);
    } else {
        load_job(r, s);
    }
}

void runs_submit_document(struct node *n, struct job *job, const struct run *earlier,
                          const struct runs_submit_args *s, answer_run_fn *fn, void *arg)
{
    struct request *r = request_new(n, REQUEST_SUBMIT, fn, arg);
    struct doc *doc = doc_new(job);
    struct answer_error error;

    r->is_repeat = true;
    r->incarnation = earlier->incarnation;
    r->learned_disk_bytes = earlier->limits.disk_learned ? earlier->limits.disk_bytes : 0;
    memcpy(r->profile, earlier->profile, sizeof r->profile);
    REQUIRE(str_copy(r->spool_name, sizeof r->spool_name, s->spool_name) == 0);
    if (s->debug != RUN_DEBUG_NONE) {
        job_debug_cause(earlier, s->caller.name, r->cause);
    } else {
        write_run_cause(r, s);
    }
    payload_copy(r, s->payload);
    if (runs_check_admission(n, s->payload_bytes, &error) == ANSWER_OK) {
        defer_submit(r, s, doc);
    } else {
        doc_unref(doc);
        request_refuse(r, &error);
    }
}

static void size_and_store_batch_run(struct request *r, int rc, const char *why)
{
    if (!check_profile_key(r, rc, why)) {
        return;
    }
    learn_size(r->node, &r->run);
    runs_quota_cap_learned_memory(r->node, &r->run);
    if (apply_start_delay(r, r->run.created_us)) {
        store_payload(r);
    }
}

void runs_submit_batch_run(struct node *n, const struct run *batch, uint32_t index,
                           uint32_t attempt, const struct runs_line *line, answer_run_fn *fn,
                           void *arg)
{
    struct request *r = request_new(n, REQUEST_SUBMIT, fn, arg);
    const struct job *job = line->doc->job;
    int64_t now_us = sys_wall_us();

    r->doc = doc_ref(line->doc);
    r->batch_doc = line->differs ? NULL : doc_ref(line->batch_doc);
    r->id = ulid_plus(batch->id, (int64_t)index + 1);
    job_make_run(job, r->id, now_us, &r->run);
    r->run.batch_len = batch->batch_len;
    r->run.batch_index = index + 1;
    r->run.attempt = attempt;
    r->run.epoch = batch->epoch;
    r->run.batch_retries = batch->user_retries;
    r->run.ends_stand = true;
    r->run.success_stands = true;
    /* Count the earlier attempts as retries, so that this record wins over every earlier record of
     * this run at the replica nodes. */
    r->run.user_retries = (uint16_t)(attempt - 1);
    r->run.owner = batch->owner;
    r->run.incarnation = batch->incarnation;
    r->run.trigger = batch->trigger;
    r->run.scheduled_us = batch->scheduled_us;
    r->run.image_digest = batch->image_digest;
    memcpy(r->profile, batch->profile, sizeof r->profile);
    memcpy(r->run.cause, batch->cause, sizeof r->run.cause);
    memcpy(r->run.entry_node, batch->entry_node, sizeof r->run.entry_node);
    runs_replication_choose_nodes(n, &r->run);
    payload_copy(r, (struct str){ job->payload, job->payload_len });
    r->run.payload_bytes = job->payload_len;
    if (line->file.offset != 0) {
        r->run.payload_bytes = line->file.bytes;
        r->batch_offset = line->file.offset;
        run_add_file_name(&r->run, line->file.name);
    }
    request_read_profile_key(r, size_and_store_batch_run);
}

/* ---- JOB_FX_STORE of a new run ---- */

struct accepting {
    struct node *node;
    uint64_t token, seq;
    struct ulid id;
};

static void on_run_accepted(void *arg, int status, bool replayed, const struct run *known)
{
    struct accepting a = *(struct accepting *)arg;
    struct request *r = request_find(a.node, a.token);

    (void)scope_end(scope_of(arg));
    if (r != NULL && replayed && known != NULL) {
        r->known = mem_dup(known, sizeof *known);
        r->replayed = true;
    }
    if (r != NULL && status == -EEXIST) {
        r->key_reused = true;
    }
    /* If the submit repeats an earlier one with the same idempotency key, nothing was written, and
     * -EEXIST makes the queue forget the new run. Otherwise JOB_EV_STORED follows when the replica
     * nodes have the run too. */
    runs_replication_on_new_run_stored(a.node, a.id, replayed ? -EEXIST : status);
}

void runs_store_and_replicate_new_run(struct node *n, const struct job_effect *fx)
{
    struct request *r = map_remove(&n->runs->requests.submits, ulid_key(&fx->run->id));
    struct accepting *a = scope_open(&n->scope, sizeof *a, NULL);

    INSIST(r != NULL);
    /* The payload has to stay as long as the record may be in the store, even if the request fails.
     * From here on uv_replication.c removes either both or neither. */
    r->spool_name[0] = '\0';
    *a = (struct accepting){ .node = n, .token = r->token, .seq = fx->seq, .id = fx->run->id };
    if (r->inline_payload != NULL && r->inline_payload_len != 0) {
        const struct job_body_key key = { a->id, JOB_BODY_PAYLOAD, 0 };
        INSIST(job_store_stage_body(n->store, key,
                                    (struct str){ r->inline_payload, r->inline_payload_len },
                                    false) == 0);
        r->inline_payload = mem_free(r->inline_payload);
    }
    r->is_sent = fx->run->replica_nodes_len != 0;
    runs_replicate_new_run(n, fx->run, fx->seq, &r->linked, r->key[0] != '\0');
    job_store_accept_run(n->store, scope_of(a), fx->run,
                         (r->batch_doc != NULL ? r->batch_doc : r->doc)->job, str_of(r->key),
                         on_run_accepted, a);
}
