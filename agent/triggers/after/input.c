#include "agent/triggers/after/input.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/image/tar.h"
#include "common/text.h"
#include "common/ustar.h"

/* Enough for TRIGGER_INPUT_VALUES, where an escaped byte takes six. */
enum { OUT_MAX = 16 * TRIGGER_INPUT_VALUES_MAX };

static bool is_json_format(const struct trigger_input *in)
{
    return in->form == TRIGGER_INPUT_JSON || in->form == TRIGGER_INPUT_VALUES;
}

bool trigger_input_makes_batch(enum trigger_input_form form)
{
    return form == TRIGGER_INPUT_LINES || form == TRIGGER_INPUT_FILES ||
           form == TRIGGER_INPUT_ITEMS;
}

/* ---- tar files ---- */

static void write_zeros(struct trigger_input *in, size_t n)
{
    static const char zeros[USTAR_END];

    (void)buf_add(&in->out, zeros, n);
}

static void write_tar_directory(struct trigger_input *in)
{
    const struct ustar_entry folder = {
        .type = USTAR_DIR, .name = str_of(in->folder), .mode = 0755, .mtime_s = in->mtime_s
    };

    ustar_head(&folder, &in->out);
}

static void write_file_header(struct trigger_input *in, const struct image_tar_entry *from)
{
    struct ustar_entry to = { .type = USTAR_FILE,
                              .link = from->link,
                              .mode = from->mode,
                              .size = from->size,
                              .mtime_s = (uint64_t)from->mtime_s };

    if (from->type == IMAGE_TAR_DIR || from->type == IMAGE_TAR_SYMLINK) {
        to.type = from->type == IMAGE_TAR_DIR ? USTAR_DIR : USTAR_LINK;
    } else if (from->type != IMAGE_TAR_FILE || from->stored != from->size) {
        (void)err_say(&in->error, -ENODATA, "its files are damaged"); /* no sandbox writes this */
        return;
    }
    if (in->form == TRIGGER_INPUT_TAR) {
        buf_reset(&in->text);
        (void)buf_addf(&in->text, "%s%s", in->folder, from->path.p);
        to.name = buf_str(&in->text);
        ustar_head(&to, &in->out);
    } else if (to.type == USTAR_FILE) {
        batch_write_file_line(from->path, from->size, &in->out);
        in->items++;
    }
}

static void convert_tar_bytes(struct trigger_input *in, struct str piece, bool is_first)
{
    struct err e = { 0 };
    int rc = 0;

    if (is_first) {
        in->tar = image_tar_new();
    }
    while (rc >= 0 && in->tar != NULL && piece.n != 0 && in->error.code == 0) {
        struct str data;
        size_t used = 0;
        rc = image_tar_feed(in->tar, piece.p, piece.n, &used, &data, &e);
        piece = str_slice(piece, used, SIZE_MAX);
        if (rc == IMAGE_TAR_ENTRY) {
            write_file_header(in, image_tar_entry(in->tar));
        } else if (rc == IMAGE_TAR_DATA) {
            const struct image_tar_entry *entry = image_tar_entry(in->tar);
            (void)buf_addstr(&in->out, data);
            if (in->form == TRIGGER_INPUT_TAR && entry->at + data.n == entry->size) {
                write_zeros(in, ustar_padding(entry->size));
            }
        } else if (rc == IMAGE_TAR_END) {
            in->tar = image_tar_free(in->tar);
        }
    }
    if (rc < 0) {
        (void)err_say(&in->error, -ENODATA, "that run's result files cannot be read: %s",
                      err_text(&e));
    }
}

/* ---- lines ---- */

/* Makes a run of the batch from the current line or item (`what`), without its last `cut` bytes. */
static void finish_batch_run(struct trigger_input *in, const char *what, size_t cut)
{
    const struct str text = str_slice(buf_str(&in->text), 0, in->text.len - cut);

    in->line++;
    if (in->line_bytes - cut > JOB_PAYLOAD_MAX) {
        (void)err_say(&in->error, -ENODATA,
                      "%s %" PRIu64 " of its output has %" PRIu64
                      " bytes; the limit is %d (use each: file)",
                      what, in->line, in->line_bytes, JOB_PAYLOAD_MAX);
    } else if (str_trim(text).n != 0 && ++in->items <= RUN_BATCH_MAX) {
        batch_text_line(text, &in->out);
    }
    buf_reset(&in->text);
    in->line_bytes = 0;
}

