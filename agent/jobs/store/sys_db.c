/* The database's schema, migrations and SQL statements, and opening and transactions. */
#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    DB_APPLICATION_ID = 0x61676e74, /* "agnt" */
    DB_TEXT_MAX = 4 * 1024 * 1024,  /* size limit of one value; our largest is a document */
};

/* Schema version n is the result of the first n migrations. Never change a released migration; add
 * a new one. The counts per (job, revision, state) and the sum of kept bytes are updated with each
 * write, so that reading them is cheap. A job's row outlives its deletion, so that its revision
 * numbers only grow. */
static const char *const migrations[JOB_STORE_VERSION] = {
    "CREATE TABLE run("
    " id BLOB NOT NULL PRIMARY KEY,"
    " job TEXT NOT NULL, revision INTEGER NOT NULL, state TEXT NOT NULL,"
    " epoch INTEGER NOT NULL, attempt INTEGER NOT NULL,"
    " created INTEGER NOT NULL, ended INTEGER NOT NULL, bytes INTEGER NOT NULL,"
    " record TEXT NOT NULL, spec TEXT);"
    "CREATE INDEX run_by_state ON run(state, id);"
    "CREATE INDEX run_by_job ON run(job, state, id);"
    "CREATE INDEX run_live ON run(id) WHERE ended = 0;"
    "CREATE INDEX run_ended ON run(ended) WHERE ended > 0;"
    "CREATE TABLE run_count("
    " job TEXT NOT NULL, revision INTEGER NOT NULL, state TEXT NOT NULL,"
    " n INTEGER NOT NULL, last INTEGER NOT NULL,"
    " PRIMARY KEY(job, revision, state)) WITHOUT ROWID;"
    "CREATE TABLE total(name TEXT NOT NULL PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;"
    "CREATE TABLE job("
    " name TEXT NOT NULL PRIMARY KEY, revision INTEGER NOT NULL, created INTEGER NOT NULL,"
    " updated INTEGER NOT NULL, deleted INTEGER NOT NULL) WITHOUT ROWID;"
    "CREATE TABLE job_revision("
    " name TEXT NOT NULL, revision INTEGER NOT NULL, created INTEGER NOT NULL,"
    " document TEXT NOT NULL, PRIMARY KEY(name, revision));"
    "CREATE TABLE request_key("
    " key TEXT NOT NULL PRIMARY KEY, hash BLOB NOT NULL, run BLOB NOT NULL,"
    " created INTEGER NOT NULL) WITHOUT ROWID;"
    "CREATE INDEX request_key_age ON request_key(created);",
    /* Version 2: the records of a run's earlier attempts. */
    "CREATE TABLE run_attempt("
    " id BLOB NOT NULL, attempt INTEGER NOT NULL, record TEXT NOT NULL,"
    " PRIMARY KEY(id, attempt));",
    /* Version 3: replicas of other nodes' runs (`copy`), records that lost against another owner's
     * (`run_merged`), and claims of idempotency keys. */
    "CREATE TABLE copy("
    " id BLOB NOT NULL PRIMARY KEY, owner INTEGER NOT NULL, ended INTEGER NOT NULL,"
    " bytes INTEGER NOT NULL, record TEXT NOT NULL, spec TEXT NOT NULL, payload BLOB);"
    "CREATE INDEX copy_live ON copy(owner, id) WHERE ended = 0;"
    "CREATE INDEX copy_ended ON copy(ended) WHERE ended > 0;"
    "CREATE TABLE run_merged("
    " id BLOB NOT NULL, epoch INTEGER NOT NULL, owner INTEGER NOT NULL, record TEXT NOT NULL,"
    " PRIMARY KEY(id, epoch, owner));"
    "CREATE TABLE claim("
    " key TEXT NOT NULL PRIMARY KEY, hash BLOB NOT NULL, run BLOB NOT NULL,"
    " created INTEGER NOT NULL) WITHOUT ROWID;"
    "CREATE INDEX claim_age ON claim(created);",
    /* Version 4: small payloads, outputs and samples (sys_db_body.c); copy.payload stays empty. */
    "CREATE TABLE body("
    " id BLOB NOT NULL, kind INTEGER NOT NULL, attempt INTEGER NOT NULL, alone INTEGER NOT NULL,"
    " bytes BLOB NOT NULL, PRIMARY KEY(id, kind, attempt));"
    "CREATE INDEX body_alone ON body(alone) WHERE alone > 0;"
    "INSERT INTO body SELECT id, 0, 0, 0, payload FROM copy WHERE payload IS NOT NULL;"
    "UPDATE copy SET payload = NULL WHERE payload IS NOT NULL;",
    /* Version 5: the state of each record's outbox (enum job_outbox_level). */
    "ALTER TABLE run ADD COLUMN outbox INTEGER NOT NULL DEFAULT 0;"
    "ALTER TABLE copy ADD COLUMN outbox INTEGER NOT NULL DEFAULT 0;"
    /* Mark the replicas whose outbox has waiting entries (2 is JOB_OUTBOX_OPEN). Release 0.3.0
     * wrote no outboxes itself, but stored the records of upgraded owners unchanged. */
    "UPDATE copy SET outbox = 2 WHERE record GLOB '*\"outbox\":{\"version\":*\"state\":\"waiting\"*';"
    "CREATE INDEX run_outbox ON run(outbox, ended, id) WHERE outbox > 0;"
    "CREATE INDEX copy_outbox ON copy(owner, id) WHERE outbox = 2;",
    /* Version 6: the name of the token that applied a revision. */
    "ALTER TABLE job_revision ADD COLUMN applied_by TEXT NOT NULL DEFAULT '';",
};

