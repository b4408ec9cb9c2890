/*
 * lease_wire - the byte format of the lease protocol's two messages. Numbers are little-endian, and
 * a text is preceded by its length in one byte.
 *
 *   report   member to coordinator: a head, then head.lines lines, one for each changed ticket
 *   answer   coordinator to member: a head, then head.verdicts verdicts
 *
 * Bytes after the last line or verdict are ignored. The readers return false for any other input
 * that the writers could not have written.
 */
#ifndef AGENT_LEASE_LEASE_WIRE_H
#define AGENT_LEASE_LEASE_WIRE_H

#include "agent/lease/lease.h"
#include "common/cur.h"

enum { LEASE_SHARDS = 64, LEASE_LINES_MAX = 1024 };

enum {
    LEASE_REPORT_MORE = 1, /* further lines follow in the next report */
    /* limits have changed: get fresh reports from all members before granting */
    LEASE_REPORT_RECHECK = 2,
    LEASE_REPORT_POLL = 4, /* the sender, as a coordinator, requests a report */
};

struct lease_report_head {
    uint8_t flags;
    uint32_t lines;
    /* the sender's process, its series of reports, and the number in that series; seq 1 begins a
     * session */
    uint64_t boot, session, seq;
    uint64_t shards; /* mask of the shards that the sender believes the receiver coordinates */
    uint64_t view;   /* a hash of the members that the sender sees */
    /* The receiver's term, as the sender last received it. A coordinator raises its term when it
     * needs fresh reports, and the echo shows that this report is one. */
    uint64_t echo;
    uint64_t term; /* the sender's own term */
};

/* The state bits of a ticket, a member's record of one attempt. A ticket with none of the first
 * five bits (LEASE_LINE_ALIVE) is deleted. */
enum {
    LEASE_LINE_WANTS = 1,
    LEASE_LINE_HOLDS = 2,    /* the sender has the permit, as the run's owner */
    LEASE_LINE_OBSERVED = 4, /* the sender sees the attempt, as its executor */
    LEASE_LINE_DOUBTS = 8,
    LEASE_LINE_STARTED = 16,
    LEASE_LINE_ENDED = 32,
    LEASE_LINE_HERE = 64, /* the attempt has started on the sender's machine */
    LEASE_LINE_ALIVE = 31,
};

struct lease_line {
    struct lease_id id;
    uint8_t state;
    uint8_t shard;
    uint8_t ask_flags;
    uint32_t doubted;        /* with DOUBTS: the node on which the attempt may be running */
    uint32_t started_ago_ms; /* valid with STARTED */
    uint64_t number, rank;   /* valid with WANTS; each lease_request_permit() gets a new number */
    struct lease_amount amount;
    char key[LEASE_NAME_CAP];
    char schedule[LEASE_NAME_CAP];
    struct lease_job job;
};

enum {
    LEASE_ANSWER_REFUSED = 1, /* the session is unknown: begin a new session */
    LEASE_ANSWER_MORE = 2,    /* further verdicts follow in the next answer */
    /* requests wait for permits, so report every change, such as an ended attempt, at once */
    LEASE_ANSWER_CONTENDED = 4,
};

struct lease_answer_head {
    uint8_t flags;
    uint32_t verdicts;
    uint64_t term;
};

struct lease_wire_verdict {
    struct lease_id id;
    uint64_t number;
    enum lease_verdict verdict;
    uint32_t node;
    uint32_t wait_ms;
};

void lease_write_report_header(struct buf *out, const struct lease_report_head *h);
bool lease_read_report_header(struct cur *c, struct lease_report_head *ret);
void lease_write_report_line(struct buf *out, const struct lease_line *line);
bool lease_read_report_line(struct cur *c, struct lease_line *ret);
void lease_write_response_header(struct buf *out, const struct lease_answer_head *h);
bool lease_read_response_header(struct cur *c, struct lease_answer_head *ret);
void lease_verdict_write(struct buf *out, const struct lease_wire_verdict *v);
bool lease_verdict_read(struct cur *c, struct lease_wire_verdict *ret);

#endif
