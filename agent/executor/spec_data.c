/* A run's mounts, devices and disk: their part of the specification, and of a failure's
 * explanation. */
#include <inttypes.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/sandbox/sandbox_libraries.h"

static const char library_path[] = "LD_LIBRARY_PATH=";

void spec_data_make(const struct spec_input *in, struct sandbox_spec *s)
{
    const struct needs *n = in->job->needs;
    struct sandbox_limits *l = &s->limits;

    s->job = in->run->job;
    s->mounts = n != NULL ? n->mounts : NULL;
    s->mounts_len = n != NULL ? n->mounts_len : 0;
    s->tenant_len = s->mounts_len != 0 ? (uint8_t)str_of(in->tenant).n : 0;
    s->devices = in->devices;
    s->files = in->job->files;
    if (l->disk_files != 0) {
        l->disk_inodes = l->disk_files;
    } else if (l->on_disk && l->disk_bytes / NEEDS_DISK_BYTES_A_FILE > l->disk_inodes) {
        l->disk_inodes = l->disk_bytes / NEEDS_DISK_BYTES_A_FILE;
    }
    if (l->disk_bytes >= SANDBOX_DISK_SAMPLED_BYTES &&
        (in->run->limits.disk_learned || spec_disk_is_unsaid(&in->job->limits, in->settings))) {
        l->disk_bytes += SANDBOX_DISK_MARGIN_BYTES;
    }
}

bool spec_disk_is_unsaid(const struct run_limits *l, const struct settings *s)
{
    return !l->on_disk && !l->disk_said && l->disk_files == 0 &&
           l->disk_bytes == s->sandbox.disk_bytes;
}

/* Returns the last value of LD_LIBRARY_PATH in env, or `before` if there is none. */
static const char *library_path_in(char *const *env, size_t n, const char *before)
{
    for (size_t i = 0; i < n; i++) {
        before = str_starts(str_of(env[i]), library_path) ? env[i] + strlen(library_path) : before;
    }
    return before;
}

static void add_folder(struct buf *path, struct str folder)
{
    struct str rest = buf_str(path);
    struct str known;

    while (str_split(&rest, ':', &known)) {
        if (str_eq(known, folder)) {
            return;
        }
    }
    (void)buf_addf(path, "%s%.*s", path->len != 0 ? ":" : "", STR_ARG(folder));
}

/* Appends a device's environment variables. They override the job's, so if one is LD_LIBRARY_PATH,
 * *own (that variable's value so far) is set to its value. */
static void add_variables(const struct json *device, const char **own, struct buf *out)
{
    struct str text;

    for (const struct json *v = json_first(device, "env"); json_str(v, &text); v = v->next) {
        (void)buf_addf(out, "%.*s%c", STR_ARG(text), '\0');
        *own = str_starts(text, library_path) ? text.p + strlen(library_path) : *own;
    }
}

static void add_folders(const struct json *device, struct buf *path)
{
    struct str text;

    if (json_get(device, "cuda_compat") != NULL) {
        add_folder(path, STR(SANDBOX_DRIVER_COMPAT));
    }
    if (json_first(device, "libraries") != NULL) {
        add_folder(path, STR(SANDBOX_DRIVER_LIBRARIES));
    }
    for (const struct json *v = json_first(device, "folders"); json_str(v, &text); v = v->next) {
        add_folder(path, text);
    }
}

void spec_data_env(const struct spec_input *in, struct buf *out)
{
    AUTO_BUF struct buf path = BUF_INIT(JOB_ARG_BYTES_MAX);
    const struct str devices = str_of(in->devices);

    if (in->job->files != NULL) {
        (void)buf_addf(out, "AGENT_FILES_DIR=%s%c", in->job->files, '\0');
    }
    if (devices.n == 0 || in->inventory == NULL) {
        return;
    }
    const char *own = library_path_in(in->config->env.v, in->config->env.n, "");
    own = library_path_in(in->job->env.v, in->job->env.n, own);
    for (struct str rest = devices, id; str_split(&rest, ',', &id);) {
        add_variables(sandbox_inventory_device(in->inventory, id), &own, out);
    }
    (void)buf_adds(&path, own);
    for (struct str rest = devices, id; str_split(&rest, ',', &id);) {
        add_folders(sandbox_inventory_device(in->inventory, id), &path);
    }
    if (path.len != strlen(own)) {
        (void)buf_addf(out, "%s%s%c", library_path, buf_cstr(&path), '\0');
    }
    (void)buf_addf(out, "AGENT_DEVICES=%s%c", in->devices, '\0');
    out->error = out->error != 0 ? out->error : buf_error(&path);
}

/* Returns true if a disk of `size` bytes counts as full. That is before its last block is used,
 * because ext4 refuses a write as soon as the page cache's largest chunk does not fit. */
static bool is_full(uint64_t used, uint64_t size)
{
    enum { CHUNK = 2 << 20 };

    return used > size / 2 && used + CHUNK > size;
}

/* Returns true if a sample has found the run's disk full. A learned disk that is sampled often has
 * a margin above its limit, so ext4 refuses nothing below the limit. */