/* Tables that an older binary simply ignores. They need no schema version, so the previous release
 * can still open the file. `card` holds the index rows (sys_db_index.c). */
static const char beside[] =
    "CREATE TABLE IF NOT EXISTS card("
    " owner INTEGER NOT NULL, id BLOB NOT NULL, state TEXT, batch BLOB, job TEXT, node TEXT,"
    " reason TEXT, kind TEXT, name TEXT, parent BLOB, holders BLOB, labels TEXT,"
    " PRIMARY KEY(owner, id)) WITHOUT ROWID;"
    "CREATE INDEX IF NOT EXISTS card_by_parent ON card(owner, parent, id) WHERE parent IS NOT NULL;"
    "CREATE INDEX IF NOT EXISTS card_of_batch ON card(owner, id) WHERE batch = id;"
    "DROP INDEX IF EXISTS card_in_batch;"
    "CREATE TABLE IF NOT EXISTS step(id BLOB NOT NULL PRIMARY KEY, root BLOB NOT NULL) WITHOUT ROWID;"
    "CREATE INDEX IF NOT EXISTS step_by_root ON step(root);"
    "CREATE TABLE IF NOT EXISTS disk("
    " node INTEGER NOT NULL UNIQUE, disk INTEGER NOT NULL, adopted INTEGER NOT NULL);"
    /* The runs from `id` to `last` were deleted by a user. */
    "CREATE TABLE IF NOT EXISTS tombstone("
    " id BLOB NOT NULL PRIMARY KEY, last BLOB NOT NULL, deleted INTEGER NOT NULL,"
    " record TEXT NOT NULL);"
    /* Tombstones that retention leaves for idempotency keys (sys_db_expired.c). */
    "CREATE TABLE IF NOT EXISTS expired(id BLOB NOT NULL PRIMARY KEY, record TEXT NOT NULL);"
    /* The runs whose large files this node keeps for another owner, and the node that has last
     * confirmed those files (0: none). */
    "CREATE TABLE IF NOT EXISTS large_files("
    " id BLOB NOT NULL PRIMARY KEY, sent_to INTEGER NOT NULL) WITHOUT ROWID;"
    /* The own runs whose output or result files a client has read. `at` is the Unix time of the
     * latest read, in microseconds, or 0: the run had ended at a former owner, where a client may
     * have read it. */
    "CREATE TABLE IF NOT EXISTS was_read("
    " id BLOB NOT NULL PRIMARY KEY, at INTEGER NOT NULL) WITHOUT ROWID;"
    /* `node` has yet to hear that retention deleted this run or replica (sys_db_evicted.c). */
    "CREATE TABLE IF NOT EXISTS evicted(node INTEGER NOT NULL, id BLOB NOT NULL,"
    " at INTEGER NOT NULL, is_replica INTEGER NOT NULL, PRIMARY KEY(node, id)) WITHOUT ROWID;"
    /* This node owes `node` its record of the run (sys_db_owed.c). */
    "CREATE TABLE IF NOT EXISTS record_owed(id BLOB NOT NULL, node INTEGER NOT NULL,"
    " PRIMARY KEY(id, node)) WITHOUT ROWID;"
    "CREATE INDEX IF NOT EXISTS record_owed_by_node ON record_owed(node, id);";

/* Is the revision d of the job j no longer kept? The parameter is JOB_STORE_REVISIONS - 1. */
#define REVISION_IS_OLD \
    "((j.revision - d.revision NOT BETWEEN 0 AND ? OR j.deleted > 0) AND NOT EXISTS" \
    " (SELECT 1 FROM run_count c WHERE c.job = d.name AND c.revision = d.revision AND c.n > 0))"

/* Is the run with this id unfinished, or is its outbox open? It may be an own run or a replica. */
#define IS_OPEN(id) \
    "(EXISTS (SELECT 1 FROM run b WHERE b.id = " id " AND (b.ended = 0 OR b.outbox = 2)) OR " \
    "EXISTS (SELECT 1 FROM copy b WHERE b.id = " id " AND (b.ended = 0 OR b.outbox = 2)))"
#define BATCH_IS_OPEN IS_OPEN("k.batch")
#define ROOT_IS_OPEN IS_OPEN("s.root")
/* Does the index row k belong to such a batch, or to the pipeline of such a root? Retention spares
 * those runs. */
#define IS_SPARED \
    "(k.batch IS NOT NULL AND " BATCH_IS_OPEN " OR EXISTS (SELECT 1 FROM step s" \
    " WHERE s.id = coalesce(k.batch, k.id) AND " ROOT_IS_OPEN "))"
/* Does the index row k belong to a pipeline of which retention by age still keeps a run? The
 * parameters 2 and 3 are the cutoffs for all runs, and for failed runs. */
