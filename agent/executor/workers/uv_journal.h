/*
 * uv_journal - what a worker answers and logs, on its way into the store or into files.
 *
 * The loop gathers bytes in memory. Of a run that is small and ends within JOURNAL_FLUSH_MS they
 * become a row of the store at once. Otherwise a pool thread writes them into
 * db/answers/<ID>.<attempt>, where followers find them and where they outlive this process.
 */
#ifndef AGENT_EXECUTOR_WORKERS_UV_JOURNAL_H
#define AGENT_EXECUTOR_WORKERS_UV_JOURNAL_H

#include "agent/base/uv_base.h"
#include "agent/jobs/run.h"
#include "agent/sandbox/sandbox.h"

enum { JOURNAL_FLUSH_MS = 20 };

struct journal;
/* on_room(arg) comes when a full journal has room again, and when a pull is over. */
struct journal *journal_new(struct node *n, struct ulid id, uint32_t attempt,
                            void (*on_room)(void *arg), void *arg);
/* It never becomes a row by itself: an earlier life of the agent may have begun its files. */
void journal_use_files(struct journal *j);
/* It may still become a row, so its owner flushes it later. */
bool journal_is_young(const struct journal *j);
/* Takes a copy, also when it is full. */
void journal_add(struct journal *j, enum sandbox_stream stream, struct str bytes);
/* So much waits for the disk that the caller should stop reading. */
bool journal_is_full(const struct journal *j);
/* Begins to write what it has gathered; its owner calls this within JOURNAL_FLUSH_MS of an add. */
void journal_flush(struct journal *j);
/* Like a flush; the thread then reads a piece of log from the pipe and writes it at once, so a kill
 * of this process finds the bytes in the pipe or in the file. Not while it is writing. */
void journal_pull(struct journal *j, int pipe);
/* The thread reads nothing more from now on. Returns how much its pulls have read since the last
 * call. Ending and closing a journal do the same. */
size_t journal_stop_pulling(struct journal *j);
bool journal_is_writing(const struct journal *j);
/* Writes the rest and the exit record, calls fn (unless the node closes), and frees itself.
 * The result then has the counts of both streams; it is SANDBOX_LOST when the disk refused the
 * output. is_row: there are no files, and the output is staged in the store.
 */
typedef void journal_end_fn(void *arg, const struct sandbox_result *result, bool is_row);
void journal_end(struct journal *j, const struct sandbox_result *result, struct run_worker worker,
                 journal_end_fn *fn);
/* Writes the rest and frees itself; no callback comes any more. NULL is fine; returns NULL. */
struct journal *journal_close(struct journal *j);

#endif
