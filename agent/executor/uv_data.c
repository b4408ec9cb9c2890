/* Connects inventory.h to the node: launcher reports, attempts' disks and devices, and metrics. */
#include <errno.h>
#include <stdio.h>
#include <sys/param.h>

#include "agent/base/files.h"
#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static struct inventory *inventory_of(const struct node *n)
{
    return capacity_inventory(n->executor->capacity);
}

static void facts_changed(struct node *n)
{
    if (n->executor->said_hello) {
        executor_publish_capacity(n);
        n->executor->owner->capacity(n);
    }
}

/* ---- inventories ---- */

/* Logs a warning for each entry of `now` (volumes, devices or CDI files) that is out of service,
 * unless it already was in `before`, for the same reason. */
static void say_out(const struct json *before, const struct json *now, const char *what,
                    const char *name_key, const char *why_key)
{
    for (const struct json *v = json_at(now, 0); v != NULL; v = v->next) {
        const struct json *old = json_at(before, 0);
        struct str name = str_of(json_text(v, name_key));
        while (old != NULL && (!str_eqs(name, json_text(old, name_key)) ||
                               strcmp(json_text(v, why_key), json_text(old, why_key)) != 0)) {
            old = old->next;
        }
        if (old == NULL && json_get(v, why_key) != NULL) {
            struct str own = { NULL, 0 };
            (void)json_str(json_first(v, "names"), &own);
            log_warn("%s '%.*s%s%.*s' is unavailable: %s", what, STR_ARG(name),
                     own.n != 0 ? "=" : "", STR_ARG(own), json_text(v, why_key));
        }
    }
}

static void say_news(struct node *n, const struct json *before, const struct json *now)
{
    const char *no_disk = json_text(json_get(now, "disk"), "out");
    const struct json *dropped = json_get(json_get(now, "caches"), "dropped");
    const struct json *dropped_before = json_get(json_get(before, "caches"), "dropped");

    if (no_disk[0] != '\0' && strcmp(no_disk, json_text(json_get(before, "disk"), "out")) != 0) {
        log_info("this node cannot provide disks or caches to runs: %s", no_disk);
    }
    say_out(json_get(before, "volumes"), json_get(now, "volumes"), "volume", "name", "out");
    say_out(json_get(before, "devices"), json_get(now, "devices"), "device", "kind", "out");
    say_out(json_get(before, "device_problems"), json_get(now, "device_problems"), "CDI file",
            "file", "why");
    for (const struct json *why = dropped != NULL && dropped_before != NULL ? dropped->child : NULL;
         why != NULL; why = why->next) {
        const uint64_t total = json_count(dropped, why->key.p);
        const uint64_t known = json_count(dropped_before, why->key.p);
        if (total > known) {
            telemetry_count(n->metrics, TELEMETRY_CACHE_DROPPED_TOTAL, TELEMETRY_LABELS(why->key.p),
                            total - known);
        }
    }
}

void executor_on_inventory(void *arg, struct json_doc *inventory)
{
    struct node *n = arg;
    const struct json_doc *before = inventory_document(inventory_of(n));

    say_news(n, before != NULL ? json_root(before) : NULL, json_root(inventory));
    inventory_set(inventory_of(n), inventory);
    facts_changed(n);
    if (n->executor->said_hello && json_first(json_root(inventory), "volumes") != NULL) {
        roster_save_capabilities(n); /* a volume's copy counts also while its node is away */
    }
}

/* Restores the measured cache savings from the facts that this node published in the
 * shared table before its restart. */
void executor_data_start(struct node *n)
{
    struct row_capability *c = mem_zalloc(sizeof *c);
    struct table_row_view row;

    if (table_get(table_core(n->table), TABLE_CAPABILITY, str_of(n->settings.node.name), STR(""),
                  &row) &&
        row_capability_parse(row.value, c, NULL) == 0) {
        for (size_t i = 0; i < c->facts_len; i++) {
            inventory_recall(inventory_of(n), &c->facts[i]);
        }
        row_capability_release(c);
    }
    mem_free(c);
}

/* ---- attempts ---- */

void executor_devices_read(const struct node *n, struct ulid id, uint32_t attempt, struct buf *out)
{
    char path[SANDBOX_DIR_CAP + 16];
    char dir[SANDBOX_DIR_CAP];

    sandbox_dir_name(id, attempt, dir);
    (void)snprintf(path, sizeof path, "%s/devices", dir);
    (void)sys_read_file(n->dirs.runs, path, SANDBOX_DEVICES_MAX, out, NULL);
}