#define PIPELINE_HAS_KEPT_RUN(runs, state) \
    "EXISTS (SELECT 1 FROM step s JOIN " runs " m ON m.id IN (s.id, s.root) WHERE s.root = " \
    "coalesce((SELECT root FROM step WHERE id = coalesce(k.batch, k.id)), k.batch, k.id)" \
    " AND (m.ended > ?2 OR m.ended > ?3 AND " state JOB_DB_HAS_FAILED "))"
#define PIPELINE_IS_KEPT PIPELINE_HAS_KEPT_RUN("run", "m.state")
#define REPLICA_PIPELINE_IS_KEPT \
    PIPELINE_HAS_KEPT_RUN("copy", "(SELECT state FROM card WHERE owner = m.owner AND id = m.id)")
/* The idempotency keys k whose run r, or its tombstone t or x, is in the store. */
#define FROM_KEYS \
    " FROM request_key k LEFT JOIN run r ON r.id = k.run LEFT JOIN tombstone t ON t.id = k.run" \
    " LEFT JOIN expired x ON x.id = k.run WHERE coalesce(r.id, t.id, x.id) IS NOT NULL"
#define FROM_RUNS " FROM run r LEFT JOIN card k ON k.owner = 0 AND k.id = r.id"
#define FROM_REPLICAS " FROM copy c LEFT JOIN card k ON k.owner = c.owner AND k.id = c.id"