static void finish_batch_line(struct trigger_input *in)
{
    finish_batch_run(in, "line", str_ends(buf_str(&in->text), "\r") ? 1 : 0);
}

static void split_into_batch_lines(struct trigger_input *in, struct str piece)
{
    while (piece.n != 0 && in->error.code == 0) {
        const ptrdiff_t newline = str_find(piece, '\n');
        const size_t n = newline >= 0 ? (size_t)newline : piece.n;
        if (in->line_bytes <= JOB_PAYLOAD_MAX) {
            (void)buf_add(&in->text, piece.p, n);
        }
        in->line_bytes += n;
        if (newline >= 0) {
            finish_batch_line(in);
        }
        piece = str_slice(piece, n + 1, SIZE_MAX);
    }
}

/* ---- JSON ---- */

static void report_invalid_json(struct trigger_input *in)
{
    (void)err_say(&in->error, -ENODATA, "its output is not one JSON value: see byte %" PRIu64,
                  in->json.offset + 1);
}

static void finish_json_part(struct trigger_input *in, bool has_succeeded)
{
    if (in->part_bytes == 0 && !has_succeeded) {
        (void)buf_adds(&in->out, in->form == TRIGGER_INPUT_JSON ? "null" : "");
    } else if (in->part_bytes == 0) {
        (void)err_say(&in->error, -ENODATA, "its output is empty, which is not JSON");
    } else if (!json_check_finish(&in->json)) {
        report_invalid_json(in);
    }
}

/* Takes a byte of valid JSON. Returns true if it belongs to an item; space between tokens does not.
 */
static bool scan_list_byte(struct trigger_input *in, char c)
{
    if (in->is_in_string) {
        in->is_in_string = c != '"' || in->is_escaped;
        in->is_escaped = c == '\\' && !in->is_escaped;
        return true;
    }
    if (c == ' ' || c == '\t' || c == '\r' || c == '\n') {
        return false;
    }
    if (in->depth == 0 && c != '[') {
        (void)err_say(&in->error, -ENODATA, "its output is not a JSON list");
        return false;
    }
    if (in->depth == 1 && (c == ',' || c == ']')) {
        finish_batch_run(in, "item", 0);
        return false;
    }
    in->is_in_string = c == '"';
    in->depth += c == '[' || c == '{';
    in->depth -= c == ']' || c == '}';
    return c != '[' || in->depth > 1;
}

static void split_into_batch_items(struct trigger_input *in, struct str piece)
{
    for (size_t i = 0; i < piece.n && in->error.code == 0; i++) {
        if (scan_list_byte(in, piece.p[i]) && ++in->line_bytes <= JOB_PAYLOAD_MAX) {
            (void)buf_addc(&in->text, piece.p[i]);
        }
    }
}

static void write_part_as_json_value(struct trigger_input *in)
{
    struct json_w w;

    if (json_check_feed(&in->json, buf_str(&in->text)) && json_check_finish(&in->json)) {
        (void)buf_addstr(&in->out, buf_str(&in->text));
        return;
    }
    for (size_t i = 0; i < in->text.len; i++) {
        if (in->text.data[i] == '\0') { /* json_parse() refuses a string with NUL */
            in->text.data[i] = ' ';
        }
    }
    in->has_text = in->has_text || str_trim(buf_str(&in->text)).n != 0;
    json_w_init(&w, &in->out, false);
    json_w_str(&w, str_trim(buf_str(&in->text)));
}

/* ---- sources and parts ---- */

void trigger_input_init(struct trigger_input *in, enum trigger_input_form form, bool is_join,
                        const struct batch_rules *rules)
{
    *in = (struct trigger_input){ .form = form, .is_join = is_join };
    buf_init(&in->out, OUT_MAX);
    buf_init(&in->text, OUT_MAX);
    if (trigger_input_makes_batch(form)) {
        batch_rules_line(rules, &in->out);
    } else if (is_json_format(in) && is_join) {
        (void)buf_addc(&in->out, '{');
    }
}

