/*
 * sys_install - carries out `code.install`.
 */
#ifndef AGENT_CLI_PUSH_SYS_INSTALL_H
#define AGENT_CLI_PUSH_SYS_INSTALL_H

#include "agent/cli/push/cli_install.h"
#include "agent/cli/push/sys_upload.h"

/* A job of this apply that has an install. Jobs whose installs have the same hash share a layer. */
struct cli_install_job {
    char name[STR_NAME_MAX + 1];
    struct image_ref image;
    char hash[IMAGE_INSTALL_TAG_DIGITS + 1]; /* "" until the job has its layer */
};

struct cli_install_args {
    const struct cli_install *install;
    const char *job;
    struct cli_folder *folder; /* already divided by cli_folder_divide() */
    int fd;                    /* the folder's open directory */
    const char *workdir;       /* the folder's path in the image */
    bool dry;
    struct buf *jobs; /* an array of struct cli_install_job, which includes `job` */
};

/* Replaces *base, a result of cli_image_get_base(), by that image with the installed layer. Runs
 * the install unless one of the jobs has its result. Returns 0, -Exxx, or 1 if a dry run would have
 * to install; *base then stays. */
int cli_install_extend_base(struct cli_upload *to, const struct cli_install_args *args,
                            struct json_doc **base, struct err *e);

#endif