static const char *const statements[JOB_ST_COUNT_] = {
    [JOB_ST_READ_BEGIN] = "BEGIN",
    [JOB_ST_WRITE_BEGIN] = "BEGIN IMMEDIATE",
    [JOB_ST_COMMIT] = "COMMIT",
    [JOB_ST_RUN_ADD] =
        "INSERT INTO run(id, job, revision, state, epoch, attempt, created, ended, bytes, record,"
        " spec, outbox) VALUES(?,?,?,?,?,?,?,?,?,?,nullif(nullif(?,''),"
        " (SELECT document FROM job_revision WHERE name = ?2 AND revision = ?3)),?)",
    [JOB_ST_RUN_HEAD] = "SELECT job, revision, state, epoch, attempt, ended, bytes, created"
                        " FROM run WHERE id = ?",
    [JOB_ST_RUN_PUT] = "UPDATE run SET state = ?, epoch = ?, attempt = ?, ended = ?, bytes = ?,"
                       " record = ?, outbox = ? WHERE id = ?",
    [JOB_ST_RUN_REVISE] = "UPDATE run SET revision = ?, spec = ? WHERE id = ?",
    [JOB_ST_RUN_GET] = "SELECT record, spec FROM run WHERE id = ?",
    [JOB_ST_RUN_LIVE] = "SELECT record FROM run WHERE ended = 0 AND id > ? ORDER BY id LIMIT ?",
    [JOB_ST_RUN_UNINDEXED] =
        "SELECT record, rowid, 0 FROM run WHERE rowid <= ? ORDER BY rowid DESC",
    [JOB_ST_REPLICA_UNINDEXED] =
        "SELECT record, rowid, owner FROM copy WHERE rowid <= ? ORDER BY rowid DESC",
    [JOB_ST_INDEX_ROW_PUT] =
        "INSERT INTO card VALUES(?,?,?,nullif(?,x''),?,?,?,?,?,nullif(?,x''),?,?)"
        " ON CONFLICT DO UPDATE SET state = ?3, node = ?6, reason = ?7,"
        " holders = ?11",
    [JOB_ST_INDEX_ROW_DELETE] = "DELETE FROM card WHERE owner = ? AND id = ?",
    [JOB_ST_INDEX_ROW_IS_BATCH] = "SELECT 1 FROM card WHERE owner = ? AND id = ? AND batch = id",
    [JOB_ST_INDEX_ROW_OWNER] = "SELECT owner FROM card WHERE owner > ? ORDER BY owner LIMIT 1",
    [JOB_ST_RUN_BATCHED] =
        "SELECT id, attempt, state, json_extract(record, '$.batch_ends'),"
        " json_extract(record, '$.output_bytes'),"
        " json_extract(record, '$.files_bytes'), json_extract(record, '$.batch_retries')"
        " FROM run WHERE id > ? AND id <= ? ORDER BY id",
    [JOB_ST_REPLICA_BATCHED] = "SELECT record FROM copy WHERE id > ? AND id <= ? ORDER BY id",
    [JOB_ST_RUN_DELETE] = "DELETE FROM run WHERE id = ?",
    [JOB_ST_RUN_OLD_GOOD] =
        "SELECT r.id, attempt" FROM_RUNS " WHERE ended > ?1"
        " AND ended > 0 AND ended <= ?2"
        " AND r.state NOT" JOB_DB_HAS_FAILED " AND outbox != 2"
        " AND NOT " IS_SPARED " AND NOT " PIPELINE_IS_KEPT " ORDER BY ended LIMIT ?4",
    [JOB_ST_REPLICA_OLD_GOOD] =
        "SELECT c.id, 0" FROM_REPLICAS " WHERE c.ended > ?1 AND c.ended > 0 AND c.ended <= ?2"
        " AND k.state NOT" JOB_DB_HAS_FAILED " AND c.outbox != 2 AND NOT " IS_SPARED
        " AND NOT " REPLICA_PIPELINE_IS_KEPT " ORDER BY c.ended LIMIT ?4",
    [JOB_ST_PIPELINE_IS_KEPT] =
        "SELECT 1 FROM card k WHERE k.owner = 0 AND k.id = ?1 AND " PIPELINE_IS_KEPT,
    [JOB_ST_ATTEMPT_PUT] = "INSERT OR REPLACE INTO run_attempt(id, attempt, record) VALUES(?,?,?)",
    [JOB_ST_ATTEMPTS] = "SELECT record FROM run_attempt WHERE id = ? ORDER BY attempt LIMIT ?",
    [JOB_ST_ATTEMPTS_DELETE] = "DELETE FROM run_attempt WHERE id = ?",
    [JOB_ST_ATTEMPTS_DELETE_FROM] = "DELETE FROM run_attempt WHERE id = ? AND attempt >= ?",
    [JOB_ST_COUNT_ADD] =
        "INSERT INTO run_count(job, revision, state, n, last) VALUES(?1,?2,?3,max(?4,0),?5)"
        " ON CONFLICT DO UPDATE SET n = n + ?4, last = max(last, ?5)",
    [JOB_ST_TOTAL_GET] = "SELECT value FROM total WHERE name = ?",
    [JOB_ST_TOTAL_ADD] = "INSERT INTO total(name, value) VALUES(?,?) ON CONFLICT DO"
                         " UPDATE SET value = value + excluded.value",
    [JOB_ST_KEY_GET] = "SELECT k.hash, coalesce(r.record, t.record, x.record)" FROM_KEYS
                       " AND k.key = ? AND k.created > ?",
    [JOB_ST_KEY_PUT] =
        "INSERT OR REPLACE INTO request_key(key, hash, run, created) VALUES(?,?,?,?)",
    [JOB_ST_KEY_OF_RUN] =
        "SELECT key, hash, run, created FROM request_key WHERE created = ? AND run = ?",
    [JOB_ST_KEY_OLD] = "DELETE FROM request_key WHERE key IN (SELECT key FROM request_key"
                       " WHERE created <= ? LIMIT ?)",
    [JOB_ST_JOB_HEAD] = "SELECT revision, created, updated, deleted FROM job WHERE name = ?",
    [JOB_ST_JOB_PUT] = "INSERT OR REPLACE INTO job(name, revision, created, updated, deleted)"
                       " VALUES(?,?,?,?,0)",
    [JOB_ST_JOB_DELETE] = "UPDATE job SET deleted = ? WHERE name = ?",
    [JOB_ST_JOB_GET] =
        "SELECT j.revision, j.created, j.updated, d.document, d.applied_by"
        " FROM job j JOIN job_revision d ON d.name = j.name AND d.revision = j.revision"
        " WHERE j.name = ? AND j.deleted = 0",
    [JOB_ST_JOB_LIST] =
        "SELECT j.revision, j.created, j.updated, d.document, d.applied_by, j.name FROM job j JOIN"
        " job_revision d ON d.name = j.name AND d.revision = j.revision"
        " WHERE j.name > ? AND j.deleted = 0 ORDER BY j.name",
    [JOB_ST_REVISION_COPY_TO_RUNS] =
        "UPDATE run SET spec = d.document FROM job_revision d WHERE d.name = ?1 AND d.revision = ?2"
        " AND d.document != ?3 AND run.job = ?1 AND run.revision = ?2 AND run.spec IS NULL",
    [JOB_ST_REVISION_PUT] =
        "INSERT OR REPLACE INTO job_revision(name, revision, created, document, applied_by)"
        " VALUES(?,?,?,?,?)",
    [JOB_ST_REVISION_GET] =
        "SELECT d.revision, j.created, d.created, d.document, d.applied_by FROM job_revision d"
        " JOIN job j ON j.name = d.name WHERE d.name = ? AND d.revision = ?",
    [JOB_ST_REVISION_LIST] =
        "SELECT d.revision, j.created, d.created, d.document, d.applied_by, j.name FROM"
        " job_revision d JOIN job j ON j.name = d.name WHERE d.name = ? AND d.revision < ? AND"
        " d.revision <= j.revision AND j.deleted = 0 ORDER BY d.revision DESC",
    [JOB_ST_REVISION_OLD] =
        "DELETE FROM job_revision WHERE rowid IN (SELECT d.rowid FROM job_revision d JOIN job j ON"
        " j.name = d.name WHERE " REVISION_IS_OLD " LIMIT 1000)",
    [JOB_ST_REVISION_IMAGES] =
        "SELECT DISTINCT json_extract(d.document, '$.image') FROM job_revision d JOIN job j ON"
        " j.name = d.name WHERE instr(d.document, ?) AND NOT " REVISION_IS_OLD,
    [JOB_ST_JOB_GONE] = "SELECT name || ' ' || deleted FROM job WHERE deleted > 0 AND NOT EXISTS"
                        " (SELECT 1 FROM job_revision d WHERE d.name = job.name)",
    [JOB_ST_JOB_OLD] = "DELETE FROM job WHERE deleted > 0 AND deleted < ? AND NOT EXISTS"
                       " (SELECT 1 FROM job_revision d WHERE d.name = job.name)",
    [JOB_ST_STATS_ALL] = "SELECT state, sum(n) FROM run_count GROUP BY state",
    [JOB_ST_STATS_JOBS] = "SELECT job, max(last) AS newest FROM run_count WHERE job GLOB ?"
                          " GROUP BY job HAVING sum(n) > 0 ORDER BY newest DESC, job LIMIT ?",
    [JOB_ST_STATS_JOB] = "SELECT state, sum(n) FROM run_count WHERE job = ? GROUP BY state",
    [JOB_ST_NEWEST_BETWEEN] = "SELECT id FROM run WHERE id BETWEEN ?1 AND ?2 UNION ALL"
                              " SELECT id FROM copy WHERE id BETWEEN ?1 AND ?2 ORDER BY id DESC",
    [JOB_ST_COUNT_EMPTY] = "DELETE FROM run_count WHERE n = 0",
    [JOB_ST_REPLICA_ADD] = "INSERT INTO copy(id, owner, ended, bytes, record, spec, outbox)"
                           " VALUES(?,?,?,?,?,?,?)",
    [JOB_ST_REPLICA_PUT] = "UPDATE copy SET owner = ?, ended = ?, bytes = ?, record = ?, outbox = ?"
                           " WHERE id = ?",
    [JOB_ST_REPLICA_GET] = "SELECT record, spec FROM copy WHERE id = ?",
    [JOB_ST_REPLICA_DELETE] = "DELETE FROM copy WHERE id = ?",
    [JOB_ST_RUN_ENDED] =
        "SELECT r.id, ended, bytes, attempt, r.job, outbox != 2," IS_SPARED FROM_RUNS
        " WHERE ended > ? AND ended > 0 ORDER BY ended",
    [JOB_ST_REPLICA_ENDED] =
        "SELECT c.id, c.ended, c.bytes, 0, k.job, c.outbox != 2," IS_SPARED FROM_REPLICAS
        " WHERE c.ended > ? AND c.ended > 0 ORDER BY c.ended",
    [JOB_ST_REPLICAS] =
        "SELECT record, id FROM copy WHERE ended = 0 AND owner = ? AND id > ? ORDER BY id LIMIT ?",
    [JOB_ST_REPLICAS_ALL] = "SELECT record FROM copy WHERE ended = 0 AND (owner, id) > (?, ?)"
                            " ORDER BY owner, id LIMIT ?",
    [JOB_ST_PLACEMENTS] =
        "SELECT owner, c.id, state, batch, holders, owner != 0 AND EXISTS (SELECT 1 FROM copy"
        " INDEXED BY copy_outbox WHERE outbox = 2 AND owner = c.owner AND id = c.id),"
        " EXISTS (SELECT 1 FROM large_files WHERE id = c.id AND" /* JOB_FILES_UNREPLICATED */
        " CASE c.owner WHEN 0 THEN sent_to = 0xFFFFFFFF ELSE sent_to != c.owner END),"
        " s.root, CASE WHEN s.root IS NOT NULL THEN " ROOT_IS_OPEN
        " AND NOT EXISTS (SELECT 1 FROM copy WHERE id = s.id AND ended = 0) END,"
        " (SELECT owner FROM copy WHERE id = c.batch)"
        " FROM card c LEFT JOIN step s ON s.id = coalesce(c.batch, c.id)"
        " WHERE (owner, c.id) > (?, ?) ORDER BY owner, c.id",
    [JOB_ST_REPLICA_NODE_FORGET] =
        "UPDATE card SET holders = x'' WHERE owner = 0 AND instr(holders, ?)",
    [JOB_ST_OWNER_LOST_DISK] = "UPDATE card SET holders = x'00' WHERE owner = ?",
    [JOB_ST_LARGE_FILES_PUT] = "INSERT INTO large_files VALUES(?1,?2)"
                               " ON CONFLICT DO UPDATE SET sent_to = ?2 WHERE ?2 != 0",
    [JOB_ST_LARGE_FILES_GET] = "SELECT 1 FROM large_files WHERE id = ?",
    [JOB_ST_LARGE_FILES_DELETE] = "DELETE FROM large_files WHERE id = ?",
    [JOB_ST_DISK_GET] = "SELECT disk, adopted FROM disk WHERE node = ?",
    [JOB_ST_DISK_PUT] = "INSERT OR REPLACE INTO disk VALUES(?,?,0)",
    [JOB_ST_DISK_OLD] = "DELETE FROM disk WHERE rowid <= (SELECT max(rowid) FROM disk) - ?",
    [JOB_ST_OWED_PUT] = "INSERT OR IGNORE INTO record_owed VALUES(?,?)",
    [JOB_ST_OWED_DELETE] = "DELETE FROM record_owed WHERE id = ? AND node = ?",
    [JOB_ST_OWED_DELETE_RUN] = "DELETE FROM record_owed WHERE id = ?",
    [JOB_ST_OWED_DELETE_NODE] = "DELETE FROM record_owed WHERE node = ?",
    [JOB_ST_OWED_ANY] = "SELECT 1 FROM record_owed WHERE node = ? LIMIT 1",
    [JOB_ST_OWED_LIST] = "SELECT coalesce(run.record, copy.record) FROM record_owed AS o"
                         " LEFT JOIN run ON run.id = o.id LEFT JOIN copy ON copy.id = o.id"
                         " WHERE o.node = ? AND o.id > ? AND coalesce(run.id, copy.id) IS NOT NULL"
                         " ORDER BY o.id LIMIT ?",
    [JOB_ST_MERGED_PUT] =
        "INSERT OR IGNORE INTO run_merged(id, epoch, owner, record) VALUES(?,?,?,?)",
    [JOB_ST_MERGED_COUNT] = "SELECT count(*) FROM run_merged WHERE id = ?",
    [JOB_ST_MERGED_DELETE] = "DELETE FROM run_merged WHERE id = ?",
    [JOB_ST_CLAIM_GET] = "SELECT hash, run, created FROM claim WHERE key = ?1 AND created > ?2"
                         " UNION ALL SELECT k.hash, k.run, k.created" FROM_KEYS
                         " AND k.key = ?1 AND k.created > ?2 LIMIT 1",
    [JOB_ST_CLAIMS] = "SELECT key, hash, run, created FROM claim"
                      " WHERE key > ? AND +created > ? ORDER BY key LIMIT ?",
    [JOB_ST_RUN_KEYS] = "SELECT k.key, k.hash, k.run, k.created" FROM_KEYS
                        " AND k.key > ? AND +k.created > ? ORDER BY k.key LIMIT ?",
    [JOB_ST_CLAIM_PUT] = "INSERT OR REPLACE INTO claim(key, hash, run, created) VALUES(?,?,?,?)",
    [JOB_ST_CLAIM_DROP] = "DELETE FROM claim WHERE key = ? AND run = ?",
    [JOB_ST_CLAIM_OLD] = "DELETE FROM claim WHERE key IN (SELECT key FROM claim"
                         " WHERE created <= ? LIMIT ?)",
    [JOB_ST_STEP_PUT] = "INSERT OR IGNORE INTO step VALUES(?,?)",
    [JOB_ST_STEP_DELETE] =
        "DELETE FROM step WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM run WHERE id = ?1)"
        " AND NOT EXISTS (SELECT 1 FROM copy WHERE id = ?1)",
    [JOB_ST_STEP_COUNT] = "SELECT count(*) FROM step WHERE root = ?",
    [JOB_ST_STEPS] =
        "SELECT coalesce(r.record, c.record) AS text"
        " FROM (SELECT ?1 AS id UNION ALL SELECT id FROM step WHERE root = ?1) s"
        " LEFT JOIN run r ON r.id = s.id LEFT JOIN copy c ON c.id = s.id WHERE text IS NOT NULL",
    [JOB_ST_OUTBOX_GET] =
        "SELECT record FROM run WHERE id = ? AND instr(record, '\"outbox\":') > 0",
    [JOB_ST_OUTBOX_OPEN] = "SELECT record FROM run WHERE outbox > 0 AND outbox = 2"
                           " AND (ended, id) > (?, ?) ORDER BY ended, id LIMIT ?",
    [JOB_ST_OUTBOX_CALLED] = "SELECT record FROM run WHERE outbox > 0 AND outbox = 1"
                             " AND (ended, id) < (?, ?) ORDER BY ended DESC, id DESC LIMIT ?",
    [JOB_ST_OUTBOX_REPLICAS] =
        "SELECT record FROM copy WHERE outbox = 2 AND owner = ? AND id > ? ORDER BY id LIMIT ?",
    [JOB_ST_BODY_PUT] = "INSERT INTO body VALUES(?1,?2,?3,0,?4)"
                        " ON CONFLICT DO UPDATE SET alone = 0, bytes = ?4",
    [JOB_ST_BODY_PUT_ALONE] =
        "INSERT INTO body VALUES(?1,?2,?3,iif(EXISTS(SELECT 1 FROM run WHERE id = ?1),0,?5),?4)"
        " ON CONFLICT DO UPDATE SET bytes = ?4",
    [JOB_ST_BODY_GET] = "SELECT bytes FROM body WHERE id = ? AND kind = ? AND attempt = ?",
    [JOB_ST_BODY_HAS] = "SELECT 1 FROM body WHERE id = ? AND kind = ? AND attempt = ?",
    [JOB_ST_BODY_DROP_ALONE] =
        "DELETE FROM body WHERE id = ? AND kind = ? AND attempt = ? AND alone > 0",
    [JOB_ST_PAYLOAD_DROP] = "DELETE FROM body WHERE id = ? AND kind = 0",
    [JOB_ST_BODIES_DROP_FROM] =
        "DELETE FROM body WHERE id = ? AND kind > 0 AND attempt >= ? AND alone = 0",
    [JOB_ST_BODIES_DELETE] =
        "DELETE FROM body WHERE id = ?1 AND NOT EXISTS (SELECT 1 FROM run WHERE id = ?1)"
        " AND NOT EXISTS (SELECT 1 FROM copy WHERE id = ?1)",
    [JOB_ST_BODIES_OLD] = "DELETE FROM body WHERE alone > 0 AND alone <= ?"
                          " AND NOT EXISTS (SELECT 1 FROM run WHERE run.id = body.id)",
    [JOB_ST_TOMBSTONE_PUT] = "INSERT OR IGNORE INTO tombstone VALUES(?,?,?,?)",
    [JOB_ST_TOMBSTONE_GET] = "SELECT record FROM tombstone WHERE last >= ?1"
                             " AND id = (SELECT max(id) FROM tombstone WHERE id <= ?1)",
    [JOB_ST_TOMBSTONE_OLD] = "DELETE FROM tombstone WHERE deleted < ?",
    [JOB_ST_EXPIRED_PUT] = "INSERT INTO expired VALUES(?1,?2) ON CONFLICT DO UPDATE SET record = ?2"
                           " WHERE json_extract(?2, '$.epoch') > json_extract(record, '$.epoch')",
    [JOB_ST_EXPIRED_LIST] = "SELECT id, record FROM expired WHERE id > ? ORDER BY id",
    [JOB_ST_EXPIRED_GET] = "SELECT record FROM expired WHERE id = ?",
    [JOB_ST_EXPIRED_OLD] =
        "DELETE FROM expired WHERE id IN (SELECT id FROM expired WHERE id < ? LIMIT ?)",
    [JOB_ST_EXPIRED_SURPLUS] =
        "DELETE FROM expired WHERE rowid <= (SELECT max(rowid) FROM expired) - ?",
    [JOB_ST_RANGE_ATTEMPTS] =
        "SELECT id, attempt FROM run WHERE id BETWEEN ?1 AND ?2 UNION ALL"
        " SELECT id, json_extract(record, '$.attempt') FROM copy WHERE id BETWEEN ?1 AND ?2",
    [JOB_ST_RANGE_OPEN] =
        "SELECT 1 FROM run WHERE id BETWEEN ?1 AND ?2 AND (ended = 0 OR outbox = 2) UNION ALL"
        " SELECT 1 FROM copy WHERE id BETWEEN ?1 AND ?2 AND (ended = 0 OR outbox = 2)",
    [JOB_ST_GROUP_ROOT] =
        "SELECT coalesce(s.root, k.batch, (SELECT root FROM step WHERE root = k.id))"
        " FROM card k LEFT JOIN step s ON s.id = coalesce(k.batch, k.id)"
        " WHERE k.owner = 0 AND k.id = ?",
    [JOB_ST_GROUP_UNITS] = "SELECT id FROM step WHERE root = ?1 AND id != ?1 UNION ALL SELECT ?1",
    /* A call-back or a following job counts as a reader. A batch's own record has no result. */
    [JOB_ST_GROUP_UNIT_RUNS] =
        "SELECT r.id, r.attempt, r.id = ?1 OR k.batch = ?1, r.ended = 0 OR r.outbox = 2,"
        " CASE WHEN r.ended > ?2 AND r.state = 'succeeded' AND r.outbox = 0 AND k.batch IS NOT r.id"
        " AND NOT EXISTS (SELECT 1 FROM was_read WHERE id = r.id AND at != 0)"
        " AND NOT EXISTS (SELECT 1 FROM card WHERE owner = 0 AND parent = ?1)"
        " AND json_valid(r.record) THEN json_extract(r.record, '$.output_bytes') > 0"
        " OR json_extract(r.record, '$.files_bytes') > 0 END,"
        " EXISTS (SELECT 1 FROM was_read WHERE id = r.id AND at = 0)" FROM_RUNS
        " WHERE r.id >= ?1 ORDER BY r.id",
    [JOB_ST_EVICTED_PUT] = "INSERT OR REPLACE INTO evicted VALUES(?,?,?,?)",
    [JOB_ST_EVICTED_LIST] = "SELECT node, id FROM evicted"
                            " WHERE node = (SELECT min(node) FROM evicted WHERE node >= ?)",
    [JOB_ST_EVICTED_REPLICAS] = "SELECT count(*) FROM evicted WHERE node = ? AND is_replica",
    [JOB_ST_EVICTED_DELETE] = "DELETE FROM evicted WHERE node = ? AND id = ?",
    [JOB_ST_EVICTED_OLD] = "DELETE FROM evicted WHERE at < ?",
    [JOB_ST_WAS_READ_GET] = "SELECT 1 FROM was_read WHERE id = ? AND at > ?",
    [JOB_ST_WAS_READ_PUT] = "INSERT OR REPLACE INTO was_read SELECT id, ?2 FROM run WHERE id = ?1",
    [JOB_ST_WAS_READ_UNKNOWN] = "INSERT OR IGNORE INTO was_read VALUES(?, 0)",
    [JOB_ST_WAS_READ_DELETE] = "DELETE FROM was_read WHERE id = ?",
#define AMONG(job) " instr(?1, ' ' || " job " || ' ')"
    [JOB_ST_STARTS_LIVE] =
        "SELECT record FROM run WHERE state = 'running' AND ended < ?2 AND" AMONG("job"),
    [JOB_ST_STARTS_ENDED] = "SELECT record FROM run WHERE ended > 0 AND ended >= ?2"
                            " AND" AMONG("job") " ORDER BY ended DESC",
    [JOB_ST_STARTS_BEFORE] =
        "SELECT a.record FROM run r JOIN run_attempt a ON a.id = r.id"
        " WHERE r.ended = 0 AND r.attempt > 1 AND" AMONG(
            "r.job") " UNION ALL SELECT a.record FROM run r JOIN run_attempt a ON a.id = r.id"
                     " WHERE r.ended > 0 AND r.ended >= ?2 AND r.attempt > 1 AND" AMONG("r.job"),
    /* An unfinished replica has no index row. CASE keeps a damaged record from json_extract(). */
    [JOB_ST_STARTS_REPLICAS_LIVE] =
        "SELECT record FROM copy WHERE ended = 0 AND ended < ?2"
        " AND CASE WHEN json_valid(record) THEN json_extract(record, '$.state') = 'running'"
        " AND" AMONG("json_extract(record, '$.job')") " END",
    [JOB_ST_STARTS_REPLICAS_ENDED] =
        "SELECT y.record FROM copy y CROSS JOIN card c ON c.owner = y.owner AND c.id = y.id"
        " WHERE y.ended > 0 AND y.ended >= ?2 AND" AMONG("c.job"),
};