static bool was_seen_full(const struct run_limits *l, const struct job_result *r)
{
    const uint64_t peak = r->usage.counts[RUN_DISK_PEAK_BYTES];
    const bool has_margin = l->disk_learned && l->disk_bytes >= SANDBOX_DISK_SAMPLED_BYTES;

    return l->on_disk && !has_margin ? is_full(peak, l->disk_bytes) : peak >= l->disk_bytes;
}

/* Returns the size of the run's tmpfs files if they probably caused its OOM kill, else 0. Programs
 * that spill to files fill most of their memory first (DuckDB four fifths, sort its whole buffer),
 * so a small share of files is enough. */
static uint64_t files_to_blame(const struct run_limits *l, const struct spec_data_end *end,
                               const struct job_result *r, uint64_t memory)
{
    const uint64_t seen = r->usage.counts[RUN_DISK_PEAK_BYTES];
    /* The sandbox's init measures the files. If it was killed with the job, use the kernel's count
     * of shared memory instead. */
    const uint64_t files = seen != 0 ? seen : end->shared_bytes;

    if (r->reason != RUN_REASON_OOM || r->uncharged || l->on_disk) {
        return 0;
    }
    return files >= memory / 16 ? files : 0;
}

void spec_data_explain(const struct run_limits *l, const struct spec_data_end *end,
                       struct job_result *r, char dst[ERR_TEXT_MAX])
{
    const bool failed =
        r->reason == RUN_REASON_SIGNAL || (r->reason == RUN_REASON_EXIT && r->exit_code != 0);
    const uint64_t memory = r->memory_bytes != 0 ? r->memory_bytes : l->memory_bytes;
    const uint64_t files = files_to_blame(l, end, r, memory);

    if (files != 0) {
        (void)snprintf(dst, ERR_TEXT_MAX,
                       "used more memory than its limit (%s), %s of it files that it wrote: "
                       "\"disk\": \"%" PRIu64 "GiB\" puts them on disk%s",
                       STR_SIZE_TEXT(memory), STR_SIZE_TEXT(files), (end->in_memory_max >> 30) + 1,
                       end->job_learns_disk ? "; the job's next runs get a disk without that" : "");
        r->files_killed = true;
        r->detail = dst;
    } else if (failed && l->on_disk && (r->usage.hits & RUN_HIT_FILES) == 0 &&
               was_seen_full(l, r)) {
        r->usage.hits |= RUN_HIT_DISK;
        (void)snprintf(dst, ERR_TEXT_MAX, "its disk was full (%s)", STR_SIZE_TEXT(l->disk_bytes));
        r->detail = dst;
    }
}

bool spec_fail_on_full_disk(const struct run_limits *l, struct job_result *r,
                            char dst[ERR_TEXT_MAX])
{
    if (r->reason != RUN_REASON_EXIT && r->reason != RUN_REASON_SIGNAL &&
        r->reason != RUN_REASON_TIMEOUT && r->reason != RUN_REASON_QUOTA) {
        return false;
    }
    if (was_seen_full(l, r)) {
        r->usage.hits |= RUN_HIT_DISK;
    }
    if ((r->usage.hits & (RUN_HIT_DISK | RUN_HIT_FILES)) == 0) {
        return false;
    }
    if (r->reason == RUN_REASON_EXIT && r->exit_code == 0) {
        r->reason = RUN_REASON_QUOTA;
        r->exit_code = -1;
        (void)snprintf(dst, ERR_TEXT_MAX,
                       "it exited with 0, but its disk was full (%s), so files may be incomplete",
                       STR_SIZE_TEXT(l->disk_bytes));
        r->detail = dst;
    }
    return true;
}

bool spec_reports_no_space(struct str log_end)
{
    return str_contains(log_end, "o space left on device"); /* Go and Node.js write "no" */
}

bool spec_may_have_filled_disk(const struct run_limits *l, const struct job_result *r)
{
    /* Files are charged as memory until they are written to a device. */
    const uint64_t written =
        r->usage.memory_peak_bytes + (l->on_disk ? r->usage.io_write_bytes : 0);

    return l->disk_bytes >= SANDBOX_DISK_SAMPLED_BYTES ? was_seen_full(l, r)
                                                       : is_full(written, l->disk_bytes);
}

void spec_explain_no_space(const struct run_limits *l, const struct settings *s, struct str log_end,
                           struct job_result *r)
{
    /* 0: /dev/shm is as large as the memory limit, which a run therefore reaches first. */
    const uint64_t shm = l->shm_bytes != 0 ? l->shm_bytes : s->sandbox.shm_bytes;

    if (!spec_reports_no_space(log_end)) {
        return;
    }
    if (shm != 0 && str_contains(log_end, "/dev/shm") && r->usage.memory_peak_bytes >= shm) {
        r->usage.hits |= RUN_HIT_SHM;
        r->detail = "reached its limit of /dev/shm";
    } else if (spec_may_have_filled_disk(l, r)) {
        r->usage.hits |= RUN_HIT_DISK;
        r->detail = "reached its limit of disk";
    }
}
