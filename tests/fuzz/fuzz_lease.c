/* Reports and answers of the lease protocol, as another node sends them. The input is a series of
 * messages, each with two bytes of length before it, and time passes between them. */
#include <stdlib.h>

#include "agent/lease/lease.h"
#include "common/cur.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct lease_member members[] = { { .id = 1, .present = true },
                                                   { .id = 2, .present = true } };
    const struct lease_config cfg = { .self = 1, .lease_ms = 3000, .boot = 2 };
    AUTO_BUF struct buf report = BUF_INIT(LEASE_MESSAGE_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(LEASE_MESSAGE_MAX);
    struct lease *l = NULL;
    struct cur c;
    uint32_t to;

    l = lease_new(&cfg);
    if (lease_set_members(l, members, 2) != 0) {
        abort();
    }
    lease_set_ready_to_report(l, true);
    cur_init(&c, data, size);
    for (uint64_t now_ms = 1; cur_left(&c) != 0 && cur_ok(&c); now_ms += 300) {
        const struct str message = cur_bytes(&c, cur_le16(&c));
        lease_tick(l, now_ms);
        buf_reset(&answer);
        (void)lease_receive_report(l, 2, message, &answer);
        for (int i = 0; i < 8 && lease_write_next_report(l, &to, &report); i++) {
            buf_reset(&answer);
            if (to == 1 && lease_receive_report(l, 1, buf_str(&report), &answer) != 0) {
                abort();
            }
            lease_handle_report_response(l, to, to == 1 ? buf_str(&answer) : message);
            buf_reset(&report);
        }
    }
    (void)lease_set_members(l, members, 1);
    lease_tick(l, UINT32_MAX);
    lease_free(l);
    return 0;
}
