/* chat - messages for chat services: their text and body, and the rules that keep them few. Times
 * are Unix seconds. Pure. */
#ifndef AGENT_TRIGGERS_CHAT_H
#define AGENT_TRIGGERS_CHAT_H

#include "agent/jobs/run.h"
#include "common/buf.h"

enum {
    TRIGGER_CHAT_TEXT_MAX = 2000, /* bytes of a message; Discord takes 2,000 characters */
    TRIGGER_CHAT_QUOTE_MAX = 300, /* bytes that trigger_chat_quote_text() appends */
};

/* Appends untrusted text as inline code, in which it can neither format nor mention. */
void trigger_chat_quote_text(struct buf *out, struct str text);
/* Appends the message for a run that has ended, with a link below the dashboard's URL. */
void trigger_chat_describe_run(struct buf *out, const struct run *run, const char *dashboard);
/* Appends the JSON body for the receiver whose URL has this path and query. */
void trigger_chat_write_body(struct buf *out, struct str target, struct str text);

/* Takes a token from a bucket of `burst` tokens that gains one per period. *full_s is the bucket's
 * state: the time at which it is full. Returns false if it is empty. */
bool trigger_chat_consume_rate_token(int64_t *full_s, int64_t now_s, int64_t burst,
                                     int64_t period_s);

/* Returns the wait before a message is sent again that a chat's rate limit (429) has refused for
 * age_s seconds. `random` (any 64 bits) spreads the messages that were refused together. */
uint64_t trigger_chat_choose_retry_delay_s(uint64_t age_s, uint64_t retry_after_s, uint64_t random);

/* What the chat call-backs of one job have been sent. */
struct trigger_chat_job {
    int64_t failed_s; /* when a failure was sent; 0: the job has succeeded since */
    int64_t failures_full_s, others_full_s; /* two buckets, so that successes hide no failure */
};
/* Records a run's end, and returns whether to send it. is_wanted: a call-back asks for it. */
bool trigger_chat_should_send_run_end(struct trigger_chat_job *job, enum run_state end,
                                      bool is_wanted, int64_t now_s);

/* What the default receiver has been sent about one problem. */
struct trigger_chat_problem {
    bool is_open;
    bool is_start_unsent, is_end_unsent;
    bool is_transient; /* it can come or go for a moment, as when a node restarts */
    int64_t differs_s; /* since when the list has contradicted is_open; else 0 */
    int64_t ended_s;
    uint64_t ends;
};
/* Records whether the problem is in the list now. Returns false if its state can be deleted. */
bool trigger_chat_update_problem_state(struct trigger_chat_problem *p, bool is_listed,
                                       int64_t now_s);

#endif
