/* Writes a placement decision as JSON, with the verdict on each candidate. */

#include "agent/routing/data.h"
#include "agent/routing/disk_time.h"
#include "agent/routing/real.h"
#include "agent/routing/routing.h"
#include "common/insist.h"

static const char *route_verdict_name(enum route_verdict_kind kind)
{
    static const char *const names[] = {
        [ROUTE_FIT] = "fit",
        [ROUTE_BUSY] = "busy",
        [ROUTE_DRAINING] = "draining",
        [ROUTE_REQUIREMENT] = "requirement",
        [ROUTE_TOO_MUCH_MEMORY] = "too_much_memory",
        [ROUTE_TOO_MANY_CPUS] = "too_many_cpus",
        [ROUTE_OTHER_ARCH] = "other_architecture",
        [ROUTE_ISA] = "instructions_missing",
        [ROUTE_REFUSED] = "refused",
        [ROUTE_TOO_MUCH_DISK] = "too_much_disk",
        [ROUTE_NO_VOLUME] = "no_volume",
        [ROUTE_NO_DEVICE] = "no_device",
        [ROUTE_DISK_TAKEN] = "disk_taken",
        [ROUTE_DEVICE_TAKEN] = "device_taken",
        [ROUTE_SURPLUS] = "surplus",
        [ROUTE_SLOW_RUNNER] = "slow_runner",
    };

    REQUIRE((size_t)kind < ARRAY_LEN(names));
    return names[kind];
}

const char *route_basis_name(enum route_basis basis)
{
    static const char *const names[] = {
        [ROUTE_BASIS_NONE] = "none",
        [ROUTE_BASIS_LOCAL] = "local",
        [ROUTE_BASIS_WAIT] = "wait",
        [ROUTE_BASIS_REQUIRE] = "require",
        [ROUTE_BASIS_PREFER] = "prefer",
        [ROUTE_BASIS_LEARNED] = "learned",
        [ROUTE_BASIS_EXPLORE] = "explore",
        [ROUTE_BASIS_LEAST_LOADED] = "least_loaded",
        [ROUTE_BASIS_POWER_OF_TWO] = "power_of_two",
        [ROUTE_BASIS_RANDOM] = "random",
        [ROUTE_BASIS_HOLD] = "hold",
    };

    REQUIRE((size_t)basis < ARRAY_LEN(names));
    return names[basis];
}

static void seconds(struct json_w *w, const char *key, uint64_t us)
{
    json_kv_real(w, key, (double)us / 1e6, 6);
}

static const char *const policies[] = {
    [ROUTE_LEARNED] = "learned",
    [ROUTE_LEAST_LOADED] = "least-loaded",
    [ROUTE_POWER_OF_TWO] = "power-of-two",
    [ROUTE_RANDOM] = "random",
};

static const char *route_policy_name(enum route_policy policy)
{
    REQUIRE((size_t)policy < ARRAY_LEN(policies));
    return policies[policy];
}

static void learned_to_json(struct json_w *w, const struct route_candidate *c)
{
    const struct route_learned *l = &c->learned;

    json_w_key(w, "learned");
    if (l->mean_us == 0) {
        json_w_null(w);
        return;
    }
    json_w_obj(w);
    seconds(w, "seconds", l->mean_us);
    /* The spread is a factor: with a probability of two thirds, the mean lies between seconds /
     * spread and seconds * spread. */
    json_kv_real(w, "spread", route_exp(l->spread), 3);
    json_kv_real(w, "runs", l->runs, 1);
    json_kv_real(w, "class_runs", l->class_runs, 1);
    json_kv_real(w, "health", route_exp(l->health), 3);
    json_w_end(w);
}

static void level(struct json_w *w, const char *key, uint8_t isa)
{
    char text[] = "x86-64-v?";

    text[sizeof(text) - 2] = (char)('0' + isa % 10);
    json_kv_cstr(w, key, text);
}

/* Writes the image's architecture as "needs": "arm64", or for an image index a list such as "arm64,
 * s390x". */
static void architectures(struct json_w *w, const struct route_request *req)
{
    AUTO_BUF struct buf b = BUF_INIT(1024);

    for (size_t i = 0; i < req->platforms_len; i++) {
        bool again = false;
        for (size_t k = 0; k < i; k++) {
            again = again || str_eq(req->platforms[k].arch, req->platforms[i].arch);
        }
        if (!again) {
            (void)buf_adds(&b, b.len != 0 ? ", " : "");
            (void)buf_addstr(&b, req->platforms[i].arch);
        }
    }
    json_kv_str(w, "needs", req->platforms_len != 0 ? buf_str(&b) : req->arch);
}

