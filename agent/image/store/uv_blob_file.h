/*
 * uv_blob_file - the temporary file of a blob that is being uploaded or fetched. The struct is also
 * the transfer's pool job: a pool thread gets it to write and hash a chunk, or to commit the file.
 * When its scope ends, a file that was not committed is removed.
 */
#ifndef AGENT_IMAGE_STORE_UV_BLOB_FILE_H
#define AGENT_IMAGE_STORE_UV_BLOB_FILE_H

#include "agent/image/store/store_internal.h"

enum {
    IMAGE_FILL_MAX = 256 * 1024, /* bytes buffered during a write before the sender is paused */
    /* The size of that buffer, which leaves space for one more read. */
    IMAGE_FILL_CAP = IMAGE_FILL_MAX + (1024 * 1024),
};

struct image_blob_file {
    struct image_store *store;
    char repository[IMAGE_NAME_MAX + 1];
    /* The pushing token's repository prefix, whose quota the upload counts against; "": none. */
    char prefix[IMAGE_NAME_MAX + 1];
    char name[IMAGE_UPLOAD_NAME_CAP]; /* in blobs/uploads */
    int fd;                           /* -1: not created yet */
    enum digest_algo algo;            /* the algorithm of `hash` */
    struct digest_ctx *hash;
    uint64_t size; /* bytes written and hashed */
    struct buf chunk;
    uint64_t need; /* bytes still expected; the next write checks that the store has room */
    struct digest want, got;
    bool committed;
    int rc; /* the result of the last pool job */
    struct err error;
};

/* Allocates the struct in `scope`, which must be a descendant of the store's scope. It does not
 * create the file. */
struct image_blob_file *image_blob_file_new(struct scope *scope, struct image_store *store,
                                            const char *repository, enum digest_algo algo);
/* Work functions for SCOPE_WORK(). open creates the file. write appends `chunk` and empties it.
 * commit stores the file as the blob `want`, or fails with -EBADMSG and the actual digest in `got`.
 */
void image_blob_file_open(void *file);
void image_blob_file_write(void *file);
void image_blob_file_commit(void *file);
/* Removes an upload's file and closes fd, on the pool: freeing disk blocks takes time.
 */
void image_blob_file_discard(struct image_store *store, const char *name, int fd);

#endif
