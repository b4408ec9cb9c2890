/*
 * image - parsers for the names, documents and archives of container images (OCI image and
 * distribution specs 1.1, Docker's formats). The input is untrusted. Pure: the CLI uses it too.
 *
 * Every parser is bounded, copies what it keeps, and leaves *ret unchanged when it fails. Errors:
 * -EINVAL for malformed input, -ENOTSUP for well-formed but unsupported input, and -E2BIG for input
 * over a limit. e receives the error message.
 */
#ifndef AGENT_IMAGE_IMAGE_H
#define AGENT_IMAGE_IMAGE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/digest.h"
#include "common/err.h"
#include "common/str.h"

enum {
    IMAGE_NAME_MAX = 255, /* bytes of a repository name */
    IMAGE_TAG_MAX = 128,
    IMAGE_MEDIA_TYPE_MAX = 255,
    IMAGE_LAYERS_MAX = 127, /* layers of a runnable image; pushed manifests may have more */
    IMAGE_MANIFEST_MAX = 4096 * 1024, /* bytes of a manifest or index */
    IMAGE_CONFIG_MAX = 4096 * 1024,
    IMAGE_INDEX_DEPTH_MAX = 3, /* nesting depth of indexes */
    IMAGE_PATH_MAX = 4096,     /* bytes of an archive member's name, with the NUL */
    IMAGE_SESSION_LEN = 32,    /* hex digits of an upload session's id */
};

/* ---- names ---- */

/* Returns true for a valid repository name: [a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/…)*, at most
 * IMAGE_NAME_MAX bytes. */
bool image_name_ok(struct str s);
/* Returns true for a valid tag: [a-zA-Z0-9_][a-zA-Z0-9._-]{0,127} */
bool image_tag_ok(struct str s);

struct image_ref {
    char repository[IMAGE_NAME_MAX + 1]; /* "" when only a digest was given */
    char tag[IMAGE_TAG_MAX + 1];         /* "" when only a digest was given */
    struct digest digest;                /* algo is DIGEST_NONE if not given; overrides the tag */
};

enum { IMAGE_REF_CAP = IMAGE_NAME_MAX + 1 + IMAGE_TAG_MAX + 1 + DIGEST_TEXT_CAP };

/* Returns the "HOST:PORT" that a reference begins with, or "". A first path component with a colon
 * must be a host, because a tag comes after the last slash. */
struct str image_ref_host(struct str s);
/* Parses [HOST:PORT/]repository[:tag][@digest], or [@]digest alone. HOST:PORT/ is dropped:
 * supply_name() has already checked that it names this cluster. Without a tag and a digest, the tag
 * is "latest". */
int image_ref_parse(struct str s, struct image_ref *ret, struct err *e);
/* Writes "repository:tag@digest", omitting the parts that ref does not have. Returns dst. */
char *image_ref_format(const struct image_ref *ref, char dst[IMAGE_REF_CAP]);
#define IMAGE_REF_TEXT(ref) image_ref_format(ref, (char[IMAGE_REF_CAP]){})
/* The tag of an image that is made from a job's `code` is this prefix and the first digits of the
 * image's digest. The prefix tells apart the tags of jobs that share a repository. */
enum { IMAGE_CODE_TAG_DIGITS = 12 };
void image_code_tag_prefix(const char *job, const char *repository, char dst[STR_NAME_MAX + 2]);
/* The tags of `code.install` are that prefix, one of these words, and hexadecimal digits. */
#define IMAGE_INSTALL_TAG "install-" /* the base with the installed layer */
#define IMAGE_INPUTS_TAG "inputs-"   /* the base with the install's files, while the install runs */
enum { IMAGE_INSTALL_TAG_DIGITS = 32 };

/* ---- requests of the registry API (OCI distribution spec) ---- */

enum image_route_kind {
    IMAGE_ROUTE_BASE,      /* /v2/ */
    IMAGE_ROUTE_CATALOG,   /* /v2/_catalog */
    IMAGE_ROUTE_BLOB,      /* /v2/NAME/blobs/DIGEST */
    IMAGE_ROUTE_UPLOADS,   /* /v2/NAME/blobs/uploads/ */
    IMAGE_ROUTE_SESSION,   /* /v2/NAME/blobs/uploads/SESSION */
    IMAGE_ROUTE_MANIFEST,  /* /v2/NAME/manifests/TAG-or-DIGEST */
    IMAGE_ROUTE_TAGS,      /* /v2/NAME/tags/list */
    IMAGE_ROUTE_REFERRERS, /* /v2/NAME/referrers/DIGEST */
};

struct image_route {
    enum image_route_kind kind;
    struct image_ref ref;                /* the repository, and the tag or digest in the path */
    char session[IMAGE_SESSION_LEN + 1]; /* only for IMAGE_ROUTE_SESSION */
};

