/*
 * sys_deliveries - blocking access to deliveries.db, the log of the web hooks received in the last
 * days. Only one thread may use it at a time.
 *
 * Writes survive a crash of the process, but a power cut may lose the last ones. Functions return 0
 * or -Exxx as sys_sqlite_error() does; trigger_deliveries_get_error() has the message.
 */
#ifndef AGENT_TRIGGERS_HOOKS_SYS_DELIVERIES_H
#define AGENT_TRIGGERS_HOOKS_SYS_DELIVERIES_H

#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum { DELIVERIES_DB_VERSION = 1 };

/* What became of a received web hook. The values are stored in the database: never renumber them.
 */
enum delivery_result {
    DELIVERY_ACCEPTED, /* started a run */
    DELIVERY_REPLAYED, /* a repeat: the sender got the existing run */
    DELIVERY_IGNORED,  /* verified, but no run was called for */
    DELIVERY_FAILED,   /* a run was submitted, but refused */
    DELIVERY_REFUSED,  /* not verified; neither headers nor body are stored */
    DELIVERY_RESULTS
};

/* One received web hook. The strings belong to the caller when a row is added, and to the database
 * when a row is read. */
struct delivery_row {
    struct str id; /* a ULID, so ids sort by arrival time */
    struct str job;
    struct str hook;
    struct str sender; /* the sender's address */
    int64_t at_us;
    unsigned result; /* enum delivery_result */
    struct str run;  /* the run's id, or empty */
    struct str detail;
    struct str headers; /* a JSON object */
    struct str query;
    struct str body;
    uint64_t bytes; /* size of the body */
};

/* Retention limits. Beyond a count or size, the oldest delivery of the tenant that holds most is
 * deleted. */
struct delivery_limits {
    uint64_t count;
    uint64_t refused;
    uint64_t bytes; /* total size of all bodies */
    int64_t after_us;
    struct str tenants; /* the tenants' prefixes, each followed by a comma */
};

struct deliveries_db;

/* Opens dir/deliveries.db, and creates it if needed. Returns -EPROTONOSUPPORT if a newer release
 * wrote the file. */
int trigger_deliveries_open(const char *dir, struct deliveries_db **ret, struct err *e);
/* Closes the database. NULL is fine; returns NULL. */
struct deliveries_db *trigger_deliveries_close(struct deliveries_db *db);

/* Adds the rows and deletes what exceeds the limits, in one transaction. */
int trigger_deliveries_add(struct deliveries_db *db, const struct delivery_row *rows, size_t n,
                           const struct delivery_limits *limits);
/* Deletes the deliveries that started this run, or got it as their response. */
int trigger_deliveries_delete(struct deliveries_db *db, struct str run);
typedef void deliveries_each_fn(void *arg, const struct delivery_row *row);
/* Lists deliveries newest first, without headers, query and body. job and hook filter the list
 * unless they are empty. */
int trigger_deliveries_list(struct deliveries_db *db, struct str job, struct str hook, size_t limit,
                            deliveries_each_fn *each, void *arg);
/* Reads one delivery with headers, query and body. Returns -ENOENT if there is none. */
int trigger_deliveries_get(struct deliveries_db *db, struct str id, deliveries_each_fn *each,
                           void *arg);
const char *trigger_deliveries_get_error(const struct deliveries_db *db);

#endif
