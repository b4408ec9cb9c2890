/*
 * iron_form - a body of the type multipart/form-data (RFC 7578), read as it comes. Pure; it holds
 * one line of a part's head and nothing of its content.
 *
 *   --x
 *   Content-Disposition: form-data; name="data"      IRON_FORM_PART "data"
 *
 *   {"name": "report"}                               IRON_FORM_BYTES, once or several times
 *   --x--                                            IRON_FORM_END
 */
#ifndef AGENT_IRON_FORM_H
#define AGENT_IRON_FORM_H

#include "common/err.h"
#include "common/str.h"

enum {
    IRON_FORM_BOUNDARY_MAX = 70, /* RFC 2046, 5.1.1 */
    IRON_FORM_HEAD_MAX = 8192,   /* bytes of one part's head */
    IRON_FORM_PARTS_MAX = 16,
    IRON_FORM_NAME_CAP = 64,
};

enum iron_form_event { IRON_FORM_MORE, IRON_FORM_PART, IRON_FORM_BYTES, IRON_FORM_END };

/* Embedded in its owner; it owns no memory. */
struct iron_form {
    unsigned state;
    unsigned parts;
    char mark[4 + IRON_FORM_BOUNDARY_MAX + 1]; /* CR LF "--" and the boundary */
    size_t mark_len;
    size_t matched; /* so much of the mark has come, and is not told yet */
    size_t head_len;
    size_t line_len;
    char line[IRON_FORM_HEAD_MAX];
    char name[IRON_FORM_NAME_CAP];
};

/* -ENOTSUP: the type is another one. -EINVAL: it names no boundary that can be. */
int iron_form_init(struct iron_form *f, struct str content_type, struct err *e);
/* Takes bytes off *in up to the next event, which it returns; MORE: all are taken. *ret is the name
 * of a PART ("" when it has none or a long one) or the BYTES, valid until the next call. END comes
 * once, and what follows it is dropped. -EBADMSG, after which nothing more may be fed. */
int iron_form_feed(struct iron_form *f, struct str *in, struct str *ret, struct err *e);
/* Has END come? */
bool iron_form_is_whole(const struct iron_form *f);

#endif