bool executor_has_disk_quota(const struct node *n, const char *job)
{
    return n->executor->owner->quota(n, job).disk_bytes != UINT64_MAX;
}

uint64_t executor_get_disk_max(const struct node *n)
{
    return n->settings.sandbox.disk_max != 0 ? n->settings.sandbox.disk_max : NEEDS_DISK_MAX;
}

bool attempt_is_disk_unsaid(const struct attempt *a)
{
    return spec_disk_is_unsaid(a->doc != NULL ? &a->doc->job->limits : &a->run.limits,
                               &a->node->settings) ||
           a->run.limits.disk_learned;
}

/* Returns true if the attempt may get a disk that its document did not request. A quota counts only
 * requested disks, so a job under a disk quota never does. */
static bool may_have_disk(const struct attempt *a)
{
    return attempt_is_disk_unsaid(a) && !executor_has_disk_quota(a->node, a->run.job);
}

static bool is_install(const struct attempt *a)
{
    return a->doc != NULL && str_eqs(str_of(a->doc->job->files), NEEDS_FILES_LAYER);
}

/* Returns the disk that an attempt gets which asks for none, or 0. `held_bytes` is what its owner
 * has had reserved for it. */
static uint64_t size_disk(const struct attempt *a, uint64_t held_bytes)
{
    const struct settings *s = &a->node->settings;
    const uint64_t least = a->doc->job->limits.disk_bytes;
    const uint64_t free_bytes = inventory_free_now(inventory_of(a->node))->disk_bytes + held_bytes;
    struct inventory_counts stock;

    inventory_count(inventory_of(a->node), &stock);
    uint64_t bytes = MIN(a->run.limits.disk_bytes, route_get_learned_disk_max(stock.disk_bytes));
    bytes = held_bytes != 0 ? held_bytes : MIN(bytes, free_bytes);
    if (is_install(a)) {
        /* Room for the largest layer and its downloads, with two thirds left free: the layer is
         * stored again, as a result and in an image. */
        bytes = MAX(bytes, MIN(2 * s->image.layer_bytes, free_bytes / 3));
    }
    bytes = MIN(bytes, executor_get_disk_max(a->node));
    bytes -= bytes % NEEDS_DISK_MIN;
    return bytes > least ? bytes : a->run.limits.disk_learned && least <= free_bytes ? least : 0;
}

void attempt_choose_disk(struct attempt *a)
{
    struct capacity *capacity = a->node->executor->capacity;
    struct run_limits *l = &a->run.limits;
    AUTO_BUF struct buf devices = BUF_INIT(SANDBOX_DEVICES_MAX);

    if (!(l->disk_learned || is_install(a)) || l->on_disk || !may_have_disk(a)) {
        return;
    }
    const uint64_t bytes = size_disk(a, capacity_get_held_disk(capacity, a->run.id));
    /* Reserve the disk here: capacity_equip() skips an attempt that already has its devices. */
    (void)buf_addstr(&devices, str_of(capacity_devices_of(capacity, a->run.id)));
    l->on_disk = bytes != 0 && buf_error(&devices) == 0;
    if (l->on_disk) {
        capacity_adopt_data(capacity, a->run.id, bytes, buf_str(&devices));
        l->disk_bytes = bytes;
    }
}

void attempt_hold_data(struct attempt *a, struct str devices)
{
    capacity_adopt_data(a->node->executor->capacity, a->run.id, capacity_disk_of(&a->run.limits),
                        devices);

    a->run.usage.devices[0] = '\0';
    run_add_devices(&a->run.usage, devices);
}

void attempt_adopt_data(struct attempt *a)
{
    AUTO_BUF struct buf devices = BUF_INIT(SANDBOX_DEVICES_MAX);

    executor_devices_read(a->node, a->run.id, a->run.attempt, &devices);
    attempt_hold_data(a, buf_str(&devices));
}

/* Returns how many attempts of the run's job have failed on this node since its last success. */
static uint32_t count_failures_in_a_row(const struct attempt *a)
{
    char name[ROUTE_JOB_CAP];
    const struct route_row *row = route_learn_own(
        learn_model(a->node), learn_name(&a->run, false, name), learn_variant(&a->run));

    return row != NULL ? row->streak : 0;
}

