/* path - normalizes the file names in archives before they are used. Pure, and internal to image/.
 */
#ifndef AGENT_IMAGE_FORMATS_PATH_H
#define AGENT_IMAGE_FORMATS_PATH_H

#include <stdbool.h>
#include <stddef.h>

#include "agent/image/image.h"
#include "common/str.h"

/* What to do with a ".." that leads above the root. */
enum image_path_rule {
    IMAGE_PATH_REFUSE, /* fail with -EXDEV */
    IMAGE_PATH_CLAMP,  /* stay at the root, as in a chroot */
};

/* Normalizes a path: the result is relative, and has no empty, "." or ".." component and no
 * trailing slash; the root is "". *ret_depth is the number of components. Errors: -EINVAL (NUL
 * inside), -ENAMETOOLONG (the path is too long, or a component has over 255 bytes), -EXDEV. */
int image_path_clean(struct str path, enum image_path_rule rule, char dst[IMAGE_PATH_MAX],
                     unsigned *ret_depth);
/* Splits a normalized path other than "" into parent and last component. Both point into path. */
void image_path_split(const char *path, struct str *ret_parent, const char **ret_base);

#endif
