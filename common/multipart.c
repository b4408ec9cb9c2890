/*
 * The states of the multipart parser. A "mark" is the delimiter: CR LF, "--" and the boundary.
 *
 *   PREAMBLE ─ mark ─> MARKED ─ CR LF ─> HEAD ─ empty line ─> CONTENT ─ mark ─> MARKED
 *                        └─ '-' ─> DASH ─ '-' ─> OVER
 */
#include "common/multipart.h"

#include <errno.h>
#include <stdio.h>

enum { PREAMBLE, MARKED, DASH, HEAD, CONTENT, OVER };

/* Returns the value of a header's parameter: ; key=value or ; key="value". The slice's p is NULL if
 * the parameter is absent. */
static struct str parameter(struct str rest, const char *name)
{
    for (ptrdiff_t at = str_find(rest, ';'); at >= 0; at = str_find(rest, ';')) {
        rest = str_slice(rest, (size_t)at + 1, rest.n);
        const ptrdiff_t equals = str_find(rest, '=');
        const ptrdiff_t next = str_find(rest, ';');
        if (equals < 0 || (next >= 0 && next < equals)) {
            continue;
        }
        const struct str key = str_trim(str_slice(rest, 0, (size_t)equals));
        rest = str_trim(str_slice(rest, (size_t)equals + 1, rest.n));
        const bool quoted = str_starts(rest, "\"");
        rest = str_slice(rest, quoted ? 1 : 0, rest.n);
        const ptrdiff_t end = str_find(rest, quoted ? '"' : ';');
        const struct str value = str_slice(rest, 0, end < 0 ? rest.n : (size_t)end);
        if (str_ieqs(key, name)) {
            return quoted ? value : str_trim(value);
        }
        rest = str_slice(rest, value.n, rest.n);
    }
    return (struct str){ 0 };
}

int multipart_init(struct multipart *f, struct str content_type, unsigned parts_max, struct err *e)
{
    const struct str boundary = parameter(content_type, "boundary");
    struct str type = STR("");

    (void)str_split(&content_type, ';', &type);
    if (!str_ieqs(str_trim(type), "multipart/form-data")) {
        return err_say(e, -ENOTSUP, "the body is not multipart/form-data");
    }
    if (boundary.n == 0 || boundary.n > MULTIPART_BOUNDARY_MAX || !str_is_printable(boundary)) {
        return err_say(e, -EINVAL, "Content-Type needs a boundary of 1 to %d characters",
                       MULTIPART_BOUNDARY_MAX);
    }
    memset(f, 0, sizeof *f);
    f->mark_len = (size_t)snprintf(f->mark, sizeof f->mark, "\r\n--%.*s", STR_ARG(boundary));
    f->parts_max = parts_max;
    f->from = f->matched = 2; /* the first delimiter needs no CR LF before it */
    return 0;
}

static char take(struct str *in)
{
    const char c = in->p[0];
    *in = str_slice(*in, 1, in->n);
    return c;
}

/* Consumes input and returns the next bytes of content, or an empty slice while the input still
 * matches the start of a delimiter. Such bytes are held back, and returned if the match fails. A
 * delimiter has CR and LF only at its start, so no other can begin inside the bytes held back. */
static struct str read_content(struct multipart *f, struct str *in)
{
    if (f->matched == 0) {
        size_t n = 0;
        while (n < in->n && in->p[n] != '\r' && in->p[n] != '\n') {
            n++;
        }
        const struct str bytes = str_slice(*in, 0, n);
        if (n != 0) {
            *in = str_slice(*in, n, in->n);
            return bytes;
        }
        f->from = f->matched = in->p[0] == '\n' ? 1 : 0;
    }
    if (in->p[0] != f->mark[f->matched]) {
        const struct str held = { f->mark + f->from, f->matched - f->from };
        f->matched = 0;
        return held;
    }
    (void)take(in);
    if (++f->matched == f->mark_len) {
        f->matched = f->head_len = f->line_len = 0;
        f->name[0] = '\0';
        f->is_file = false;
        f->state = MARKED;
    }
    return STR("");
}

/* Handles a complete line of a part's head. */
static int read_line(struct multipart *f, struct err *e)
{
    const struct str line = str_trim((struct str){ f->line, f->line_len });
    const ptrdiff_t colon = str_find(line, ':');

    f->line_len = 0;
    if (f->state == MARKED) {
        f->state = HEAD;
        if (++f->parts > f->parts_max) {
            return err_say(e, -EBADMSG, "the form has more than %u parts", f->parts_max);
        }
        return line.n == 0 ? MULTIPART_MORE
                           : err_say(e, -EBADMSG, "the form has text after a boundary");
    }
    if (line.n == 0) {
        f->state = CONTENT;
        f->from = f->matched = 2; /* in an empty part the delimiter follows at once */
        return MULTIPART_PART;
    }
    if (colon > 0 && str_ieqs(str_slice(line, 0, (size_t)colon), "Content-Disposition")) {
        (void)str_copy(f->name, sizeof f->name, parameter(line, "name"));
        f->is_file = parameter(line, "filename").p != NULL;
    }
    return MULTIPART_MORE;
}

static int read_head(struct multipart *f, char c, struct err *e)
{
    if (f->state == DASH) {
        f->state = c == '-' ? OVER : DASH;
        return c == '-' ? MULTIPART_END
                        : err_say(e, -EBADMSG, "the form has text after a boundary");
    }
    if (f->state == MARKED && f->head_len == 0 && c == '-') {
        f->state = DASH;
        return MULTIPART_MORE;
    }
    if (++f->head_len > MULTIPART_HEAD_MAX) {
        return err_say(e, -EBADMSG, "the head of a part of the form has more than %d bytes",
                       MULTIPART_HEAD_MAX);
    }
    if (c == '\n') {
        return read_line(f, e);
    }
    f->line[f->line_len++] = c;
    return MULTIPART_MORE;
}

int multipart_feed(struct multipart *f, struct str *in, struct str *ret, struct err *e)
{
    int event = MULTIPART_MORE;

    while (event == MULTIPART_MORE && in->n != 0) {
        if (f->state == OVER) {
            in->n = 0;
        } else if (f->state == PREAMBLE || f->state == CONTENT) {
            *ret = read_content(f, in);
            event = ret->n != 0 && f->state == CONTENT ? MULTIPART_BYTES : MULTIPART_MORE;
        } else {
            event = read_head(f, take(in), e);
            *ret = str_of(f->name);
        }
    }
    return event;
}

bool multipart_is_whole(const struct multipart *f)
{
    return f->state == OVER;
}