bool attempt_remove_full_cache(struct attempt *a, struct sandbox_cache_fill fullest,
                               bool reports_no_space, struct job_result *r,
                               char detail[ERR_TEXT_MAX])
{
    /* A program may delete its unfinished file before init looks. Then its log has to tell, or else
     * its repeated failures. */
    enum { LOGGED_PERCENT = 50, REPEATED_PERCENT = 75, EARLIER_FAILURES = 2 };
    const bool has_failed = r->reason == RUN_REASON_SIGNAL || r->reason == RUN_REASON_TIMEOUT ||
                            (r->reason == RUN_REASON_EXIT && r->exit_code != 0);
    const bool is_logged = r->usage.hits == 0 && reports_no_space;
    const struct needs *needs = a->doc != NULL ? a->doc->job->needs : NULL;

    if (needs == NULL || fullest.mount >= needs->mounts_len) {
        return false;
    }
    const struct needs_mount *cache = &needs->mounts[fullest.mount];
    const bool has_filled_default = r->reason == RUN_REASON_EXIT && fullest.percent == 100 &&
                                    cache->cache_bytes == NEEDS_CACHE_DEFAULT;
    /* As on a disk that nobody declared, the program may have ignored a failed write. */
    const bool may_be_cut = has_filled_default && r->exit_code == 0;
    const bool may_fit_empty_cache = has_filled_default && r->usage.caches != RUN_CACHES_MADE &&
                                     a->run.policy.retries_asked_max != 0;
    if (may_be_cut || may_fit_empty_cache) {
        r->reason = RUN_REASON_QUOTA;
        r->exit_code = -1;
        r->uncharged = may_fit_empty_cache;
    } else if (!has_failed) {
        return false;
    }
    const bool was_full =
        fullest.percent >= (is_logged ? LOGGED_PERCENT : SANDBOX_CACHE_FULL_PERCENT);
    if (!was_full && (fullest.percent < REPEATED_PERCENT || r->usage.hits != 0 ||
                      count_failures_in_a_row(a) < EARLIER_FAILURES)) {
        return false;
    }
    (void)executor_forget_caches(a->node, str_of(a->run.job), str_of(cache->name));
    (void)snprintf(
        detail, ERR_TEXT_MAX,
        "%sits cache '%s' (%s) was %s and has been emptied; a larger \"size\" lasts longer",
        may_be_cut ? "it exited with 0, but files may be incomplete: " : "", cache->name,
        STR_SIZE_TEXT(cache->cache_bytes),
        was_full ? "full" : "nearly full, which may be why the job keeps failing,");
    r->detail = detail;
    return true;
}

bool attempt_end_disk(const struct attempt *a, uint64_t shared_bytes, uint8_t hits,
                      struct job_result *r, char detail[ERR_TEXT_MAX])
{
    const struct node *n = a->node;
    struct inventory_counts stock;

    inventory_count(inventory_of(n), &stock);
    const bool may_learn =
        may_have_disk(a) && a->doc != NULL && a->doc->job->limits.disk_bytes <= stock.disk_bytes;
    const struct spec_data_end end = {
        .in_memory_max = n->settings.sandbox.disk_bytes,
        .shared_bytes = shared_bytes,
        .job_learns_disk = may_learn && learn_is_named(&a->run) &&
                           n->settings.routing.policy == SETTINGS_POLICY_LEARNED,
    };
    spec_data_explain(&a->run.limits, &end, r, detail);
    bool is_cut = attempt_is_disk_unsaid(a) && spec_fail_on_full_disk(&a->run.limits, r, detail);
    /* A program that succeeds after a refused fallocate() has done without it. */
    if ((hits & SANDBOX_HIT_REFUSED) != 0) {
        r->usage.hits |= RUN_HIT_DISK;
        is_cut |= attempt_is_disk_unsaid(a) && r->exit_code != 0;
    }
    r->disk_learned = a->run.limits.disk_learned || (r->files_killed && may_learn) ||
                      (is_cut && may_have_disk(a) && !is_install(a));
    r->disk_bytes = capacity_disk_of(&a->run.limits);
    return is_cut;
}

