/*
 * Records the last run that each trigger started, so that any node can show it in lists. A row of
 * the shared table maps "JOB/KIND/ID" to the run's id, which also contains the time. Rows are
 * written in periodic batches, so a busy trigger costs no more than a slow one.
 *
 * The row "JOB/KIND/ID/NODE" counts the firings of a sensor or `after` trigger that a node skipped.
 */
#include <stdio.h>

#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { SKIPS_ROW_CAP = 256, MARK_LEN = 9, MARKS_MAX = 23, COUNTERS_MAX = 4096 };
enum { WRITE_MS = 2000, WRITE_MAX = 64, WAITING_MAX = 4096, KEY_CAP = TABLE_KEY_MAX + 1 };

struct firing {
    struct list link;
    char run[ULID_TEXT_CAP];
    uint64_t skips;
    int64_t created_us; /* of the trigger that has skipped */
    char key[KEY_CAP];
};

struct firings {
    struct list waiting; /* struct firing: not written yet, the oldest first */
    struct map by_key;
    struct watch *watch;
    /* The nodes that have rows of skips. Their counts stay valid when they leave. */
    uint32_t counters[COUNTERS_MAX];
    size_t counters_len;
    uint64_t write_ms;
    unsigned skips_written; /* since the last batch; the first WRITE_MAX do not wait for the next */
};

static struct str format_row_key(char dst[KEY_CAP], const char *job, unsigned kind,
                                 const struct trigger *t)
{
    (void)snprintf(dst, KEY_CAP, "%s/%s/%s", job, run_trigger_name((enum run_trigger)kind),
                   triggers_get_table_key(kind, t));
    return str_of(dst);
}

static void write_pending_rows(struct node *n, size_t most);

static struct firing *find_or_add_pending_row(struct node *n, struct str key)
{
    struct firings *all = n->firings;
    struct firing *f = map_get(&all->by_key, key);

    if (f == NULL) {
        write_pending_rows(n, all->by_key.len == WAITING_MAX ? 1 : 0);
        f = mem_zalloc(sizeof *f);
        (void)str_copy(f->key, sizeof f->key, key);
        INSIST(map_add(&all->by_key, str_of(f->key), f) == 0);
        list_push_back(&all->waiting, &f->link);
    }
    return f;
}

static void on_run_changed(void *arg, const struct run *run)
{
    struct node *n = arg;
    char key[KEY_CAP];

    if (run->trigger == RUN_TRIGGER_API || run->state != RUN_QUEUED || run->attempt != 1) {
        return;
    }
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);
    const struct trigger_set *set = triggers_find(n, str_of(run->job));
    for (size_t k = 0; set != NULL && k < TRIGGER_KINDS_LEN; k++) {
        const struct trigger *t = trigger_find(set, k, cause.trigger);
        if (t != NULL && set->kinds[k]->run == run->trigger) {
            ulid_format(
                run->id,
                find_or_add_pending_row(n, format_row_key(key, run->job, run->trigger, t))->run);
        }
    }
}

/* ---- skipped firings ---- */

/* The key has the id even for `after`, whose triggers may share a name. */
static struct str format_trigger_id_key(char dst[KEY_CAP], const char *job, unsigned kind,
                                        const struct trigger *t)
{
    (void)snprintf(dst, KEY_CAP, "%s/%s/%s", job, run_trigger_name((enum run_trigger)kind), t->id);
    return str_of(dst);
}

static struct str format_skip_count_key(char dst[KEY_CAP], const char *key, uint32_t node)
{
    (void)snprintf(dst, KEY_CAP, "%.200s/%u", key, node);
    return str_of(dst);
}

/* The row "COUNT CREATED_US MARK…". By CREATED_US, a trigger ignores the row of a deleted trigger
 * with its id. The marks are hashes of the last skipped firings' keys, the newest first. */
struct skips {
    uint64_t count;
    char marks[MARKS_MAX * MARK_LEN + 1];
};

/* Leaves the marks in `text`. */
static bool parse_skip_row(struct str *text, uint64_t *ret_count, int64_t *ret_created_us)
{
    struct str count;
    struct str time;
    uint64_t created_us = 0;
    const bool is_valid = str_split(text, ' ', &count) && str_split(text, ' ', &time) &&
                          str_u64(count, ret_count) == 0 && str_u64(time, &created_us) == 0;

    *ret_created_us = (int64_t)created_us;
    return is_valid;
}

