/* Finds and decompresses the dashboard's files and openapi.json, which are part of the binary. */
#include "agent/ui/ui.h"

#include <errno.h>
#include <string.h>
#define ZLIB_CONST
#include <zlib.h>

/* inflateInit2() expects the gzip format if this number is added to its windowBits argument. */
enum { GZIP_FORMAT = 16 };

const struct ui_file *ui_find_file(const char *name)
{
    for (size_t i = 0; i < ui_files_len; i++) {
        if (strcmp(ui_files[i].name, name) == 0) {
            return &ui_files[i];
        }
    }
    return NULL;
}

int ui_read_file(const struct ui_file *f, struct buf *out)
{
    z_stream z = { .next_in = f->gzip,
                   .avail_in = (uInt)f->gzip_len,
                   .next_out = buf_reserve(out, f->len),
                   .avail_out = (uInt)f->len };

    if (z.next_out == NULL) {
        return buf_error(out);
    }
    if (inflateInit2(&z, GZIP_FORMAT + MAX_WBITS) != Z_OK) {
        return -ENOMEM;
    }
    const int result = inflate(&z, Z_FINISH);
    (void)inflateEnd(&z);
    if (result != Z_STREAM_END) {
        return result == Z_MEM_ERROR ? -ENOMEM : -EBADMSG;
    }
    buf_grow(out, z.total_out);
    return 0;
}