void trigger_input_release(struct trigger_input *in)
{
    buf_release(&in->out);
    buf_release(&in->text);
    in->tar = image_tar_free(in->tar);
}

void trigger_input_begin_source_job(struct trigger_input *in, const char *job, bool is_batch,
                                    int64_t ended_us)
{
    in->is_batch = is_batch;
    in->mtime_s = (uint64_t)ended_us / 1000000;
    if (in->is_join && is_json_format(in)) { /* a job's name needs no escapes */
        (void)buf_addf(&in->out, "%s\"%s\":", in->needs_comma ? "," : "", job);
    } else if (in->is_join && in->form == TRIGGER_INPUT_TAR) {
        in->job_folder_len = (size_t)snprintf(in->folder, sizeof in->folder, "%.63s/", job);
        write_tar_directory(in);
    }
    if (is_batch && is_json_format(in)) {
        (void)buf_addc(&in->out, '[');
    }
    in->needs_comma = false;
}

void trigger_input_begin_run_output(struct trigger_input *in, uint32_t index)
{
    in->part_bytes = in->line = in->depth = 0;
    in->json = (struct json_check){ 0 };
    buf_reset(&in->text);
    if (is_json_format(in) && in->needs_comma) {
        (void)buf_addc(&in->out, ',');
    } else if (in->is_batch && in->form == TRIGGER_INPUT_TAR) {
        (void)snprintf(in->folder + in->job_folder_len, sizeof in->folder - in->job_folder_len,
                       "%05u/", index);
        write_tar_directory(in);
    }
    in->needs_comma = true;
}

void trigger_input_feed_bytes(struct trigger_input *in, struct str piece)
{
    const bool is_first = in->part_bytes == 0;
    const struct str text = is_first ? text_unmarked(piece) : piece;

    if (in->error.code != 0 || piece.n == 0) {
        return;
    }
    in->part_bytes += piece.n;
    if (in->form == TRIGGER_INPUT_BYTES) {
        (void)buf_addstr(&in->out, piece);
    } else if (in->form == TRIGGER_INPUT_TAR || in->form == TRIGGER_INPUT_FILES) {
        convert_tar_bytes(in, piece, is_first);
    } else if (is_first && text_is_utf16(piece)) {
        (void)err_say(&in->error, -ENODATA, "its output is UTF-16; write UTF-8");
    } else if (in->form == TRIGGER_INPUT_LINES) {
        split_into_batch_lines(in, text);
    } else if (in->form == TRIGGER_INPUT_VALUES) {
        (void)buf_addstr(&in->text, text);
    } else if (!json_check_feed(&in->json, text)) {
        report_invalid_json(in);
    } else if (in->form == TRIGGER_INPUT_ITEMS) {
        split_into_batch_items(in, text);
    } else {
        (void)buf_addstr(&in->out, text);
    }
}

void trigger_input_end_run_output(struct trigger_input *in, bool has_succeeded)
{
    if (in->error.code != 0) {
        return;
    }
    if (in->tar != NULL) {
        (void)err_say(&in->error, -ENODATA, "its files are incomplete");
    } else if (in->form == TRIGGER_INPUT_LINES) {
        finish_batch_line(in);
    } else if (in->form == TRIGGER_INPUT_JSON || in->form == TRIGGER_INPUT_ITEMS) {
        finish_json_part(in, has_succeeded);
    } else if (in->form == TRIGGER_INPUT_VALUES) {
        write_part_as_json_value(in);
    }
}

void trigger_input_end_source_job(struct trigger_input *in)
{
    if (in->is_batch && is_json_format(in)) {
        (void)buf_addc(&in->out, ']');
    }
    in->needs_comma = true;
}

void trigger_input_finish(struct trigger_input *in)
{
    if (in->is_join && is_json_format(in)) {
        (void)buf_addc(&in->out, '}');
    } else if (in->form == TRIGGER_INPUT_TAR) {
        write_zeros(in, USTAR_END);
    }
}
