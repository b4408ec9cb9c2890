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

/* File metadata that shows whether a file has changed, without reading it. */
struct cli_file_stamp {
    uint64_t size, device, inode;
    int64_t mtime_ns, ctime_ns;
};

struct cli_entry {
    enum ustar_type type;
    uint32_t mode;               /* the permission bits in the image */
    bool is_hidden;              /* git or .containerignore ignores it, which gives a warning */
    bool is_refused;             /* a credential that is not committed, and no "!" admits */
    bool is_tracked;             /* by git */
    struct cli_file_stamp stamp; /* set for regular files only */
    /* the path's place in cli_folder.text; a NUL and a link's target follow it there */
    size_t path_at, path_len;
    size_t link_len;
    size_t end; /* the index after this entry's last descendant */
    /* Set by cli_folder_divide(): */
    uint64_t bytes; /* tar size of this entry and its descendants */
    /* a bit for each layer that has the entry; only a directory can be in several */
    uint32_t layers;
};

/* The tree of a folder's files, as an array of struct cli_entry. Entry 0 is the folder itself, with
 * an empty path. Each directory is followed by all that is in it, sorted by name. */
struct cli_folder {
    struct buf entries, text;
    const char *ignore_file; /* ".gitignore" or ".dockerignore", whichever decides */
    struct buf
        left_out; /* paths, each with a NUL; a directory has a "/" and stands for its files */
};

void cli_folder_init(struct cli_folder *f);
void cli_folder_release(struct cli_folder *f);
size_t cli_folder_len(const struct cli_folder *f);
/* Returns entry i. The pointer is valid until the next cli_folder_add(). */
struct cli_entry *cli_folder_at(const struct cli_folder *f, size_t i);
/* Returns the entry's path within the folder, NUL-terminated. */
struct str cli_folder_path(const struct cli_folder *f, const struct cli_entry *x);
struct str cli_folder_link(const struct cli_folder *f, const struct cli_entry *x);
/* Returns the entry of this name directly in the folder, or NULL. name may be NULL. */
const struct cli_entry *cli_folder_find_at_top(const struct cli_folder *f, const char *name);
/* Has the scan left out the file with this path? name may be NULL. */
bool cli_folder_is_left_out(const struct cli_folder *f, const char *name);
/* Adds an entry with the type, mode, stamp and is_hidden of *x. The caller sets a directory's `end`
 * after adding its entries. Returns -ENOBUFS if there are too many entries. */
int cli_folder_add(struct cli_folder *f, const struct cli_entry *x, struct str path,
                   struct str link);
/* Assigns all entries to image layers, in cli_entry.layers. Afterwards entry 0, the folder itself,
 * has the bits of all non-empty layers. */
void cli_folder_divide(struct cli_folder *f);

#endif
