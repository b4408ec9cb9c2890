/*
 * The converters of a step's input (agent/triggers/after/input.h), with json_check and the lines of
 * a batch of files. The result is the same however the bytes are cut, and can be read back.
 */
#include "agent/triggers/after/input.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void convert(struct trigger_input *in, enum trigger_input_form form, struct str bytes,
                    size_t step)
{
    enum { MARK = 3 };

    trigger_input_init(in, form, true, &(struct batch_rules){ 0 });
    trigger_input_begin_source_job(in, "job", true, 0);
    trigger_input_begin_run_output(in, 7);
    for (size_t at = 0, n = MARK; at < bytes.n; at += n, n = step) {
        trigger_input_feed_bytes(in, str_slice(bytes, at, n));
    }
    trigger_input_end_run_output(in, true);
    trigger_input_end_source_job(in);
    trigger_input_finish(in);
}

static bool is_json(struct str text)
{
    struct json_check c = { 0 };

    return json_check_feed(&c, text) && json_check_finish(&c);
}

static void check_batch(const struct trigger_input *in)
{
    struct str rest = buf_str(&in->out);
    struct str line;
    struct batch_file file;
    uint64_t lines = 0;

    for (; str_split(&rest, '\n', &line); lines++) {
        if (batch_parse_file_line(line, &file)) {
            INSIST(file.bytes <= rest.n && str_is_utf8(str_of(file.name)));
            rest = str_slice(rest, file.bytes, SIZE_MAX);
        } else {
            INSIST(is_json(line));
        }
    }
    INSIST(lines == in->items + 1);
}

/* json_parse() refuses more in objects, escapes and numbers, and accepts more as white space. */
static void compare_with_parser(struct str text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const int rc = json_parse(text.p, text.n, NULL, &doc, NULL);

    if (rc == 0 && str_is_printable(text)) {
        INSIST(is_json(text));
    } else if (rc != 0 && text.n < 12 && str_find(text, 'u') < 0 && str_find(text, 'e') < 0 &&
               str_find(text, 'E') < 0 && str_find(text, '{') < 0) {
        INSIST(!is_json(text));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str bytes =
        str_slice((struct str){ (const char *)data, size }, 0, TRIGGER_INPUT_PIECE);
    struct batch_file file;

    (void)batch_parse_file_line(bytes, &file);
    compare_with_parser(bytes);
    for (enum trigger_input_form form = TRIGGER_INPUT_JSON; form <= TRIGGER_INPUT_ITEMS; form++) {
        struct trigger_input whole;
        struct trigger_input cut;
        convert(&whole, form, bytes, TRIGGER_INPUT_PIECE);
        convert(&cut, form, bytes, 1 + size / 16);
        const bool is_good = whole.error.code == 0;
        INSIST(whole.error.code == cut.error.code);
        INSIST(!is_good || str_eq(buf_str(&whole.out), buf_str(&cut.out)));
        if (is_good && trigger_input_makes_batch(form)) {
            check_batch(&whole);
        } else if (is_good && form == TRIGGER_INPUT_TAR) {
            INSIST(whole.out.len % 512 == 0);
        } else if (is_good && size < JSON_CHECK_DEPTH_MAX) {
            INSIST(is_json(buf_str(&whole.out)));
        }
        trigger_input_release(&whole);
        trigger_input_release(&cut);
    }
    return 0;
}
