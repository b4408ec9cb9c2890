/*
 * sys_sqlite_wal - a VFS that writes the frames of a transaction together.
 *
 * SQLite appends each changed page to its write-ahead log with two system calls, one for the
 * frame's header and one for the page. This VFS is the default one, except that it collects frames
 * until the header of the commit frame. So the log is complete, and errors are reported, before
 * SQLite syncs the log or shows the transaction to readers. The files' content is the same.
 */
#ifndef COMMON_SYS_SQLITE_WAL_H
#define COMMON_SYS_SQLITE_WAL_H

/* Registers the VFS if needed, and returns its name for sqlite3_open_v2(). Thread-safe. */
const char *sys_sqlite_wal_get_vfs(void);

#endif