int job_db_begin_write(struct job_db *db)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_WRITE_BEGIN);

    job_db_unsettle(db);
    return sys_sqlite_run(&u);
}

int job_db_commit(struct job_db *db)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_COMMIT);
    const int r = sys_sqlite_run(&u);

    /* Checkpoint now, to shorten the file: an idle node would not reach its next checkpoint. */
    if (r == 0 && db->has_shrunk) {
        db->has_shrunk = false;
        (void)sqlite3_wal_checkpoint(db->sql.c, NULL);
    }
    if (r == 0 && db->has_deleted) {
        db->has_deleted = !sys_sqlite_empty_log(&db->sql);
    }
    return r;
}

int job_db_begin_read(struct job_db *db)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_READ_BEGIN);

    return sys_sqlite_run(&u);
}

void job_db_end_read(struct job_db *db)
{
    if (job_db_in_transaction(db)) {
        struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_COMMIT);
        (void)sys_sqlite_run(&u);
    }
}

bool job_db_in_transaction(const struct job_db *db)
{
    return sqlite3_get_autocommit(db->sql.c) == 0;
}

/* --- opening --- */

int job_db_open(const char *dir, bool writer, uint64_t max_bytes, struct job_db **ret,
                struct err *e)
{
    static const struct sys_sqlite_file file = {
        .name = "agent.db",
        .application_id = DB_APPLICATION_ID,
        .migrations = migrations,
        .version = JOB_STORE_VERSION,
        .remedy = "restore a backup",
        /* Small pages make commits faster: a commit changes a few bytes in each of a dozen tables
         * and indexes, and SQLite writes every changed page whole. */
        .first = "PRAGMA page_size=1024; PRAGMA auto_vacuum=INCREMENTAL;",
        /* The limit is JOB_DB_LOG_BYTES. */
        .pragmas = "PRAGMA journal_size_limit=16777216; PRAGMA cache_size=-2048;",
        .beside = beside,
        .value_max = DB_TEXT_MAX,
    };
    struct job_db *db = mem_zalloc(sizeof *db);