static struct skips read_skip_count(const struct node *n, const char *key, int64_t created_us,
                                    uint32_t node)
{
    struct skips s = { .count = 0 };
    char name[KEY_CAP];
    struct table_row_view row;
    uint64_t count = 0;
    int64_t row_us = 0;

    if (table_get(table_core(n->table), TABLE_FIRED, STR(""),
                  format_skip_count_key(name, key, node), &row) &&
        parse_skip_row(&row.value, &count, &row_us) && row_us == created_us) {
        s.count = count;
        run_set_text(s.marks, sizeof s.marks, row.value);
    }
    return s;
}

static void increase_skip_count(struct node *n, const struct firing *f, const char *mark)
{
    const struct skips s = read_skip_count(n, f->key, f->created_us, n->id32);
    char name[KEY_CAP];
    char row[SKIPS_ROW_CAP];

    (void)snprintf(row, sizeof row, "%llu %lld %.*s%.*s", (unsigned long long)s.count + f->skips,
                   (long long)f->created_us, MARK_LEN, mark, (MARKS_MAX - 1) * MARK_LEN, s.marks);
    (void)triggers_write_row(n, TABLE_FIRED, format_skip_count_key(name, f->key, n->id32),
                             str_of(row), NULL, NULL, NULL);
}

static bool is_skip_already_counted(const struct node *n, const struct firing *f, uint32_t node,
                                    const char *mark)
{
    const struct skips s = read_skip_count(n, f->key, f->created_us, node);

    return strstr(s.marks, mark) != NULL;
}

static struct str format_mark(char dst[MARK_LEN + 1], const char *firing)
{
    (void)snprintf(dst, MARK_LEN + 1, "%08x ", (uint32_t)map_hash(0, 0, firing, strlen(firing)));
    return str_of(dst);
}

void triggers_count_skip_once(struct node *n, const char *job, unsigned kind,
                              const struct trigger *t, const char *firing)
{
    struct firing f = { .skips = 1, .created_us = t->created_us };
    char mark[MARK_LEN + 1];

    (void)format_trigger_id_key(f.key, job, kind, t);
    (void)format_mark(mark, firing);
    for (size_t i = 0; i < n->firings->counters_len; i++) {
        if (is_skip_already_counted(n, &f, n->firings->counters[i], mark)) {
            return;
        }
    }
    increase_skip_count(n, &f, mark);
}

/* Removes the steps with these marks from this node's count, if it has them. */
static void take_back_skips(struct node *n, const char *key, int64_t created_us, struct str marks)
{
    char name[KEY_CAP];
    char text[SKIPS_ROW_CAP];
    struct str word;
    struct skips own = read_skip_count(n, key, created_us, n->id32);
    const uint64_t count = own.count;

    for (char mark[MARK_LEN]; own.count != 0 && str_split(&marks, ' ', &word);) {
        char *found = word.n == MARK_LEN - 1 && str_copy(mark, sizeof mark, word) == 0
                          ? strstr(own.marks, mark)
                          : NULL;
        if (found != NULL && found[0] != '-') { /* dashes replace a mark that is taken back */
            memset(found, '-', word.n);
            own.count--;
        }
    }
    if (own.count != count) {
        (void)snprintf(text, sizeof text, "%llu %lld %s", (unsigned long long)own.count,
                       (long long)created_us, own.marks);
        (void)triggers_write_row(n, TABLE_FIRED, format_skip_count_key(name, key, n->id32),
                                 str_of(text), NULL, NULL, NULL);
    }
}

void triggers_uncount_skipped_step(struct node *n, const struct triggers_follower *step,
                                   const struct trigger *t)
{
    char key[KEY_CAP];
    char mark[MARK_LEN + 1];

    (void)format_trigger_id_key(key, step->job, RUN_TRIGGER_AFTER, t);
    take_back_skips(n, key, t->created_us, format_mark(mark, step->key));
}

static void add_counter(struct firings *all, uint32_t node)
{
    for (size_t i = 0; i < all->counters_len; i++) {
        if (all->counters[i] == node) {
            return;
        }
    }
    if (node != 0 && all->counters_len < COUNTERS_MAX) {
        all->counters[all->counters_len++] = node;
    }
}

