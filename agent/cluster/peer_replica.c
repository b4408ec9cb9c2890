#include "agent/cluster/peer_replica.h"

#include <errno.h>
#include <string.h>

#include "common/cur.h"
#include "common/json.h"
#include "common/mem.h"

static const char magic[4] = { 'A', 'G', 'R', '1' };
#define ABSENT UINT32_MAX

_Static_assert(PEER_REPLICA_FULL == 1 && PEER_REPLICA_GONE == 2 && PEER_REPLICA_FILES == 4, "wire");
_Static_assert(OUTPUT_INSIDE == 5, "wire");

/* ---- the message ---- */

static void write_length_prefixed(struct buf *out, struct str s)
{
    (void)buf_add_le32(out, (uint32_t)s.n);
    (void)buf_addstr(out, s);
}

void peer_replica_begin_message(struct buf *out)
{
    (void)buf_add(out, magic, sizeof(magic));
}

void peer_replica_add_to_message(struct buf *out, struct ulid id, unsigned flags, struct str record,
                                 struct str spec, struct str payload, const struct bytes *files)
{
    flags = files != NULL ? flags | PEER_REPLICA_FILES : flags;
    (void)buf_add_u8(out, (uint8_t)flags);
    (void)buf_add(out, id.b, sizeof(id.b));
    write_length_prefixed(out, record);
    if ((flags & PEER_REPLICA_FULL) != 0) {
        write_length_prefixed(out, spec);
        write_length_prefixed(out, payload);
    }
    for (size_t i = 0; files != NULL && i < OUTPUT_INSIDE; i++) {
        if (files[i].p == NULL) {
            (void)buf_add_le32(out, ABSENT);
        } else {
            write_length_prefixed(out, (struct str){ files[i].p, files[i].n });
        }
    }
}

static struct str read_length_prefixed(struct cur *c, size_t max)
{
    uint32_t n = cur_le32(c);

    if (n > max) {
        c->failed = true;
        n = 0;
    }
    return cur_bytes(c, n);
}

static void read_inline_output_files(struct cur *c, struct peer_replica_files *x)
{
    for (size_t i = 0; i < OUTPUT_INSIDE && cur_ok(c); i++) {
        struct cur before = *c;
        if (cur_le32(c) != ABSENT) {
            *c = before;
            x->v[i] = read_length_prefixed(c, PEER_REPLICA_FILES_MAX);
        }
    }
}

/* Reads one entry, without parsing its record. */
static void read_replica_entry(struct cur *c, struct job_replica *v,
                               struct peer_replica_files *files)
{
    unsigned flags = cur_u8(c);

    cur_copy(c, v->run.id.b, sizeof(v->run.id.b));
    v->record = read_length_prefixed(c, PEER_MSG_MAX);
    v->full = (flags & PEER_REPLICA_FULL) != 0;
    v->gone = (flags & PEER_REPLICA_GONE) != 0;
    files->has = (flags & PEER_REPLICA_FILES) != 0;
    if (v->full) {
        v->spec = read_length_prefixed(c, JOB_TEXT_MAX);
        v->payload = read_length_prefixed(c, PEER_REPLICA_PAYLOAD_MAX);
    }
    if (files->has) {
        read_inline_output_files(c, files);
    }
}

static int parse_run_record(struct job_replica *v, const struct ulid *id, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int rc = json_parse(v->record.p, v->record.n, NULL, &doc, e);

    rc = rc == 0 ? run_from_json(json_root(doc), &v->run, e) : rc;
    if (rc == 0 && !ulid_eq(v->run.id, *id)) {
        rc = err_say(
            e, -EINVAL,
            "another node sent invalid replicas of runs: a replica's record does not match its run id");
    }
    return rc == -E2BIG ? -EINVAL : rc;
}

static int count_replicas_in_message(struct cur c, size_t max, size_t *ret, struct err *e)
{
    size_t n = 0;

    while (cur_ok(&c) && cur_left(&c) != 0) {
        struct job_replica v = { .full = false };
        struct peer_replica_files files = { .has = false };
        read_replica_entry(&c, &v, &files);
        n++;
    }
    if (!cur_ok(&c)) {
        return err_say(
            e, -EINVAL,
            "another node sent invalid replicas of runs: record %zu is cut short, or too long", n);
    }
    *ret = n;
    return n > max
               ? err_say(
                     e, -E2BIG,
                     "another node sent invalid replicas of runs: more than %zu records in one message",
                     max)
               : 0;
}

