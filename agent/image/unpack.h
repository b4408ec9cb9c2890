/*
 * unpack - decompresses a layer blob to a tar stream, and unpacks a tar stream into a directory
 * that overlayfs can stack.
 *
 * Both steps run in confined children of the launcher (a user namespace with the ids 0 to 65535, no
 * network, resource limits). They keep no global state, use only the descriptors they are given, do
 * not open /proc, start no program, and use memory that does not grow with the layer. They block.
 */
#ifndef AGENT_IMAGE_UNPACK_H
#define AGENT_IMAGE_UNPACK_H

#include <stdint.h>

#include "common/buf.h"
#include "common/digest.h"
#include "common/err.h"

struct image_limits {
    uint64_t bytes_max;   /* limits the uncompressed stream, and the sum of the file sizes */
    uint64_t ratio_max;   /* compression ratio, checked after 64 MiB of output; 0: no limit */
    uint64_t entries_max; /* archive entries plus implicitly created directories */
    uint64_t disk_bytes;  /* the files may take this much of the disk; UINT64_MAX by default */
    uint32_t id_max;      /* highest uid and gid; higher ids become nobody (65534) */
    unsigned depth_max;   /* components of a path */
};

/* The defaults are 16 GiB, a ratio of 1,200 (gzip cannot exceed 1,032), 2 million entries, id 65535
 * and depth 256. */
void image_limits_default(struct image_limits *ret);

struct image_stream_counts {
    uint64_t in_bytes;
    uint64_t out_bytes;
    unsigned members; /* gzip members or zstd frames; 0: it was not compressed */
};

/* Decompresses in_fd to out_fd. The first bytes decide the format, whatever the media type said:
 * gzip (any number of members), zstd (any number of frames, including skippable ones), or
 * uncompressed. zstd windows over 128 MiB are rejected. *ret_diff_id is the output's digest with
 * `algo`. With DIGEST_NONE nothing is hashed, and compressed input is rejected: the caller knows
 * the input's digest, and takes it for the output's. Returns -EBADMSG for damaged or truncated
 * input or trailing data, -E2BIG over a limit, or a read or write error. */
int image_decompress_stream(int in_fd, int out_fd, enum digest_algo algo,
                            const struct image_limits *limits, struct digest *ret_diff_id,
                            struct image_stream_counts *ret_counts, struct err *e);

struct image_unpack_report {
    uint64_t entries; /* archive entries plus implicitly created directories */
    uint64_t bytes;   /* the sum of the file sizes */
    uint64_t files, dirs, symlinks, hardlinks, fifos;
    uint64_t whiteouts, opaques;
    uint64_t devices_skipped; /* device nodes are never made */
    uint64_t owners_replaced; /* entries whose owner or group is above id_max */
    /* Only user.* (except user.overlay.*) and security.capability are kept. */
    uint64_t xattrs_dropped;
};

/* Unpacks the tar stream in_fd into root_dirfd, an empty directory for this layer alone. Whiteouts
 * become character devices 0:0. Reads in_fd to its end, even past the archive's end marker, so that
 * the process that writes and hashes the stream never blocks. Does not sync.
 *
 * Only the launcher can mark directories as opaque, so their paths are appended to `opaque`
 * (relative to the root, "." for the root, each NUL-terminated; at most opaque->max bytes). Such a
 * path may lead through the layer's links, or may no longer exist: open it with RESOLVE_IN_ROOT |
 * RESOLVE_NO_MAGICLINKS | RESOLVE_NO_XDEV and O_DIRECTORY, and skip it if it is missing.
 *
 * `index` (empty, with a max of IMAGE_INDEX_MAX) receives the index of the layer's programs
 * (programs.h). A problem with that index never fails the call.
 *
 * Returns 0, or -EBADMSG, -EINVAL (a forbidden name or link), -ENOTSUP, -E2BIG, -EDQUOT, -ENOSPC or
 * another -Exxx. After an error the caller must remove the half-filled directory. */
int image_unpack_stream(int in_fd, int root_dirfd, const struct image_limits *limits,
                        struct buf *opaque, struct buf *index, struct image_unpack_report *ret,
                        struct err *e);

/* Upgrades a layer that was unpacked by a release up to 0.2.0 to what image_unpack_stream()
 * produces: clears the "effective" flag on files that ask for more capabilities than a job has.
 * *ret_mended counts the changed files. If the call is interrupted, another call completes the
 * work. Changes the working directory. */
int image_mend_layer(int root_dirfd, uint64_t *ret_mended, struct err *e);

#endif
