/*
 * sys_backup - what `agent backup` writes and `agent restore` reads: a ustar archive of regular
 * files that any tar can list and unpack. The first entry is "agent-backup-1": its name gives the
 * format's version, and its text names the node. Then come "db/...", "spool/...",
 * "volumes/NAME", "blobs/..." and "keys/SECTION.KEY" (with --keys). The last entry is "SHA256", the
 * hex digest of every byte before it.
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
#include "common/seal.h"
#include "common/settings.h"

enum { BACKUP_NAME_CAP = 256, BACKUP_BLOCK = 512, BACKUP_BUF = 1 << 16, BACKUP_DEPTH = 8 };
#define BACKUP_FIRST "agent-backup-1"
#define BACKUP_CLUSTER_FIRST "agent-cluster-backup-1"
#define BACKUP_LAST "SHA256"

struct backup_entry {
    char name[BACKUP_NAME_CAP];
    uint64_t size;
};

/* Returns the path of the nth key file that --keys includes: "" if its setting is not set, NULL
 * after the last one. *ret_name is the file's name in the archive. */
const char *cli_backup_key(const struct settings *s, size_t nth, const char **ret_name);
/* Writes a tar header. Returns -ENAMETOOLONG for a name over 99 bytes. */
int cli_backup_head(char block[BACKUP_BLOCK], const char *name, uint64_t size, struct err *e);
/* Parses a tar header. Returns 0, or -EBADMSG for any block that cli_backup_head() would not write.
 */
int cli_backup_head_read(const char block[BACKUP_BLOCK], struct backup_entry *ret, struct err *e);

/* Appends sentences about the runs, schedules and sensors that a node will start from this restored
 * data directory; nothing if there are none. */
void cli_restore_describe_work(const char *data_dir, struct buf *out);
/* Appends what to do about the other members that such a node will wait for, if there are any. */
void cli_restore_describe_members(const char *data_dir, struct buf *out);

/* ---- a backup of the cluster ---- */

/* The kinds of records in a cluster's backup, in restore order: a job comes after everything that
 * its runs need. */
enum backup_kind {
    BACKUP_IMAGES,
    BACKUP_SECRETS,
    BACKUP_QUOTAS,
    BACKUP_POOLS, /* release 0.5.0 has none */
    BACKUP_TOKENS,
    BACKUP_PAUSES,
    BACKUP_JOBS,
    BACKUP_KINDS
};
extern const char *const cli_backup_kinds[BACKUP_KINDS];
/* Writes "records/KIND/PAGE", the name in the archive of one page of records, to dst. Returns dst.
 */
char *cli_backup_page_name(char dst[BACKUP_NAME_CAP], const char *kind, unsigned page);
/* Parses a page of records, and checks that it has the array "records". */
int cli_backup_page_parse(struct str text, struct json_doc **ret, struct err *e);
/* Appends the number of records of each kind: "2 jobs, 1 pause, …". */
void cli_backup_summary(struct buf *out, const size_t counts[BACKUP_KINDS]);

/* The archive that sys_backup.c is writing. cli_backup_put() appends raw bytes,
 * cli_backup_put_padding() the padding after `size` bytes of content, and cli_backup_put_entry() a
 * whole tar entry: header block, content and padding. */
struct backup;
int cli_backup_put(struct backup *b, const void *p, size_t n, struct err *e);
int cli_backup_put_padding(struct backup *b, uint64_t size, struct err *e);
int cli_backup_put_entry(struct backup *b, const char *name, struct str content, struct err *e);

struct cli_args;
/* Returns -EINVAL if an option or a setting belongs to the other kind of backup (node or cluster).
 */
int cli_backup_check_options(const struct cli_args *a, bool of_cluster, struct err *e);

struct cli_ctx;
/* Writes the cluster's records and images to the archive: all but its first entry and its checksum.
 * An image that cannot be fetched is not an error: it is reported on stderr and counted in
 * *ret_missing. */
int cli_backup_cluster(struct cli_ctx *ctx, struct backup *file, struct buf *summary,
                       unsigned *ret_missing, struct err *e);
/* Restores a cluster backup whose checksum the caller has verified. Writes a summary to ctx->out.
 */
int cli_restore_cluster(struct cli_ctx *ctx, const char *file, struct err *e);

/* ---- sys_backup_key.c ---- */

/* The keys that go with a backup, and the secrets in it that none of them opens. */
struct backup_secrets {
    struct seal_keys keys;
    struct buf locked; /* a list of names */
};
/* Adds the keys of the cluster's secrets to the file at `path`, which is created if necessary.
 * *ret gets all keys of that file; the caller wipes it, also after a failure. */
int cli_backup_save_key(struct cli_ctx *ctx, const char *path, struct seal_keys *ret,
                        struct err *e);
/* Adds the name to the list of `secrets`, a struct backup_secrets, if no key opens the secret. */
void cli_backup_check_secret(void *secrets, struct str name, struct str sealed);
/* Does so for each secret in a finished backup of the cluster. If s has no keys, it lists the
 * secrets that the node could not open. */
int cli_backup_check_cluster_secrets(const char *file, struct backup_secrets *s, struct err *e);

/* ---- sys_backup_images.c ---- */

/* Asks the running node to fetch the cluster's images that its data directory lacks, if there are
 * any. Failures are only reported on stderr. */
void cli_backup_fetch_images(struct cli_ctx *ctx, const struct settings *s);
/* Reports the images that this copy of table.db names and the data directory lacks, and adds their
 * number to *missing. Returns SQLite's result code. */
struct sqlite3;
int cli_backup_name_lacking_images(struct sqlite3 *table, const char *data_dir, unsigned *missing);

/* ---- sys_restore_credentials.c ---- */

/* Appends the name of the token in this line of a tokens file to a list, unless it has expired. */
void cli_restore_note_token(struct buf *names, struct str line);
/* Warns that a restore has made the cluster's tokens in that list valid again, if there are any. */
void cli_restore_warn_of_tokens(const struct buf *names);
/* Warns that the secrets in the list have got their values from the backup, if there are any. */
void cli_restore_warn_of_secrets(const struct buf *names);
/* Both warnings for a restored data directory, and for the directory of restored key files (NULL:
 * there is none). Fails if the tokens or secrets cannot be listed. */
int cli_restore_warn_of_node_credentials(const char *data_dir, const char *keys_dir, struct err *e);
/* Appends a name to a list that is separated by commas, in a form that is safe to print. */
void cli_restore_add_name(struct buf *names, struct str name);
/* Prints "agent: TEXT: NAMES" to stderr, unless the list is empty. */
void cli_restore_print_names(const char *text, const struct buf *names);

#endif