/* Returns the id of the node whose skips the row counts, or 0 if it is another kind of row. */
static uint32_t parse_counter(const struct table_row_view *row)
{
    const ptrdiff_t slash = str_rfind(row->key, '/');
    struct str value = row->value;
    uint64_t node = 0;
    uint64_t count = 0;
    int64_t created_us = 0;

    if (slash < 0 || !parse_skip_row(&value, &count, &created_us) ||
        str_u64(str_slice(row->key, (size_t)slash + 1, SIZE_MAX), &node) != 0) {
        return 0;
    }
    return (uint32_t)node;
}

/* Two owners of a run count its end if neither has the other's row, as in a split or after a stop.
 * The node with the higher id takes its count back when the other row arrives. */
static void on_skip_row_changed(void *arg, const struct table_row_view *row,
                                const struct table_row_view *old)
{
    struct node *n = arg;
    const uint32_t writer = row != NULL && !n->closing ? parse_counter(row) : 0;
    char key[KEY_CAP];
    uint64_t their_count = 0;
    int64_t created_us = 0;

    if (writer == 0) {
        return;
    }
    add_counter(n->firings, writer);
    struct str value = row->value;
    if (writer >= n->id32 || !parse_skip_row(&value, &their_count, &created_us)) {
        return;
    }
    /* All such rows count, because a write for a row that came with this one is still deferred. */
    AUTO_BUF struct buf marks = BUF_INIT(COUNTERS_MAX * SKIPS_ROW_CAP);
    (void)str_copy(key, sizeof key, str_slice(row->key, 0, (size_t)str_rfind(row->key, '/')));
    for (size_t i = 0; i < n->firings->counters_len; i++) {
        if (n->firings->counters[i] < n->id32) {
            const struct skips s = read_skip_count(n, key, created_us, n->firings->counters[i]);
            (void)buf_adds(&marks, s.marks);
        }
    }
    take_back_skips(n, key, created_us, buf_str(&marks));
}

void triggers_count_skipped_firing(struct node *n, const char *job, const struct trigger *t)
{
    char key[KEY_CAP];

    if (n->closing) {
        return;
    }
    struct firing *f =
        find_or_add_pending_row(n, format_trigger_id_key(key, job, RUN_TRIGGER_SENSOR, t));
    f->skips++;
    f->created_us = t->created_us;
    if (n->firings->skips_written++ < WRITE_MAX) {
        increase_skip_count(n, f, "");
        f->skips = 0;
    }
}

void triggers_write_skip_count(const struct triggers_one *t, struct json_w *w)
{
    const struct node *n = t->node;
    char key[KEY_CAP];
    const struct firing *f = map_get(
        &n->firings->by_key, format_trigger_id_key(key, t->job->name, t->kind->run, t->common));
    uint64_t count = f != NULL ? f->skips : 0;

    for (size_t i = 0; i < n->firings->counters_len; i++) {
        count += read_skip_count(n, key, t->common->created_us, n->firings->counters[i]).count;
    }
    json_kv_u64(w, "skipped", count);
}

/* ---- last runs ---- */

/* Returns the id of a trigger's last run: the newer of the id in the shared table and the id that
 * this node has yet to write there. */
static struct str get_last_run_id(const struct node *n, struct str key)
{
    const struct firing *f = map_get(&n->firings->by_key, key);
    const struct str here = str_of(f != NULL ? f->run : "");
    struct table_row_view row;
    bool known = table_get(table_core(n->table), TABLE_FIRED, STR(""), key, &row);

    return known && str_cmp(row.value, here) > 0 ? row.value : here;
}

struct ulid triggers_get_last_run(const struct node *n, const char *job, unsigned kind,
                                  const struct trigger *t)
{
    char key[KEY_CAP];
    struct ulid id = { { 0 } };

    (void)ulid_parse(get_last_run_id(n, format_row_key(key, job, kind, t)), &id);
    return id;
}

void triggers_write_last_run(const struct triggers_one *t, struct json_w *w)
{
    const struct ulid id = triggers_get_last_run(t->node, t->job->name, t->kind->run, t->common);

    if (!ulid_is_zero(id)) {
        json_kv_obj(w, "last");
        json_kv_time(w, "at", (int64_t)ulid_ms(id) * 1000);
        json_kv_ulid(w, "run", id);
        json_w_end(w);
    }
}