/* Parses a request's path, which is still percent-encoded. -ENOENT: no such route; -EINVAL: an
 * invalid repository name (NAME_INVALID); -ENOMSG: an invalid tag; -EBADMSG: a malformed or unknown
 * digest (DIGEST_INVALID); -ESRCH: a malformed upload session id (BLOB_UPLOAD_UNKNOWN). */
int image_route_parse(struct str path, struct image_route *ret, struct err *e);

/* Parses the Range header of a download of `size` bytes. Returns 0 and the range to send; -ENOENT
 * if the header is to be ignored and the whole blob sent; -ERANGE if the response must be 416. */
int image_range_parse(struct str header, uint64_t size, uint64_t *ret_from, uint64_t *ret_len);
/* Parses an upload's Content-Range: "a-b", or "bytes a-b/…". Returns 0 or -EINVAL. */
int image_chunk_range_parse(struct str header, uint64_t *ret_from, uint64_t *ret_to);

/* ---- manifests, indexes (lists of manifests, one per platform) and configs ---- */

#define IMAGE_TYPE_OCI_MANIFEST "application/vnd.oci.image.manifest.v1+json"
#define IMAGE_TYPE_OCI_INDEX "application/vnd.oci.image.index.v1+json"
#define IMAGE_TYPE_OCI_CONFIG "application/vnd.oci.image.config.v1+json"
#define IMAGE_TYPE_OCI_LAYER "application/vnd.oci.image.layer.v1.tar"
#define IMAGE_TYPE_DOCKER_MANIFEST "application/vnd.docker.distribution.manifest.v2+json"
#define IMAGE_TYPE_DOCKER_LIST "application/vnd.docker.distribution.manifest.list.v2+json"
#define IMAGE_TYPE_DOCKER_CONFIG "application/vnd.docker.container.image.v1+json"

struct image_platform {
    char os[32];           /* "linux"; "" when the document does not say */
    char architecture[32]; /* "amd64" */
    char variant[32];      /* "v2"; often "" */
};

/* Returns the platform that this binary was built for, with the lowest variant. */
void image_platform_host(struct image_platform *ret);

struct image_descriptor {
    char media_type[IMAGE_MEDIA_TYPE_MAX + 1];
    struct digest digest;
    uint64_t size;
    struct image_platform platform; /* only for the entries of an index */
    bool has_platform;
    bool has_artifact_type;
    bool has_urls;
    bool is_referrer; /* in Docker's index.json: a signature or attestation of another entry */
    char *ref_name;   /* org.opencontainers.image.ref.name, or containerd's name; or NULL */
};

struct image_manifest {
    bool index; /* true: the entries are manifests; false: they are layers */
    char media_type[IMAGE_MEDIA_TYPE_MAX + 1];
    char artifact_type[IMAGE_MEDIA_TYPE_MAX + 1]; /* the type shown in /v2/…/referrers; "": none */
    struct image_descriptor config;               /* unset in an index */
    struct image_descriptor *entries;
    size_t entries_len;
    bool has_subject;
    struct digest subject;
    char *annotations; /* JSON text of the object, or NULL */
};

/* Parses a manifest or an index. type is the Content-Type or the descriptor's media type that the
 * document came with, or empty. The document's own mediaType must match it, and a document that
 * could be both a manifest and an index is rejected (CVE-2021-41190). */
int image_manifest_parse(struct str text, struct str type, struct image_manifest *ret,
                         struct err *e);
void image_manifest_release(struct image_manifest *m);
/* Returns the size of the manifest's config and layers together; 0 for an index. */
uint64_t image_manifest_count_blob_bytes(const struct image_manifest *m);
/* Returns true for a foreign (non-distributable) layer, which a registry does not have to store. */
bool image_layer_is_foreign(const struct image_descriptor *d);
/* Returns true if layers of this media type can be unpacked (unpack.h). */
bool image_layer_type_ok(struct str media_type);

/* Selects the index's entry for this platform. The os and architecture must match. The same variant
 * is preferred, then the highest compatible variant, then an entry without a variant; the first
 * entry wins a tie. Attestations and artifacts are skipped. With -ENOENT, e lists the index's
 * platforms. */
int image_index_select(const struct image_manifest *index, const struct image_platform *platform,
                       size_t *ret_i, struct err *e);

/* The platforms that an index has images for. */
enum { IMAGE_PLATFORMS_MAX = 16, IMAGE_X86_LEVEL_MAX = 4 };
struct image_platforms {
    size_t n; /* 0: the document is not an index, or its platforms are not all known */
    struct {
        char arch[16]; /* "amd64" */
        uint8_t level; /* the x86-64 level (1 to 4) for amd64; 1 for other architectures */
    } v[IMAGE_PLATFORMS_MAX];
};
/* Lists, without duplicates, the platforms that image_index_select() finds an entry for. */
void image_index_platforms(const struct image_manifest *index, struct image_platforms *ret);
/* Format and parse a platform as text: "amd64", or "amd64/v3" with an x86-64 level. The parser
 * returns -EINVAL for malformed text. */
