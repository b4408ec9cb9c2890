/*
 * sys_logins - the credentials file for upstream registries. It is read again whenever it has
 * changed, because many logins are tokens that another program renews every few hours.
 */
#ifndef AGENT_IMAGE_FETCH_SYS_LOGINS_H
#define AGENT_IMAGE_FETCH_SYS_LOGINS_H

#include <stdbool.h>
#include <sys/stat.h>

#include "agent/image/origin.h"
#include "common/buf.h"
#include "common/err.h"

struct image_logins {
    char *file; /* the path; NULL: no file is configured */
    struct stat seen;
    struct buf text; /* the last valid content of the file */
};

/* Reads the file, which blocks briefly. file may be NULL or "" for none. Returns -EINVAL if it is
 * not a valid credentials file, or a read error. */
int image_logins_open(struct image_logins *l, const char *file, struct err *e);
void image_logins_release(struct image_logins *l);
/* Checks the file for changes. Returns true if it has changed and was read successfully. */
bool image_logins_refresh(struct image_logins *l);
/* Like image_credentials_find(), but a missing or unusable login is not an error: *ret is then
 * anonymous, and `why` has the reason. */
void image_logins_find(const struct image_logins *l, const struct image_url *url,
                       const char *repository, struct image_login *ret, struct err *why);

#endif
