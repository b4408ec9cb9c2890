/*
 * uv_journal - buffers a worker's output and log on their way into the store or into files.
 *
 * The loop gathers the bytes in memory. If a run's output is small and the run ends within
 * JOURNAL_FLUSH_MS, they become a row of the store directly. Otherwise a pool thread writes them to
 * db/answers/<ID>.<attempt>, where clients can follow them and where they survive a restart.
 */
#ifndef AGENT_EXECUTOR_WORKERS_UV_JOURNAL_H
#define AGENT_EXECUTOR_WORKERS_UV_JOURNAL_H

#include "agent/base/uv_base.h"
#include "agent/jobs/run.h"
#include "agent/sandbox/sandbox.h"

enum { JOURNAL_FLUSH_MS = 20 };

struct journal;
/* Creates a journal, the buffer for the output and log of one run or worker. on_room(arg) is called
 * when a full journal has space again, and when a journal_pull() has finished. */
struct journal *journal_new(struct node *n, struct ulid id, uint32_t attempt,
                            void (*on_room)(void *arg), void *arg);
/* Forces the journal to write files, and not a row of the store: an earlier agent process may have
 * begun the files. */
void journal_use_files(struct journal *j);
/* Returns true if the journal has written no files and is less than JOURNAL_FLUSH_MS old, so that
 * it may still become a row of the store. The caller then postpones the flush. An answer to an
 * empty journal restarts that time. */
bool journal_is_young(const struct journal *j);
/* Copies the bytes into the journal, even if it is full. */
void journal_add(struct journal *j, enum sandbox_stream stream, struct str bytes);
/* Returns true if so much waits for the disk that the caller should stop reading. */
bool journal_is_full(const struct journal *j);
/* Starts writing the gathered bytes. Call it within JOURNAL_FLUSH_MS of a journal_add(). */
void journal_flush(struct journal *j);
/* Like journal_flush(), but the pool thread also reads a chunk of log from the pipe and writes it
 * at once. If this process is killed, the bytes are then still in the pipe or already in the file.
 * Must not be called while journal_is_writing(). */
void journal_pull(struct journal *j, int pipe);
/* Stops the pool thread from reading the pipe, as journal_end() and journal_close() also do.
 * Returns the number of bytes that it has pulled since the last call. */
size_t journal_stop_pulling(struct journal *j);
bool journal_is_writing(const struct journal *j);
/* journal_end() writes the remaining bytes and the exit record, calls fn (unless the node is
 * closing), and frees the journal. fn's result has the byte counts of both streams; its reason is
 * SANDBOX_LOST if the output could not be written. is_row means that the output is staged in the
 * store and has no files. */
typedef void journal_end_fn(void *arg, const struct sandbox_result *result, bool is_row);
void journal_end(struct journal *j, const struct sandbox_result *result, struct run_worker worker,
                 journal_end_fn *fn);
/* Appends one stream of a journal that became a row. Call it only from the journal_end_fn. */
void journal_read_row(const struct journal *j, enum sandbox_stream stream, struct buf *out);
/* Writes the remaining bytes and frees the journal, with no further callback. Accepts NULL; returns
 * NULL. */
struct journal *journal_close(struct journal *j);

#endif
