/*
 * cli_folder - the files of a folder that is to be pushed, and their division into layers. Pure.
 *
 * Large parts get layers of their own, so that editing a script leaves those layers as they are.
 * The division depends only on names and sizes, never on an earlier push: equal folders give equal
 * layers, and any number of edits gives at most CLI_FOLDER_LAYERS_MAX of them.
 */
#ifndef AGENT_CLI_PUSH_CLI_FOLDER_H
#define AGENT_CLI_PUSH_CLI_FOLDER_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/ustar.h"

enum { CLI_FOLDER_LAYERS_MAX = 24, CLI_FOLDER_ENTRIES_MAX = 1000000 };

/* What tells, without reading it, whether a file is still the same. */
struct cli_file_stamp {
    uint64_t size, device, inode;
    int64_t mtime_ns, ctime_ns;
};

struct cli_entry {
    enum ustar_type type;
    uint32_t mode;               /* in the image */
    struct cli_file_stamp stamp; /* of files only */
    size_t path_at, path_len;    /* in cli_folder.text; a NUL and a link's target follow */
    size_t link_len;
    size_t end; /* the index behind the last entry below this one */
    /* These come from cli_folder_divide(). */
    uint64_t bytes;  /* of a tar file with it and all below it */
    uint32_t layers; /* a bit for each layer that has it; only a directory can be in several */
};

/* Entry 0 is the folder itself, with an empty path. Each directory is followed by all that is in
 * it, sorted by name. */
struct cli_folder {
    struct buf entries, text;
};

void cli_folder_init(struct cli_folder *f);
void cli_folder_release(struct cli_folder *f);
size_t cli_folder_len(const struct cli_folder *f);
struct cli_entry *cli_folder_at(const struct cli_folder *f, size_t i); /* until the next add */
struct str cli_folder_path(const struct cli_folder *f, const struct cli_entry *x); /* with a NUL */
struct str cli_folder_link(const struct cli_folder *f, const struct cli_entry *x);
/* Takes type, mode and stamp of *x. After the entries of a directory, the caller sets its end.
 * -ENOBUFS: too many entries; -ENOMEM. */
int cli_folder_add(struct cli_folder *f, const struct cli_entry *x, struct str path,
                   struct str link);
/* Sets the layers of all entries. Those of entry 0 are all layers that are not empty. */
void cli_folder_divide(struct cli_folder *f);

#endif
