/*
 * sys_deliveries - deliveries.db: the web hooks that came in the last days, synchronously. For one
 * thread at a time.
 *
 * What is written outlives the process; a power cut may take the last ones. Everything returns 0 or
 * -Exxx as sys_sqlite_error(); trigger_deliveries_error() has the sentence.
 */
#ifndef AGENT_TRIGGERS_HOOKS_SYS_DELIVERIES_H
#define AGENT_TRIGGERS_HOOKS_SYS_DELIVERIES_H

#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum { DELIVERIES_DB_VERSION = 1 };

/* Kept in the database: never renumber. */
enum delivery_result {
    DELIVERY_ACCEPTED, /* it has started a run */
    DELIVERY_REPLAYED, /* it came before: the run of then */
    DELIVERY_IGNORED,  /* genuine, but no run was wanted */
    DELIVERY_FAILED,   /* wanted, but the run was refused */
    DELIVERY_REFUSED,  /* not genuine: of those neither headers nor body are kept */
    DELIVERY_RESULTS
};

/* Texts are the caller's when it is put, the database's when it is read. */
struct delivery_row {
    struct str id; /* a ULID: in the order of their coming */
    struct str job;
    struct str hook;
    struct str sender; /* the address */
    int64_t at_us;
    unsigned result; /* enum delivery_result */
    struct str run;  /* its id, or empty */
    struct str detail;
    struct str headers; /* a JSON object */
    struct str query;
    struct str body;
    uint64_t bytes; /* of the body */
};

/* What is kept at most; older ones go. */
struct delivery_limits {
    uint64_t count;
    uint64_t refused;
    uint64_t bytes; /* of all bodies */
    int64_t after_us;
};

struct deliveries_db;

/* dir/deliveries.db, made when it is not there. -EPROTONOSUPPORT: written by a newer version. */
int trigger_deliveries_open(const char *dir, struct deliveries_db **ret, struct err *e);
/* NULL is fine; returns NULL. */
struct deliveries_db *trigger_deliveries_close(struct deliveries_db *db);

/* Adds all of them and removes what is over the limits, in one transaction. */
int trigger_deliveries_add(struct deliveries_db *db, const struct delivery_row *rows, size_t n,
                           const struct delivery_limits *limits);
typedef void deliveries_each_fn(void *arg, const struct delivery_row *row);
/* The newest first, without headers, query and body; of one job, or one hook of it (empty: any). */
int trigger_deliveries_list(struct deliveries_db *db, struct str job, struct str hook, size_t limit,
                            deliveries_each_fn *each, void *arg);
/* One with all that is kept. -ENOENT. */
int trigger_deliveries_get(struct deliveries_db *db, struct str id, deliveries_each_fn *each,
                           void *arg);
const char *trigger_deliveries_error(const struct deliveries_db *db);

#endif
