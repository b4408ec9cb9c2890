/* `seq` is the last member of a record, so it is added and removed without parsing the text. */
#include "agent/jobs/replica_hash.h"

#include "common/insist.h"
#include "common/rendezvous.h"

#define SEQ_MEMBER ",\"seq\":"

/* Returns the offset of the member `seq`, with its comma, or 0. */
static size_t find_seq(struct str record)
{
    size_t end = record.n != 0 ? record.n - 1 : 0;

    while (end != 0 && record.p[end - 1] >= '0' && record.p[end - 1] <= '9') {
        end--;
    }
    if (!str_ends(str_slice(record, 0, end), SEQ_MEMBER)) {
        return 0;
    }
    return end - STR(SEQ_MEMBER).n;
}

void job_replica_write_numbered(struct buf *out, struct str record, uint64_t seq)
{
    const size_t seq_at = find_seq(record);

    REQUIRE(record.n != 0);
    (void)buf_add(out, record.p, seq_at != 0 ? seq_at : record.n - 1);
    (void)buf_addf(out, SEQ_MEMBER "%llu}", (unsigned long long)seq);
}

uint64_t job_replica_hash_record(struct str record)
{
    AUTO_BUF struct buf plain = BUF_INIT(record.n + 1);
    const size_t seq_at = find_seq(record);

    if (seq_at != 0) {
        (void)buf_add(&plain, record.p, seq_at);
        (void)buf_adds(&plain, "}");
        record = buf_str(&plain);
    }
    const uint64_t hash = rendezvous_key(record);
    return hash != 0 ? hash : 1;
}