int peer_replica_parse(struct str body, size_t max, struct peer_replicas *ret, struct err *e)
{
    struct peer_replicas x = { .n = 0 };
    struct cur c;
    size_t n = 0;

    cur_init(&c, body.p, body.n);
    struct str head = cur_bytes(&c, sizeof(magic));
    if (!cur_ok(&c) || memcmp(head.p, magic, sizeof(magic)) != 0) {
        return err_say(
            e, -EINVAL,
            "cannot use what another node sent: the replication message is malformed, or has an unknown version");
    }
    int rc = count_replicas_in_message(c, max, &n, e);
    if (rc == 0 && n != 0) {
        x.v = mem_calloc(n, sizeof(*x.v));
        x.files = mem_calloc(n, sizeof(*x.files));
    }
    for (; rc == 0 && x.n < n; x.n++) {
        read_replica_entry(&c, &x.v[x.n], &x.files[x.n]);
        struct ulid id = x.v[x.n].run.id;
        rc = parse_run_record(&x.v[x.n], &id, e);
    }
    if (rc != 0) {
        peer_replicas_release(&x);
        return rc;
    }
    *ret = x;
    return 0;
}

void peer_replicas_release(struct peer_replicas *c)
{
    c->v = mem_free(c->v);
    c->files = mem_free(c->files);
    c->n = 0;
}

/* ---- the response ---- */

void peer_replica_answer_write(struct buf *out, const struct job_replica *v, size_t n)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_u64(&w, "v", 1);
    json_kv_arr(&w, "others");
    for (size_t i = 0; i < n; i++) {
        const struct job_replica *r = &v[i];
        if (r->said == JOB_REPLICA_KEPT || r->said == JOB_REPLICA_DEMOTED) {
            continue;
        }
        json_w_obj(&w);
        json_kv_ulid(&w, "id", r->run.id);
        json_kv_cstr(&w, "said", r->said == JOB_REPLICA_WANTED ? "wanted" : "refused");
        if (r->said == JOB_REPLICA_REFUSED) {
            json_w_key(&w, "run");
            run_to_record(&w, &r->stands);
        }
        json_w_end(&w);
    }
    json_w_end(&w);
    json_w_end(&w);
}

static int parse_answer_entry(const struct json *item, struct peer_replica_answer *ret,
                              struct err *e)
{
    struct str id;
    struct str said;

    memset(ret, 0, sizeof(*ret));
    if (!json_str(json_get(item, "id"), &id) || ulid_parse(id, &ret->id) != 0 ||
        !json_str(json_get(item, "said"), &said)) {
        return err_say(
            e, -EINVAL,
            "another node sent invalid data: an entry of the replication response has no run id");
    }
    ret->said = str_eqs(said, "wanted") ? JOB_REPLICA_WANTED : JOB_REPLICA_REFUSED;
    if (ret->said == JOB_REPLICA_WANTED) {
        return 0;
    }
    int rc = run_from_json(json_get(item, "run"), &ret->stands, e);
    return rc == 0 && !ulid_eq(ret->stands.id, ret->id)
               ? err_say(
                     e, -EINVAL,
                     "another node sent invalid data: a record in the replication response does not match its run id")
               : rc;
}

int peer_replica_answer_parse(struct str text, size_t max, struct peer_replica_answer **ret,
                              size_t *ret_n, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct peer_replica_answer *v = NULL;
    size_t n = 0;
    int64_t version = 0;
    int rc = json_parse(text.p, text.n, NULL, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct json *others = json_get(json_root(doc), "others");
    if (!json_int(json_get(json_root(doc), "v"), &version) || version != 1 || others == NULL ||
        others->type != JSON_ARRAY || others->count > max) {
        return err_say(
            e, -EINVAL,
            "cannot use what another node sent: the replication response is malformed, or has an unknown version");
    }
    if (others->count != 0) {
        v = mem_calloc(others->count, sizeof(*v));
    }
    JSON_EACH (item, others) {
        rc = rc == 0 && v != NULL ? parse_answer_entry(item, &v[n], e) : rc;
        n++;
    }
    if (rc != 0) {
        mem_free(v);
        return rc;
    }
    *ret = v;
    *ret_n = n;
    return 0;
}
