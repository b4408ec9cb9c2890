/*
 * uv_receiver - writes a body that arrives on the loop, from a client or a peer, into a new file of
 * mode 0444. The loop fills one buffer while a pool thread writes the other.
 */
#ifndef AGENT_BASE_UV_RECEIVER_H
#define AGENT_BASE_UV_RECEIVER_H

#include "common/digest.h"
#include "common/loop/scope.h"
#include "common/str.h"

/* What a group of receivers shares: their count, and a few buffers for the next of them. */
struct receiver_pool;
/* `scope` must be an ancestor of the receivers' scopes. */
struct receiver_pool *receiver_pool_new(struct scope *scope);

struct receiver_result {
    int rc; /* 0 or -Exxx; after an error there is no file */
    uint64_t bytes;
    const char *name;     /* the file, which the callback now owns; "": the body is in `memory` */
    struct str memory;    /* valid during the callback */
    struct digest digest; /* all zero without a hash */
};

struct receiver_args {
    int dirfd;
    const char *name;        /* up to 63 bytes; replaces a file of that name */
    size_t memory_max;       /* a body up to this size, 32 KiB at most, gets no file */
    uint64_t length;         /* the body's declared length; 0: unknown */
    uint64_t min_free_bytes; /* -ENOSPC if the disk has less room than this */
    bool syncs;              /* the file's content is durable before on_done */
    /* Gets the body too. NULL: none. Passes to the receiver, also on failure. */
    struct digest_ctx *hash;
    void (*on_drain)(void *arg); /* the source may go on, after receiver_add() returned false */
    /* Called once, when the receiver has ended. An error may come before the body's end. */
    void (*on_done)(void *arg, const struct receiver_result *result);
    void *arg;
};

/* The receiver has its own scope, a child of `scope`. If that ends before on_done, the file is
 * removed. */
struct receiver *receiver_start(struct receiver_pool *pool, struct scope *scope,
                                const struct receiver_args *args);
/* Takes all of `data`. Returns false if the source has to pause until on_drain. */
bool receiver_add(struct receiver *r, struct str data);
/* Offers at least `least` bytes of memory, and returns their number, or 0. The next receiver_add()
 * does not copy data that begins there. */
size_t receiver_get_room(struct receiver *r, size_t least, char **ret);
/* Ends the body. For a body that gets no file, on_done is called before this returns. */
void receiver_finish(struct receiver *r);

#endif
