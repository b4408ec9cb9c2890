/*
 * multipart - a body of the type multipart/form-data (RFC 7578), read as it comes. Pure; it holds
 * one line of a part's head and nothing of its content. Lines may end with CR LF or with LF.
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

/* Embedded in its owner; it owns no memory. */
struct multipart {
    unsigned state;
    unsigned parts, parts_max;
    bool is_file;                              /* the latest PART has a file name */
    char mark[4 + MULTIPART_BOUNDARY_MAX + 1]; /* CR LF "--" and the boundary */
    size_t mark_len;
    size_t from, matched; /* these bytes of the mark have come, and are held back */
    size_t head_len;
    size_t line_len;
    char line[MULTIPART_HEAD_MAX];
    char name[MULTIPART_HEAD_MAX];
};

/* -ENOTSUP: the type is another one. -EINVAL: it names no boundary that can be. */
int multipart_init(struct multipart *f, struct str content_type, unsigned parts_max, struct err *e);
/* Takes bytes off *in up to the next event, which it returns; MORE: all are taken. *ret is the name
 * of a PART ("" when it has none) or the BYTES, valid until the next call. END comes
 * once, and what follows it is dropped. -EBADMSG, after which nothing more may be fed. */
int multipart_feed(struct multipart *f, struct str *in, struct str *ret, struct err *e);
/* Has END come? */
bool multipart_is_whole(const struct multipart *f);

#endif
