/*
 * multipart - a streaming parser for multipart/form-data (RFC 7578). Pure. It buffers one line of a
 * part's head and none of the part's content. Lines may end with CR LF or with LF.
 *
 *   --x
 *   Content-Disposition: form-data; name="data"      MULTIPART_PART "data"
 *
 *   {"name": "report"}                               MULTIPART_BYTES, once or several times
 *   --x--                                            MULTIPART_END
 */
#ifndef COMMON_MULTIPART_H
#define COMMON_MULTIPART_H

#include "common/err.h"
#include "common/str.h"

enum {
    MULTIPART_BOUNDARY_MAX = 70, /* RFC 2046, 5.1.1 */
    MULTIPART_HEAD_MAX = 8192,   /* bytes of one part's head */
};

enum multipart_event { MULTIPART_MORE, MULTIPART_PART, MULTIPART_BYTES, MULTIPART_END };

/* The parser's state. Embed it in another struct; it allocates no memory. */
struct multipart {
    unsigned state;
    unsigned parts, parts_max;
    bool is_file;                              /* the current part has a file name */
    char mark[4 + MULTIPART_BOUNDARY_MAX + 1]; /* the delimiter: CR LF, "--" and the boundary */
    size_t mark_len;
    size_t from, matched; /* the input so far ends with mark[from, matched), perhaps a delimiter */
    size_t head_len;
    size_t line_len;
    char line[MULTIPART_HEAD_MAX];
    char name[MULTIPART_HEAD_MAX];
};

/* Prepares to parse a body with this Content-Type and at most parts_max parts. Returns 0, -ENOTSUP
 * if the type is not multipart/form-data, or -EINVAL if the boundary is missing or invalid. */
int multipart_init(struct multipart *f, struct str content_type, unsigned parts_max, struct err *e);
/* Consumes bytes from *in up to the next event, and returns that event; MULTIPART_MORE means that
 * all input was consumed. *ret is the name of a PART ("" if it has none) or the BYTES, valid until
 * the next call. END comes once, and later input is dropped. After -EBADMSG nothing more may be
 * fed. */
int multipart_feed(struct multipart *f, struct str *in, struct str *ret, struct err *e);
/* Has the closing delimiter (MULTIPART_END) been seen? */
bool multipart_is_whole(const struct multipart *f);

#endif