    db->sql = (struct sys_sqlite){
        .name = "store", .sql = statements, .st = db->st, .len = JOB_ST_COUNT_
    };
    db->bad_log = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    int r = sys_sqlite_open(dir, &file, writer, &db->sql.c, e);
    if (r != 0) {
        job_db_close(db);
        return r;
    }
    const int rc = sys_sqlite_i64(db->sql.c, "PRAGMA page_size", &db->page_bytes);
    r = sys_sqlite_error(db->sql.c, db->sql.name, rc, &db->sql.error);
    r = r == 0 && writer ? job_db_index_rows_check(db) : r;
    r = r == 0 && writer ? job_db_count_jobs(db) : r;
    r = r == 0 && writer ? job_db_outbox_import(db, dir) : r;
    if (r == 0 && writer) {
        job_db_mark_old_large_results(db);
    }
    if (r == 0 && max_bytes != 0) {
        char sql[64];
        (void)snprintf(sql, sizeof sql, "PRAGMA max_page_count=%llu",
                       (unsigned long long)max_bytes / (unsigned long long)db->page_bytes);
        r = sys_sqlite_exec(&db->sql, sql);
    }
    if (r != 0) {
        (void)err_say(e, r, "%s", err_text(&db->sql.error));
        job_db_close(db);
        return r;
    }
    *ret = db;
    return 0;
}

struct job_db *job_db_close(struct job_db *db)
{
    if (db != NULL) {
        sys_sqlite_close(&db->sql);
        job_db_shares_forget(db, JOB_DB_KEPT);
        job_db_shares_forget(db, JOB_DB_REPLICAS);
        mem_free(db);
    }
    return NULL;
}

uint64_t job_db_read_log_size(struct job_db *db)
{
    struct stat st;
    const char *wal = sqlite3_filename_wal(sqlite3_db_filename(db->sql.c, "main"));

    return wal != NULL && stat(wal, &st) == 0 ? (uint64_t)st.st_size : 0;
}

uint64_t job_db_file_bytes(struct job_db *db)
{
    int64_t pages = 0;

    if (sys_sqlite_i64(db->sql.c, "PRAGMA page_count", &pages) != 0) {
        return 0;
    }
    return (uint64_t)(pages * db->page_bytes) + job_db_read_log_size(db);
}
