/*
 * sys_backup - what `agent backup` writes and `agent restore` reads: a ustar archive that any tar
 * can list and unpack. First "agent-backup-1" (the format's version; its text says which node),
 * then "db/..." and with images "blobs/...", with keys "keys/SECTION.KEY", at the end "SHA256", the
 * hex digest of every byte before that entry. Regular files only.
 *
 * A backup of the cluster begins with "agent-cluster-backup-1". It has "records/KIND/N", the pages
 * of GET /v1/backup/KIND from 0 on, and the images' "blobs/sha256/HEX", and ends the same way.
 */
#ifndef AGENT_CLI_ADMIN_SYS_BACKUP_H
#define AGENT_CLI_ADMIN_SYS_BACKUP_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/buf.h"
#include "common/digest.h"
#include "common/err.h"
#include "common/json.h"
#include "common/settings.h"

enum { BACKUP_NAME_CAP = 256, BACKUP_BLOCK = 512, BACKUP_BUF = 1 << 16, BACKUP_DEPTH = 8 };
#define BACKUP_FIRST "agent-backup-1"
#define BACKUP_CLUSTER_FIRST "agent-cluster-backup-1"
#define BACKUP_LAST "SHA256"

struct backup_entry {
    char name[BACKUP_NAME_CAP];
    uint64_t size;
};

/* The files of settings that --keys takes along: nth of them, NULL at the end. *ret_name is its
 * name in the archive. "": not set. */
const char *cli_backup_key(const struct settings *s, size_t nth, const char **ret_name);
/* A header block. -ENAMETOOLONG (over 99 bytes), -EFBIG (8 GiB and more). */
int cli_backup_head(char block[BACKUP_BLOCK], const char *name, uint64_t size, struct err *e);
/* Reads one: 0, or -EBADMSG for whatever cli_backup_head() would not write. */
int cli_backup_head_read(const char block[BACKUP_BLOCK], struct backup_entry *ret, struct err *e);

/* ---- a backup of the cluster ---- */

/* In the order of a restore: a job comes after all that its runs need. */
enum backup_kind {
    BACKUP_IMAGES,
    BACKUP_SECRETS,
    BACKUP_QUOTAS,
    BACKUP_TOKENS,
    BACKUP_PAUSES,
    BACKUP_JOBS,
    BACKUP_KINDS
};
extern const char *const cli_backup_kinds[BACKUP_KINDS];
/* The entry of a page of records. Returns dst. */
char *cli_backup_page_name(char dst[BACKUP_NAME_CAP], const char *kind, unsigned page);
/* *ret has an array "records". */
int cli_backup_page_parse(struct str text, struct json_doc **ret, struct err *e);
/* Appends "2 jobs, 1 pause, …". */
void cli_backup_summary(struct buf *out, const size_t counts[BACKUP_KINDS]);

/* The file that sys_backup.c is writing. An entry is a header block, its content, and padding. */
struct backup;
int cli_backup_put(struct backup *b, const void *p, size_t n, struct err *e);
int cli_backup_put_padding(struct backup *b, uint64_t size, struct err *e);
int cli_backup_put_entry(struct backup *b, const char *name, struct str content, struct err *e);

struct cli_args;
/* -EINVAL: an option or a setting belongs to the other kind of backup. */
int cli_backup_check_options(const struct cli_args *a, bool of_cluster, struct err *e);

struct cli_ctx;
/* Writes all entries between the first and the last. An image that cannot be had is named on
 * stderr, counted in *ret_missing, and is no error. */
int cli_backup_cluster(struct cli_ctx *ctx, struct backup *file, struct buf *summary,
                       unsigned *ret_missing, struct err *e);
/* Restores a file whose checksum was compared, and says so in ctx->out. */
int cli_restore_cluster(struct cli_ctx *ctx, const char *file, struct err *e);

#endif
