/*
 * cli_install - the member `code.install` of a job's document: its command, and the files that the
 * command gets. Pure.
 */
#ifndef AGENT_CLI_PUSH_CLI_INSTALL_H
#define AGENT_CLI_PUSH_CLI_INSTALL_H

#include "agent/cli/push/cli_folder.h"
#include "common/json.h"

/* The names of lock files in the format of requirements.txt. install_python.py has the same list as
 * TEXT_LOCKS. */
#define CLI_INSTALL_TEXT_LOCKS(ROW) \
    ROW("requirements.lock") \
    ROW("requirements-lock.txt") \
    ROW("requirements_lock.txt") \
    ROW("requirements.lock.txt") \
    ROW("requirements.txt.lock")

/* A package manager that one word names. */
struct cli_install_tool {
    const char *name;
    const char *script;
    const char *argument;   /* the script's $1, or NULL; $2 is then "all" or "lists" */
    const char *lists[2];   /* the files that list dependencies; the first that exists counts */
    const char *more_lists; /* a pattern for the lists of workspaces; or NULL */
    const char *inputs;     /* lines of patterns for further inputs */
    const char *locks[2];   /* the files from which the tool takes exact package versions */
    const char *output;     /* the name of directories that it fills, so that local ones stay out */
};

struct cli_install {
    const struct json *members;          /* NULL: nothing is installed */
    const struct cli_install_tool *tool; /* NULL: only the user's command */
    const char *lock_script; /* replaces the tool's script, for the lock of Yarn or pnpm; or NULL */
    const char *lock_inputs; /* lines of patterns for the further inputs of lock_script */
};

/* ---- cli_install.c ---- */

/* v may be NULL. Returns 0 or -EINVAL. */
int cli_install_parse(const struct json *v, struct cli_install *ret, struct err *e);
/* Appends the document of the install's run. With image NULL it appends only the members that the
 * layer depends on, for a hash. */
void cli_install_write(const struct cli_install *install, const char *image, struct buf *out);
/* Returns the tool's list of dependencies that the folder has, or NULL. */
const char *cli_install_find_list(const struct cli_install_tool *tool, const struct cli_folder *f);
/* Returns a tool whose list the folder has and whose output it lacks, or NULL. */
const struct cli_install_tool *cli_install_suggest_tool(const struct cli_folder *f);

/* ---- cli_install_inputs.c ---- */

/* The bit of cli_entry.layers for the files that the install gets. */
#define CLI_INSTALL_INPUTS (UINT32_C(1) << CLI_FOLDER_LAYERS_MAX)

/* Appends a file of the folder, as UTF-8. */
typedef int cli_install_read_fn(void *arg, const char *path, struct buf *out, struct err *e);
/* Sets CLI_INSTALL_INPUTS in the entries that `files` or the tool name, in the local packages and
 * lists that those refer to, and in their directories. Call it after cli_folder_divide(). */
int cli_install_mark_inputs(const struct cli_install *install, struct cli_folder *f,
                            cli_install_read_fn *read_file, void *arg, struct err *e);

/* ---- cli_install_checks.c ---- */

/* read_file also gets paths above the folder. */

/* Makes the install obey the folder's lock file: sets lock_script and lock_inputs if the lock needs
 * another program. Returns -EINVAL if the install would ignore a lock, a workspace or a list of
 * dependencies; ret_line then gets the line to paste, if there is one. */
int cli_install_obey_lock(struct cli_install *install, const struct cli_folder *f,
                          cli_install_read_fn *read_file, void *arg, struct buf *ret_line,
                          struct err *e);
/* Returns -EINVAL if the entry point in package.json is not in the folder, and the install does not
 * build it. ret_line is as above. */
int cli_install_check_build(const struct cli_install *install, const struct cli_folder *f,
                            cli_install_read_fn *read_file, void *arg, struct buf *ret_line,
                            struct err *e);

#endif
