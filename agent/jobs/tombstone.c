#include "agent/jobs/tombstone.h"

#include "common/json.h"

#define KEPT_MEMBERS "id job trigger state reason exit_code attempt epoch created_at ended_at batch"

enum { RECORD_MAX = 64 * 1024 };

int job_write_tombstone(const struct run *run, struct buf *out)
{
    AUTO_BUF struct buf record = BUF_INIT(RECORD_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;

    json_w_init(&w, &record, false);
    run_to_json(&w, run);
    int rc = buf_error(&record);
    rc = rc == 0 ? json_parse(record.data, record.len, NULL, &doc, NULL) : rc;
    if (rc != 0) {
        return rc;
    }
    json_w_begin(&w, out);
    JSON_EACH (member, json_root(doc)) {
        if (str_among(member->key, KEPT_MEMBERS)) {
            json_kv_value(&w, member->key.p, member);
        }
    }
    if (run->is_deleted) {
        json_kv_bool(&w, "deleted", true);
    }
    json_w_end(&w);
    return buf_error(out);
}