int64_t triggers_get_last_run_time_us(const struct triggers_one *t)
{
    return (int64_t)ulid_ms(triggers_get_last_run(t->node, t->job->name, t->kind->run, t->common)) *
           1000;
}

static void free_pending_row(struct firings *all, struct firing *f)
{
    (void)map_remove(&all->by_key, str_of(f->key));
    list_remove(&f->link);
    mem_free(f);
}

static void write_pending_rows(struct node *n, size_t most)
{
    LIST_EACH_SAFE (l, &n->firings->waiting) {
        struct firing *f = LIST_ITEM(l, struct firing, link);
        if (most-- == 0) {
            return;
        }
        if (f->skips != 0) {
            increase_skip_count(n, f, "");
        }
        if (f->run[0] != '\0' && str_eqs(get_last_run_id(n, str_of(f->key)), f->run)) {
            (void)triggers_write_row(n, TABLE_FIRED, str_of(f->key), str_of(f->run), NULL, NULL,
                                     NULL);
        }
        free_pending_row(n->firings, f);
    }
}

static void flush_pending_rows_if_due(struct node *n)
{
    if (loop_now_ms(n->loop) >= n->firings->write_ms) {
        n->firings->write_ms = loop_now_ms(n->loop) + WRITE_MS;
        n->firings->skips_written = 0;
        write_pending_rows(n, WRITE_MAX);
    }
}

void triggers_delete_last_run_row(const struct triggers_one *t)
{
    char key[KEY_CAP];
    struct firing *f = map_get(&t->node->firings->by_key,
                               format_row_key(key, t->job->name, t->kind->run, t->common));

    if (f != NULL) {
        f->run[0] = '\0';
    }
    (void)table_remove(t->node->table, TABLE_FIRED, str_of(key), NULL, NULL, NULL);
}

void triggers_delete_skip_count(const struct triggers_one *t)
{
    struct node *n = t->node;
    char key[KEY_CAP];
    char name[KEY_CAP];
    struct firing *f = map_get(&n->firings->by_key,
                               format_trigger_id_key(key, t->job->name, t->kind->run, t->common));

    if (f != NULL) {
        f->skips = 0;
    }
    (void)table_remove(n->table, TABLE_FIRED, format_skip_count_key(name, key, n->id32), NULL, NULL,
                       NULL);
}

static void on_job_deleted(struct node *n, const char *job)
{
    char prefix[KEY_CAP];

    (void)snprintf(prefix, sizeof prefix, "%s/", job);
    LIST_EACH_SAFE (l, &n->firings->waiting) {
        struct firing *f = LIST_ITEM(l, struct firing, link);
        if (str_starts(str_of(f->key), prefix)) {
            free_pending_row(n->firings, f);
        }
    }
    triggers_remove_rows(n, TABLE_FIRED, prefix, INT64_MAX);
}

static int start_last_run_tracking(struct node *n, struct err *e)
{
    struct firings *all = mem_zalloc(sizeof *all);
    struct table_walk walk = { .type = TABLE_FIRED };
    struct table_row_view row;

    n->firings = all;
    add_counter(all, n->id32);
    while (table_next(table_core(n->table), &walk, &row)) {
        add_counter(all, parse_counter(&row));
    }
    list_init(&all->waiting);
    map_init(&all->by_key, WAITING_MAX, sys_random_u64(), sys_random_u64());
    all->watch = watch_run(n, NULL, on_run_changed, n);
    const int rc = table_watch(n->table, &n->scope, TABLE_FIRED, on_skip_row_changed, n);
    return rc == 0 ? 0 : err_set(e, rc, "cannot watch the triggers' counts");
}

static void close_last_run_tracking(struct node *n, void (*done)(struct node *n))
{
    n->firings->watch = watch_end(n->firings->watch);
    write_pending_rows(n, WAITING_MAX);
    done(n);
}

static void free_last_run_tracking(struct node *n)
{
    map_release(&n->firings->by_key);
    n->firings = mem_free(n->firings);
}

const struct node_part triggers_last_part = {
    .start = start_last_run_tracking,
    .tick = flush_pending_rows_if_due,
    .job_gone = on_job_deleted,
    .close = close_last_run_tracking,
    .release = free_last_run_tracking,
};
