/*
 * lease_wire - the two messages of the lease protocol, as bytes. Numbers are little-endian, and a
 * text has its length in one byte before it.
 *
 *   report   member to coordinator: a head, then head.lines lines, one for each changed ticket
 *   answer   a head, then head.verdicts verdicts
 *
 * Bytes behind the last line or verdict are ignored. Readers give false for anything else that the
 * writers could not have written.
 */
#ifndef AGENT_LEASE_LEASE_WIRE_H
#define AGENT_LEASE_LEASE_WIRE_H

#include "agent/lease/lease.h"
#include "common/cur.h"

enum { LEASE_SHARDS = 64, LEASE_LINES_MAX = 1024 };

enum {
    LEASE_REPORT_MORE = 1,    /* further lines follow in the next report */
    LEASE_REPORT_RECHECK = 2, /* limits have changed: begin a new term */
    LEASE_REPORT_POLL = 4,    /* the sender, as a coordinator, wants a report */
};

struct lease_report_head {
    uint8_t flags;
    uint32_t lines;
    uint64_t boot, session, seq; /* seq 1 begins a session */
    uint64_t shards;             /* a bit for each shard in which the sender follows the receiver */
    uint64_t view;               /* a hash of the sender's members */
    uint64_t echo;               /* the receiver's term, as the sender has heard it */
    uint64_t term;               /* the sender's own */
};

/* What a ticket says. Without any of the first five the ticket is gone. */
enum {
    LEASE_LINE_WANTS = 1,
    LEASE_LINE_HOLDS = 2,    /* as the run's owner */
    LEASE_LINE_OBSERVED = 4, /* as its executor */
    LEASE_LINE_DOUBTS = 8,
    LEASE_LINE_STARTED = 16,
    LEASE_LINE_ENDED = 32,
    LEASE_LINE_HERE = 64, /* it has started on the sender's machine */
    LEASE_LINE_ALIVE = 31,
};

struct lease_line {
    struct lease_id id;
    uint8_t state;
    uint8_t shard;
    uint8_t ask_flags;
    uint32_t doubted;        /* DOUBTS: the node */
    uint32_t started_ago_ms; /* STARTED */
    uint64_t number, rank;   /* WANTS; each lease_ask() has another number */
    struct lease_amount amount;
    char key[LEASE_NAME_CAP];
    char schedule[LEASE_NAME_CAP];
    struct lease_job job;
};

enum {
    LEASE_ANSWER_REFUSED = 1,   /* the session is not known: begin a new one */
    LEASE_ANSWER_MORE = 2,      /* further verdicts follow in the next answer */
    LEASE_ANSWER_CONTENDED = 4, /* tickets wait there, so ends should be reported at once */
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

void lease_report_head_write(struct buf *out, const struct lease_report_head *h);
bool lease_report_head_read(struct cur *c, struct lease_report_head *ret);
void lease_line_write(struct buf *out, const struct lease_line *line);
bool lease_line_read(struct cur *c, struct lease_line *ret);
void lease_answer_head_write(struct buf *out, const struct lease_answer_head *h);
bool lease_answer_head_read(struct cur *c, struct lease_answer_head *ret);
void lease_verdict_write(struct buf *out, const struct lease_wire_verdict *v);
bool lease_verdict_read(struct cur *c, struct lease_wire_verdict *ret);

#endif