void attempt_end_data(struct attempt *a, const struct sandbox_ended *s, uint64_t elapsed_us,
                      struct job_result *r, char detail[ERR_TEXT_MAX])
{
    struct node *n = a->node;
    AUTO_BUF struct buf resting = BUF_INIT(ERR_TEXT_MAX);
    const struct str devices = str_of(capacity_devices_of(n->executor->capacity, a->run.id));
    const bool is_cut = attempt_end_disk(a, s->usage.end.mem_shmem, s->result.hits, r, detail);
    const bool good = r->reason == RUN_REASON_EXIT && r->exit_code == 0;
    const bool failed =
        !good && !is_cut && (r->reason == RUN_REASON_EXIT || r->reason == RUN_REASON_SIGNAL);
    bool changed = false;

    memcpy(r->usage.devices, a->run.usage.devices, sizeof r->usage.devices);
    if (devices.n != 0 && (good || failed) &&
        inventory_learn_devices(inventory_of(n), devices, a->run.job, failed, loop_now_ms(n->loop),
                                &resting)) {
        log_warn("runs of three jobs failed in a row on device %s: no run gets that "
                 "device for ten minutes",
                 buf_cstr(&resting));
        changed = true;
    }
    if (r->usage.caches != RUN_CACHES_NONE) {
        telemetry_count(n->metrics, TELEMETRY_CACHE_STARTS_TOTAL,
                        TELEMETRY_LABELS(r->usage.caches == RUN_CACHES_FOUND ? "yes" : "no"), 1);
    }
    if (r->usage.caches == RUN_CACHES_FOUND || r->usage.caches == RUN_CACHES_MADE) {
        changed =
            inventory_learn_caches(inventory_of(n), str_of(a->run.job),
                                   r->usage.caches == RUN_CACHES_MADE, good ? elapsed_us : 0) ||
            changed;
    }
    if (changed) {
        executor_publish_capacity(n);
    }
}

/* ---- each second ---- */

void executor_data_tick(struct node *n)
{
    if (inventory_wake(inventory_of(n), loop_now_ms(n->loop))) {
        facts_changed(n);
    }
}

/* ---- metrics and API ---- */

void executor_data_metrics(struct node *n)
{
    static const enum telemetry_metric by_kind[] = { TELEMETRY_DEVICES, TELEMETRY_DEVICES_FREE,
                                                     TELEMETRY_DEVICES_UNHEALTHY };
    struct inventory_counts c;

    inventory_count(inventory_of(n), &c);
    telemetry_gauge(n->metrics, TELEMETRY_DISK_LIMIT_BYTES, TELEMETRY_NO_LABELS, c.disk_bytes);
    telemetry_gauge(n->metrics, TELEMETRY_DISK_RESERVED_BYTES, TELEMETRY_NO_LABELS,
                    c.disk_held_bytes);
    telemetry_gauge(n->metrics, TELEMETRY_CACHE_BYTES, TELEMETRY_NO_LABELS, c.cache_bytes);
    for (size_t m = 0; m < ARRAY_LEN(by_kind); m++) {
        telemetry_gauge_clear(n->metrics, by_kind[m]);
        for (const struct inventory_kind *k = c.kinds; k < c.kinds + c.kinds_len; k++) {
            const unsigned values[] = { k->all, k->free, k->all - k->usable };
            char kind[NEEDS_NAME_CAP];
            (void)str_copy(kind, sizeof kind, k->name);
            telemetry_gauge(n->metrics, by_kind[m], TELEMETRY_LABELS(kind), values[m]);
        }
    }
}

void executor_data_json(const struct node *n, struct json_w *w)
{
    inventory_to_json(inventory_of(n), w);
}

int executor_forget_caches(struct node *n, struct str job, struct str name)
{
    const struct json_doc *inventory = inventory_document(inventory_of(n));
    const struct json *c =
        inventory != NULL ? json_first(json_get(json_root(inventory), "caches"), "list") : NULL;
    char which[2 * NEEDS_NAME_CAP];
    int found = 0;

    if (!str_is_name(job) || (name.n != 0 && !str_is_name(name))) {
        return 0;
    }
    for (; c != NULL; c = c->next) {
        found += str_eqs(job, json_text(c, "job")) &&
                 (name.n == 0 || str_eqs(name, json_text(c, "name")));
    }
    (void)snprintf(which, sizeof which, "%.*s/%.*s", STR_ARG(job), STR_ARG(name));
    const int rc = n->closing ? -EPIPE : sandbox_client_forget_caches(n->launcher, str_of(which));
    return rc < 0 ? rc : found;
}
