/* The multipart reader. The input's first line is the Content-Type, the rest is the body. It
 * tells the same story in one piece and in pieces of any size, and no content holds the mark. */
#include <stdint.h>
#include <stdlib.h>

#include "common/buf.h"
#include "common/multipart.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void tell(struct str type, struct str body, size_t piece, struct buf *story)
{
    static struct multipart form;
    struct err e = { 0 };
    struct str got = STR("");
    size_t content = 0;
    int event = multipart_init(&form, type, 16, &e);

    for (size_t at = 0; at < body.n && event >= 0; at += piece) {
        for (struct str in = str_slice(body, at, piece); in.n != 0 && event >= 0;) {
            event = multipart_feed(&form, &in, &got, &e);
            if (event == MULTIPART_BYTES) {
                (void)buf_addstr(story, got);
                continue;
            }
            if (event != MULTIPART_MORE &&
                memmem(buf_cstr(story) + content, story->len - content, form.mark, form.mark_len)) {
                abort();
            }
            if (event != MULTIPART_MORE) {
                (void)buf_addf(story, "<%d %s>", event, event == MULTIPART_PART ? got.p : "");
                content = story->len;
            }
        }
    }
    if (event < 0 && e.text[0] == '\0') {
        abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const size_t pieces[] = { 1, 2, 7 };
    AUTO_BUF struct buf whole = BUF_INIT(2 * size + 4096);
    struct str body = { (const char *)data, size };
    struct str type = STR("");

    (void)str_split(&body, '\n', &type);
    tell(type, body, size + 1, &whole);
    for (size_t i = 0; i < sizeof pieces / sizeof pieces[0]; i++) {
        AUTO_BUF struct buf cut = BUF_INIT(whole.max);
        tell(type, body, pieces[i], &cut);
        if (!str_eq(buf_str(&whole), buf_str(&cut))) {
            abort();
        }
    }
    return 0;
}