static void data_to_json(struct json_w *w, const struct route_request *req,
                         const struct route_verdict *v)
{
    char lack[ROUTE_LACK_CAP];

    if (route_data_lack(req, v, lack)) {
        json_kv_cstr(w, "detail", lack);
    }
    if (v->cache != ROUTE_CACHES_NONE) {
        json_kv_bool(w, "caches_warm", v->cache == ROUTE_CACHES_WARM);
    }
    if (v->data_us != 0) {
        seconds(w, "data_seconds", v->data_us);
    }
}

static void warmth_to_json(struct json_w *w, const struct route_warmth *warmth)
{
    static const char *const sources[] = {
        [ROUTE_WARMTH_NODE] = "node",
        [ROUTE_WARMTH_CLASS] = "class",
        [ROUTE_WARMTH_CLUSTER] = "cluster",
        [ROUTE_WARMTH_GUESS] = "guess",
    };

    if (warmth->source == ROUTE_WARMTH_NONE) {
        return;
    }
    json_kv_obj(w, "worker");
    json_kv_bool(w, "idle", warmth->wait_us == 0);
    seconds(w, "wait_seconds", warmth->wait_us);
    if (warmth->init_us != 0) {
        seconds(w, "init_seconds", warmth->init_us);
    }
    json_kv_cstr(w, "source", sources[warmth->source]);
    json_w_end(w);
}

/* The run time of a job that never ran is only the model's prior, and is written as 0. */
static void write_times(struct json_w *w, const struct route_times *t, bool has_run)
{
    const uint64_t run_us = has_run ? t->run_us : 0;

    json_kv_obj(w, "expected");
    seconds(w, "wait_seconds", t->wait_us);
    seconds(w, "transfer_seconds", t->transfer_us);
    seconds(w, "start_seconds", t->start_us);
    seconds(w, "run_seconds", run_us);
    seconds(w, "end_seconds", t->wait_us + t->transfer_us + t->start_us + run_us);
    seconds(w, "delay_to_others_seconds", has_run ? t->harm_us : 0);
    json_w_end(w);
}

static void write_score(struct json_w *w, const struct route_request *req,
                        const struct route_candidate *c, const struct route_verdict *v)
{
    seconds(w, "score", v->score_us);
    if (req->policy == ROUTE_LEARNED) {
        write_times(w, &v->expected, c->learned.runs > 0);
    }
    if (req->prefer_len != 0) {
        json_kv_u64(w, "preferences_held", v->preferred);
    }
    if (v->job_full) {
        json_kv_bool(w, "job_full", true);
    }
    if (v->job_full && route_is_disk_busy(req, c)) {
        json_kv_bool(w, "disk_busy", true);
    }
    if (v->job_full && req->batch_waiting != 0) {
        json_kv_bool(w, "batch_full", true);
    }
}

static void candidate_to_json(struct json_w *w, const struct route_request *req,
                              const struct route_candidate *c, const struct route_verdict *v)
{
    uint8_t needed;

    json_w_obj(w);
    json_kv_str(w, "node", c->node);
    json_kv_cstr(w, "verdict", route_verdict_name(v->kind));
    if (v->kind == ROUTE_REQUIREMENT) {
        json_kv_str(w, "requirement", req->require[v->require_index]);
    }
    if (v->kind == ROUTE_OTHER_ARCH) {
        architectures(w, req);
        json_kv_str(w, "has", c->arch);
    } else if (v->kind == ROUTE_ISA) {
        (void)route_needs(req, c, &needed);
        level(w, "needs", needed);
        level(w, "has", c->isa);
    }
    json_kv_bool(w, "local", c->local);
    if (c->class_id.n != 0) {
        json_kv_str(w, "class", c->class_id);
    }
    data_to_json(w, req, v);
    warmth_to_json(w, &v->warmth);
    if (route_is_scored(v)) {
        write_score(w, req, c, v);
    }
    if (v->kind == ROUTE_SURPLUS) {
        json_kv_cstr(w, "detail", "its pool does not need it, and another node has room");
    } else if (v->kind == ROUTE_SLOW_RUNNER) {
        json_kv_cstr(w, "detail", "its processors are busy, and the job is much faster elsewhere");
    } else if (c->is_surplus) {
        json_kv_bool(w, "surplus", true);
    }
    if (c->fails != ROUTE_FAILS_NONE) {
        json_kv_bool(w, "fails_there", true);
    }
    if (c->failed_last) {
        json_kv_bool(w, "failed_last", true);
    }
    if (c->illegal_there) {
        json_kv_bool(w, "illegal_instruction_there", true);
    }
    if (v->trial) {
        json_kv_bool(w, "trial", true);
    }
    json_kv_bool(w, "image_warm", c->image_warm);
    seconds(w, "wait_seconds", c->wait_us);
    seconds(w, "cold_seconds", c->image_warm ? 0 : c->cold_us);
    if (!c->image_warm) {
        json_kv_u64(w, "cold_starts", c->cold_runs);
    }
    json_w_key(w, "run_seconds");
    if (c->run_us != 0) {
        json_w_real(w, (double)c->run_us / 1e6, 6);
    } else {
        json_w_null(w);
    }
    learned_to_json(w, c);
    json_kv_bool(w, "probed", c->probed);
    seconds(w, "age_seconds", c->age_us);
    json_kv_u64(w, "queued", c->queued);
    json_kv_u64(w, "slots_free", c->slots_free);
    json_kv_u64(w, "memory_free_bytes", c->memory_free_bytes);
    json_kv_real(w, "crowding", route_crowding(req, c), 3);
    json_kv_u64(w, "polluters", c->polluters);
    json_w_end(w);
}

