/*
 * uv_blob_file - the file of a blob that is arriving, from a client or from another registry. It is
 * the pool job of its transfer: the thread gets it to write and hash a chunk, or to commit it. When
 * its scope ends, a file that was not committed is removed.
 */
#ifndef AGENT_IMAGE_STORE_UV_BLOB_FILE_H
#define AGENT_IMAGE_STORE_UV_BLOB_FILE_H

#include "agent/image/store/store_internal.h"

enum {
    IMAGE_FILL_MAX = 256 * 1024, /* so much gathers during a write; then the sender is paused */
    IMAGE_FILL_CAP = IMAGE_FILL_MAX + (1024 * 1024), /* one read may come on top */
};

struct image_blob_file {
    struct image_store *store;
    char repository[IMAGE_NAME_MAX + 1];
    char prefix[IMAGE_NAME_MAX + 1];  /* of the token that pushes it; "": none */
    char name[IMAGE_UPLOAD_NAME_CAP]; /* in blobs/uploads */
    int fd;                           /* -1: not made yet */
    enum digest_algo algo;            /* of hash */
    struct digest_ctx *hash;
    uint64_t size; /* bytes written and hashed */
    struct buf chunk;
    uint64_t need; /* bytes to find room for before the next write */
    struct digest want, got;
    bool committed;
    int rc; /* of the last job */
    struct err error;
};

/* The scope must be below the store's. NULL: no memory. */
struct image_blob_file *image_blob_file_new(struct scope *scope, struct image_store *store,
                                            const char *repository, enum digest_algo algo);
/* For SCOPE_WORK(). Makes the file; appends the chunk and empties it; makes it the blob `want`, or
 * fails with -EBADMSG and another digest in `got`. */
void image_blob_file_open(void *file);
void image_blob_file_write(void *file);
void image_blob_file_commit(void *file);
/* Removes an upload and closes fd, on the pool: freeing its blocks takes time. */
void image_blob_file_discard(struct image_store *store, const char *name, int fd);

#endif
