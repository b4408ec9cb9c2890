/*
 * sys_logins - the file with logins for upstream registries, as it is now: it is read again when it
 * has changed, for many logins are tokens that something renews every few hours.
 */
#ifndef AGENT_IMAGE_FETCH_SYS_LOGINS_H
#define AGENT_IMAGE_FETCH_SYS_LOGINS_H

#include <stdbool.h>
#include <sys/stat.h>

#include "agent/image/origin.h"
#include "common/buf.h"
#include "common/err.h"

struct image_logins {
    char *file; /* NULL: none is set */
    struct stat seen;
    struct buf text; /* the last that could be read */
};

/* file: NULL or "" for none. Blocks briefly. -EINVAL: it is not such a file; -ENOMEM, -Exxx. */
int image_logins_open(struct image_logins *l, const char *file, struct err *e);
void image_logins_release(struct image_logins *l);
/* One look at the file. True: it has changed, and was read. */
bool image_logins_refresh(struct image_logins *l);
/* As image_credentials_find(), but for whom there is no login *ret is nobody, and why says so. 0 or
 * -ENOMEM. */
int image_logins_find(const struct image_logins *l, const struct image_url *url,
                      const char *repository, struct image_login *ret, struct err *why);

#endif