enum { IMAGE_PLATFORM_CAP = 24 };
char *image_platform_format(const char *arch, uint8_t level, char dst[IMAGE_PLATFORM_CAP]);
int image_platform_parse(struct str s, char arch[16], uint8_t *ret_level);
/* Returns the position in p->v of the platform that a machine of this architecture and level runs:
 * the highest level that is not above the machine's. Returns -1 if none matches. */
ptrdiff_t image_platforms_best(const struct image_platforms *p, struct str arch, uint8_t level);
/* For amd64, sets p's variant to this x86-64 level ("v3"); level 0 means the lowest. Other
 * platforms are not changed. */
void image_platform_level(struct image_platform *p, unsigned level);

/* A list of strings; v[n] is NULL. */
struct image_strv {
    char **v;
    size_t n;
};
void image_strv_release(struct image_strv *s);

enum { IMAGE_VOLUMES_MAX = 64 };
struct image_config {
    struct image_platform platform;
    struct image_strv entrypoint, cmd, env;
    struct image_strv volumes; /* normalized absolute paths; at most IMAGE_VOLUMES_MAX are read */
    char *user;                /* "" when not given */
    char *workdir;             /* "/" when not given */
    char *stop_signal;         /* "SIGTERM" when not given */
    struct digest *diff_ids;
    size_t diff_ids_len;
    int64_t created_us; /* 0: not given */
};

int image_config_parse(struct str text, struct image_config *ret, struct err *e);
void image_config_release(struct image_config *c);
/* Checks that the image is for the host's os and architecture. Returns 0 or -ENOTSUP. */
int image_config_check(const struct image_config *c, const struct image_platform *host,
                       struct err *e);

/* Returns -ENOTSUP if no node can run the image: it is for linux/386, or its USER has an id that
 * sandboxes do not have. */
int image_config_runs(const struct image_config *c, struct err *e);
/* Checks a user such as "uid" or "user:gid". Returns -ENOTSUP for an id above IMAGE_ID_MAX. */
enum { IMAGE_ID_MAX = 65535 };
int image_user_check(struct str user, struct err *e);

/* Builds the argv by Docker's rules: the entrypoint, then cmd. user_cmd replaces cmd;
 * user_entrypoint replaces the entrypoint and drops the image's cmd. An entrypoint of one empty
 * string means no entrypoint. Both user_ arguments may be NULL (not given). */
int image_argv(const struct image_config *c, const struct image_strv *user_entrypoint,
               const struct image_strv *user_cmd, struct image_strv *ret, struct err *e);
/* Merges the job's environment into the image's. If a name occurs twice, the later value wins. */
int image_env(const struct image_config *c, const struct image_strv *job, struct image_strv *ret,
              struct err *e);
/* Parses a signal such as "SIGUSR1", "USR1", "10" or "SIGRTMIN+3". Returns 0 or -EINVAL. */
int image_signal_parse(struct str s, int *ret_signal);

/* ---- archives (docker save, OCI layout) ---- */

/* Normalizes an archive member's name: no leading "/" or "./", no double "/", no "..". The root
 * becomes "". Returns 0, -EINVAL or -ENAMETOOLONG. */
int image_archive_name(struct str name, char dst[IMAGE_PATH_MAX]);
/* Resolves the target of the symbolic link `member` to a member name. Returns -EINVAL if the link
 * leads out of the archive. */
int image_archive_link(const char *member, struct str target, char dst[IMAGE_PATH_MAX]);

struct image_saved {
    char *config;             /* a member name, normalized by image_archive_name() */
    struct image_strv layers; /* member names, the lowest layer first */
    struct image_strv tags;   /* "repository:tag" */
};
struct image_saved_list {
    struct image_saved *v;
    size_t n;
};
/* Parses the manifest.json that `docker save` writes. */
int image_saved_parse(struct str text, struct image_saved_list *ret, struct err *e);
void image_saved_release(struct image_saved_list *l);

/* Checks that the file oci-layout declares version 1.x. */
int image_layout_check(struct str text, struct err *e);
/* Writes a blob's path in an OCI layout, "blobs/sha256/<hex>". Returns dst. */
enum { IMAGE_BLOB_PATH_CAP = 16 + 2 * DIGEST_BYTES_MAX };
char *image_layout_blob(const struct digest *d, char dst[IMAGE_BLOB_PATH_CAP]);
#define IMAGE_BLOB_PATH_TEXT(d) image_layout_blob(d, (char[IMAGE_BLOB_PATH_CAP]){})

/* Writes an OCI image configuration for this platform that lists only the layers, by the digests of
 * their uncompressed bytes. It has no command, so the job must give one. Returns 0 or buf_error().
 */
int image_config_write(const struct digest *diff_ids, size_t len, struct buf *out);
/* Writes an OCI manifest for an imported image. */
int image_manifest_write(const struct image_descriptor *config,
                         const struct image_descriptor *layers, size_t layers_len, struct buf *out);

#endif
