/* sys_apply - what the files of `agent apply` and `agent rollback` share. */
#ifndef AGENT_CLI_COMMANDS_SYS_APPLY_H
#define AGENT_CLI_COMMANDS_SYS_APPLY_H

#include "agent/cli/push/sys_push_folder.h"
#include "agent/cli/sys_window.h"
#include "common/list.h"
#include "common/map.h"

enum { CLI_DOCUMENTS_MAX = 64 * 1024 * 1024 }; /* bytes of one file, and of all documents */

/* A document from a file, or a registered job that the set has no document for. */
struct cli_document {
    struct list link;  /* in cli_set.documents or cli_set.registered */
    struct list order; /* in cli_set.order */
    char *file;        /* NULL for a registered job */
    char *name;
    struct json_doc *doc;
    struct cli_code code;
    struct json_doc *before;  /* the job when the apply began; NULL: there was none */
    struct json_doc *preview; /* the node's response to the check */
    struct json_doc *applied; /* the node's response to the PUT */
    enum { CLI_UNSEEN, CLI_ON_PATH, CLI_ORDERED } state;
    const struct cli_document *seen_from; /* the start of the last search that came here */
    bool is_created;
    bool is_obsolete; /* --prune is to delete the job */
    bool is_deleted;
};

/* Everything that one `agent apply` works on. */
struct cli_set {
    struct cli_ctx *ctx;
    struct cli_window window;
    struct list documents; /* as they were read */
    struct list order;     /* the same, as they are applied */
    struct list registered;
    struct map jobs;      /* by name: the last document, or else the registered job */
    struct map refreshed; /* by the names of images (sys_apply_refresh.c) */
    size_t len, bytes;    /* of the documents */
    uint64_t began_ms;
    struct buf installs; /* an array of struct cli_install_job */
    bool has_directory;
};

/* The item of a request about a document, in cli_set.window. */
struct cli_set_item {
    struct cli_set *set;
    struct cli_document *document;
};

/* ---- sys_apply_set.c ---- */

void cli_set_init(struct cli_set *s, struct cli_ctx *ctx);
void cli_set_release(struct cli_set *s);
/* Adds a request to s->window. fn gets a struct cli_set_item. */
void cli_set_send(struct cli_set *s, struct cli_document *d, const struct cli_request *req,
                  cli_window_fn *fn);
/* Says in e which document the error is about. Returns rc. */
int cli_set_blame(const struct cli_document *d, int rc, struct err *e);
/* Appends the header by which the node refuses to undo a change that began after this apply. */
void cli_set_write_age(const struct cli_set *s, struct buf *headers);
/* Adds a copy of a document, or with a NULL file of a registered job. */
int cli_set_add(struct cli_set *s, const char *file, const struct json *document, struct err *e);
/* Fills s->order so that each job follows the jobs that it comes after. Then the node never sees a
 * circle on the way. Returns -ELOOP if the jobs would form one in the end. */
int cli_set_sort(struct cli_set *s, struct err *e);
/* Writes "applied" and "deleted" of a preview: the changes to jobs that d comes after. */
void cli_set_write_priors(struct cli_set *s, const struct cli_document *d, struct json_w *w);

/* Iterates over the jobs that a document's `after` triggers name. Start with a zeroed struct. */
struct cli_priors {
    const struct json *trigger, *next;
    struct str name;
};
bool cli_priors_next(const struct json *document, struct cli_priors *it);

/* ---- sys_apply_read.c ---- */

/* Reads the files and directories of the command line, and checks for repeated names. */
int cli_set_read(struct cli_set *s, struct err *e);

/* ---- sys_apply_refresh.c ---- */

/* These have the node pull the document's code.from, or its image, if that tag has moved at its
 * upstream. The window fails if the pull fails, but not if the upstream cannot be asked. */
int cli_set_refresh_base(struct cli_set *s, struct cli_document *d, struct err *e);
int cli_set_refresh_image(struct cli_set *s, struct cli_document *d, struct err *e);
/* Has the node followed this image's tag? Valid when the window is finished. */
bool cli_set_is_refreshed(const struct cli_set *s, struct str image);

/* ---- sys_apply_prune.c ---- */

/* Checks that every document has the labels of --label. */
int cli_set_check_labels(const struct cli_set *s, struct err *e);
/* Marks the registered jobs that have those labels but no document. */
int cli_set_find_obsolete(struct cli_set *s, struct err *e);
/* Deletes them, and stops at the first error. */
int cli_set_prune(struct cli_set *s, struct err *e);
/* Warns of jobs outside the set that come after a job that was, or would be, deleted. */
void cli_set_warn_of_followers(const struct cli_set *s, bool is_dry);

/* ---- sys_apply.c; these ignore a failed request; `job` must outlive the window ---- */

/* Warns if runs of the job are queued: they keep the revision that they were submitted with. */
void cli_warn_of_waiting(struct cli_window *w, const struct json *job);
/* Warns of whatever would keep the job from running, such as a missing image or secret. */
void cli_warn_of_lacks(struct cli_window *w, const char *job);

#endif
