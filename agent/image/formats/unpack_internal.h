/* unpack_internal - operations on the directory tree that a layer is unpacked into: opening parent
 * directories, replacing entries, and whiteouts. For sys_unpack*.c only. */
#ifndef AGENT_IMAGE_FORMATS_UNPACK_INTERNAL_H
#define AGENT_IMAGE_FORMATS_UNPACK_INTERNAL_H

#include <stdbool.h>
#include <sys/stat.h>
#include <time.h>

#include "agent/image/formats/path.h"
#include "agent/image/unpack.h"

struct image_tree {
    int root;
    const struct image_limits *limits;
    struct buf *opaque;
    struct image_unpack_report *report;

    /* The parent directory of the previous entry stays open, because most entries follow their
     * siblings. Creating entries changes its mtime, so that is restored when the directory is left.
     */
    int parent; /* O_PATH; -1: none */
    char parent_path[IMAGE_PATH_MAX];
    struct timespec parent_mtime;
    bool replaced; /* an entry was replaced, so a link in parent_path may lead elsewhere now */
};

/* Opens the normalized `path` as t->parent, and creates missing directories (0755, owned by root).
 * Symbolic links are resolved inside the layer's root, as they would be in the container. */
int image_tree_enter(struct image_tree *t, struct str path, struct err *e);
/* Restores the mtime of t->parent and closes it. */
void image_tree_leave(struct image_tree *t);
/* Removes the existing entry `base` from t->parent, unless it is a directory and want_dir is set.
 * *ret_whiteout says whether the removed entry was a whiteout, overlayfs's marker for a deleted
 * file. */
int image_tree_clear(struct image_tree *t, const char *base, bool want_dir, bool *ret_whiteout,
                     struct err *e);
/* Records the directory at the normalized `path` as opaque: it hides its content in lower layers.
 */
int image_tree_add_opaque(struct image_tree *t, struct str path, struct err *e);
/* Counts an archive entry or an implicitly created directory. Returns -E2BIG above entries_max. */
int image_tree_count(struct image_tree *t, struct err *e);
bool image_tree_is_whiteout(const struct stat *st);

/* image_capability() takes the value of a file's security.capability attribute, and clears its
 * "effective" flag if the file asks for more capabilities than a job has. It returns `value`
 * itself, or a changed copy in `room`. */
#define IMAGE_CAPABILITY_NAME "security.capability"
enum { IMAGE_CAPABILITY_MAX = 24 }; /* bytes */
struct str image_capability(struct str value, char room[IMAGE_CAPABILITY_MAX]);

#endif
