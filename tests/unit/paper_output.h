/*
 * paper_output - outputs made of paper: every run has paper->text on both streams. Definitions, as
 * in paper_node.h, which includes it.
 */
#ifndef TESTS_UNIT_PAPER_OUTPUT_H
#define TESTS_UNIT_PAPER_OUTPUT_H

struct sandbox_output {
    uint32_t attempt;
    struct body file;
};

/* They are read on pool threads: what a test changes while somebody follows it changes here. */
static pthread_mutex_t paper_lock = PTHREAD_MUTEX_INITIALIZER;

__attribute__((unused)) static void paper_writes(struct paper *n, const char *text, bool ended)
{
    (void)pthread_mutex_lock(&paper_lock);
    n->output_missing = false;
    n->output_ended = ended;
    n->text_len +=
        (size_t)snprintf(n->text + n->text_len, sizeof(n->text) - n->text_len, "%s", text);
    (void)pthread_mutex_unlock(&paper_lock);
}

/* With PAPER_ARMED, the next pool job that finds nothing to read is held until PAPER_FREE. */
static _Atomic enum { PAPER_FREE, PAPER_ARMED, PAPER_HELD } paper_reader;

static void paper_hold_reader(void)
{
    if (paper_reader == PAPER_ARMED) {
        for (paper_reader = PAPER_HELD; paper_reader == PAPER_HELD;) {
            uv_sleep(1);
        }
    }
}

struct doc *runs_get_cached_document(struct node *n, struct ulid id)
{
    return NULL;
}

int bodies_open_payload(const struct node_dirs *from, struct ulid id, struct body *ret)
{
    return -ENOENT;
}

void bodies_begin_verifying_payload(struct scope *scope, const struct run *run,
                                    struct body *payload, bodies_verified_fn *fn, void *arg)
{
    fn(arg, payload, &(struct err){ .code = 0 });
}

int bodies_open_stdout(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       uint64_t bytes)
{
    return -ENOENT;
}

int bodies_peek_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret)
{
    return -ENOENT;
}

int bodies_open_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret, struct err *e)
{
    (void)pthread_mutex_lock(&paper_lock);
    bool missing = paper->output_missing;
    const int file = paper->output_file;
    (void)pthread_mutex_unlock(&paper_lock);
    if (missing) {
        paper_hold_reader();
        return -ENOENT;
    }
    *ret = calloc(1, sizeof(**ret));
    (*ret)->attempt = attempt;
    (*ret)->file = file >= 0 ? body_borrow(file) : (*ret)->file;
    return 0;
}

struct sandbox_output *sandbox_output_free(struct sandbox_output *o)
{
    free(o);
    return NULL;
}

int sandbox_output_stat(struct sandbox_output *o, enum sandbox_stream s,
                        struct sandbox_output_stat *ret, struct err *e)
{
    (void)pthread_mutex_lock(&paper_lock);
    ret->ended = paper->output_ended;
    ret->total = paper->text_len;
    ret->readable = paper->text_len;
    (void)pthread_mutex_unlock(&paper_lock);
    return paper->output_fails ? -EIO : 0;
}

int sandbox_output_read(struct sandbox_output *o, enum sandbox_stream s, uint64_t *pos, void *dst,
                        size_t n, size_t *ret_n, struct err *e)
{
    (void)pthread_mutex_lock(&paper_lock);
    size_t left = paper->text_len - (size_t)*pos;
    left = left < n ? left : n;
    left = left < 5 ? left : 5; /* in small pieces */
    memcpy(dst, paper->text + *pos, left);
    (void)pthread_mutex_unlock(&paper_lock);
    if (left == 0) {
        paper_hold_reader();
    }
    *pos += left;
    *ret_n = left;
    return 0;
}

const struct body *sandbox_output_part(const struct sandbox_output *o, enum sandbox_part part)
{
    return &o->file;
}

int sandbox_output_merge(struct sandbox_output *o, struct sandbox_merge *m, void *dst, size_t n,
                         size_t *ret_n, enum sandbox_stream *ret_stream, int64_t *ret_wall_us,
                         struct err *e)
{
    *ret_stream = SANDBOX_STDOUT;
    *ret_wall_us = 1000;
    return sandbox_output_read(o, SANDBOX_STDOUT, &m->pos[1], dst, n, ret_n, e);
}

int sandbox_output_timed(struct sandbox_output *o, enum sandbox_stream s, struct sandbox_merge *m,
                         void *dst, size_t n, size_t *ret_n, int64_t *ret_wall_us, struct err *e)
{
    *ret_wall_us = 1000;
    return sandbox_output_read(o, s, &m->pos[s], dst, n, ret_n, e);
}

bool sandbox_output_note(struct sandbox_output *o, enum sandbox_note_kind kind,
                         struct sandbox_note *ret)
{
    return false;
}

int sandbox_output_seek(struct sandbox_output *o, enum sandbox_stream s, int64_t wall_us,
                        uint64_t *ret_pos, struct err *e)
{
    *ret_pos = 4;
    return 0;
}

#endif