/* Writes the instruction sets that the image does not use. A node is not assumed to be faster for
 * having them. */
static void absent_to_json(struct json_w *w, unsigned absent)
{
    static const struct {
        unsigned bit;
        const char *name;
    } names[] = { { ROUTE_HAS_AES, "aes" },
                  { ROUTE_HAS_SHA, "sha" },
                  { ROUTE_HAS_AVX2, "avx2" },
                  { ROUTE_HAS_AVX512, "avx512" } };

    json_kv_arr(w, "image_without");
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if ((absent & names[i].bit) != 0) {
            json_w_cstr(w, names[i].name);
        }
    }
    json_w_end(w);
}

/* Writes all members of the decision's object but its candidates. */
static void write_outcome(struct json_w *w, const struct route_request *req,
                          const struct route_candidate *candidates,
                          const struct route_decision *decision)
{
    json_kv_cstr(w, "policy", route_policy_name(req->policy));
    json_kv_cstr(w, "basis", route_basis_name(decision->basis));
    json_w_key(w, "node");
    if (decision->chosen >= 0) {
        json_w_str(w, candidates[decision->chosen].node);
    } else {
        json_w_null(w);
    }
    if (decision->hold >= 0 && decision->basis == ROUTE_BASIS_HOLD) {
        json_kv_str(w, "waits_for", candidates[decision->hold].node);
    }
    if (decision->waits_for_job) {
        json_kv_bool(w, "waits_for_job", true);
    }
    if (decision->waits_for_job && route_is_disk_busy(req, &candidates[decision->hold])) {
        json_kv_bool(w, "waits_for_disk", true);
    }
    if (decision->waits_for_job && req->batch_waiting != 0) {
        json_kv_bool(w, "waits_for_batch", true);
    }
    json_kv_bool(w, "possible", decision->possible);
    json_kv_u64(w, "size_bytes", req->size_bytes);
    json_kv_u64(w, "payload_bytes", req->payload_bytes);
    if (req->size_is_usual) {
        json_kv_bool(w, "size_is_usual", true);
    }
    if (req->profile_key.n != 0) {
        json_kv_str(w, "profile_key", req->profile_key);
    }
    if (req->pollutes) {
        json_kv_cstr(w, "cache_class", "polluter");
    }
    if (req->image_bytes != 0) {
        json_kv_u64(w, "image_bytes", req->image_bytes);
    }
    if (req->isa != 0) {
        level(w, "image_needs", req->isa);
    }
    if (req->absent != 0) {
        absent_to_json(w, req->absent);
    }
}

void route_write_brief_decision(struct json_w *w, const struct route_request *req,
                                const struct route_candidate *candidates, size_t candidates_len,
                                const struct route_verdict *verdicts,
                                const struct route_decision *decision)
{
    struct route_shown shown;

    route_pick_shown(candidates, candidates_len, verdicts, decision, &shown);
    json_w_obj(w);
    write_outcome(w, req, candidates, decision);
    if (shown.len < candidates_len) {
        json_kv_u64(w, "candidates_omitted", candidates_len - shown.len);
    }
    json_kv_arr(w, "candidates");
    for (size_t i = 0; i < shown.len; i++) {
        candidate_to_json(w, req, &candidates[shown.v[i]], &verdicts[shown.v[i]]);
    }
    json_w_end(w);
    json_w_end(w);
}

void route_to_json(struct json_w *w, const struct route_request *req,
                   const struct route_candidate *candidates, size_t candidates_len,
                   const struct route_verdict *verdicts, const struct route_decision *decision)
{
    json_w_obj(w);
    write_outcome(w, req, candidates, decision);
    json_kv_arr(w, "candidates");
    for (size_t i = 0; i < candidates_len; i++) {
        candidate_to_json(w, req, &candidates[i], &verdicts[i]);
    }
    json_w_end(w);
    json_w_end(w);
}
