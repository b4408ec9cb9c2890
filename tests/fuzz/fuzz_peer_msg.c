/* What peers say about runs, and what they say of themselves: any bytes; what is taken reads back
 * the same. */
#include <stddef.h>
#include <stdint.h>

#include "agent/cluster/peer_digest.h"
#include "agent/cluster/peer_msg.h"
#include "agent/cluster/peer_replica.h"
#include "agent/cluster/rows.h"
#include "agent/supply/tag_state.h"
#include "common/insist.h"
#include "common/mem.h"

static void copies(struct str s)
{
    struct peer_replicas c;
    struct peer_replica_answer *answers = NULL;
    size_t n = 0;

    if (peer_replica_parse(s, 64, &c, NULL) == 0) {
        INSIST(c.n <= 64);
        peer_replicas_release(&c);
    }
    if (peer_replica_answer_parse(s, 64, &answers, &n, NULL) == 0) {
        INSIST(n <= 64);
        mem_free(answers);
    }
}

static void parse_digests(struct str s)
{
    static const struct peer_digest empty;
    struct peer_hash_list list;
    struct peer_differences d;

    INSIST(peer_parse_hash_list(s, &list) != 0 || list.len <= PEER_HASHES_MAX);
    INSIST(peer_compare_digest(s, &empty, &d) != 0 || d.len <= PEER_BUCKETS_MAX);
    INSIST(peer_parse_differences(s, 4, &d) != 0 || !d.differs[4]);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void offer(struct str s)
{
    AUTO_BUF struct buf out = BUF_INIT(2 * PEER_MSG_MAX);
    struct peer_offer o;
    struct peer_offer again;

    if (peer_parse_run_offer(s, &o, NULL) != 0) {
        return;
    }
    INSIST(o.run.state == RUN_QUEUED && o.run.attempt >= 1);
    peer_write_run_offer(&out, &o.run, o.job, (struct str){ o.payload, o.payload_len });
    INSIST(buf_error(&out) == 0 && peer_parse_run_offer(buf_str(&out), &again, NULL) == 0);
    INSIST(again.payload_len == o.payload_len && ulid_eq(again.run.id, o.run.id));
    peer_free_run_offer(&again);
    peer_free_run_offer(&o);
}

static void report(struct str s)
{
    AUTO_BUF struct buf out = BUF_INIT(4 * PEER_MSG_MAX);
    struct peer_report r;
    struct peer_report again;

    if (peer_parse_attempt_report(s, &r, NULL) != 0) {
        return;
    }
    peer_write_attempt_report(&out, &r);
    INSIST(buf_error(&out) == 0 && peer_parse_attempt_report(buf_str(&out), &again, NULL) == 0);
    INSIST(again.files[0].n == r.files[0].n && again.uncharged == r.uncharged);
    peer_free_attempt_report(&again);
    peer_free_attempt_report(&r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str s = { (const char *)data, size };
    struct peer_answer answer;
    struct peer_about about[4];
    struct row_load load;
    struct row_tag tag;
    struct job *job = NULL;
    size_t n = 0;
    static struct row_capability capability;

    offer(s);
    report(s);
    copies(s);
    parse_digests(s);
    (void)peer_answer_parse(s, &answer, NULL);
    (void)peer_parse_file_link_request(s, &(struct peer_link){ .files = false }, NULL);
    (void)peer_parse_attempt_list(s, about, 4, &n, NULL);
    INSIST(n <= 4);
    if (row_parse_node_load(s, &load, NULL) == 0) {
        INSIST(load.cold.base_us <= ROUTE_COLD_BASE_MAX_US &&
               load.cold.mib_us <= ROUTE_COLD_MIB_MAX_US);
    }
    (void)row_parse_image_tag(s, &tag, NULL);
    (void)roster_row_parse(s, &(struct roster_row){ .disk = 0 }, NULL);
    (void)roster_identity_parse(s, &(struct roster_identity){ .disk = 0 }, NULL);
    (void)supply_tag_state_parse(s, &(struct tag_state){ .since_us = 0 });
    if (row_capability_parse(s, &capability, NULL) == 0) {
        row_capability_release(&capability);
    }
    if (row_job_parse(STR("j"), s, &job, NULL) == 0) {
        job_free(job);
    }
    if (row_job_parse_loser(STR("j"), s, &job) == 0) {
        job_free(job);
    }
    return 0;
}
