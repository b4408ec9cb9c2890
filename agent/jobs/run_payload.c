/* What a run's record says about its payload: the content type and file name from untrusted
 * headers, and the checksum. */
#include <zlib.h>

#include "agent/jobs/run.h"

enum {
    NAME_READ_MAX = 4096, /* bytes of a file name with its directories; a longer name is ignored */
    EXTENSION_MAX = 16,   /* bytes of each of the last two extensions, with the dot */
};

/* ---- Content-Type ---- */

/* Is the content type printable, and shorter than RUN_CONTENT_TYPE_CAP when escaped as JSON?
 * run.cause, where it is stored, always has that much space for it. */
static bool type_fits(struct str type)
{
    size_t bytes = type.n;

    for (size_t i = 0; i < type.n; i++) {
        bytes += type.p[i] == '"' || type.p[i] == '\\';
    }
    return bytes < RUN_CONTENT_TYPE_CAP && str_is_printable(type);
}

static void type_take(struct str value, char dst[RUN_CONTENT_TYPE_CAP])
{
    struct str rest = value = str_trim(value);
    struct str bare = STR("");

    (void)str_split(&rest, ';', &bare);
    value = type_fits(value) ? value : str_trim(bare);
    const bool says = type_fits(value) && !str_ieqs(value, "application/octet-stream");
    (void)str_copy(dst, RUN_CONTENT_TYPE_CAP, says ? value : STR(""));
}

/* ---- file names ---- */

/* Does s contain an ASCII control character, or one of U+0080 to U+009F? */
static bool has_control(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        const unsigned char c = (unsigned char)s.p[i];
        if (c < ' ' || c == 0x7f ||
            (c == 0xc2 && i + 1 < s.n && (unsigned char)s.p[i + 1] < 0xa0)) {
            return true;
        }
    }
    return false;
}

/* Returns the offset of the last two extensions, such as ".csv.gz", or name.n if there is no
 * extension. */
static size_t extension_at(struct str name)
{
    size_t at = name.n;

    for (int i = 0; i < 2; i++) {
        const ptrdiff_t dot = str_rfind(str_slice(name, 0, at), '.');
        at = dot > 0 && at - (size_t)dot <= EXTENSION_MAX ? (size_t)dot : at;
    }
    return at;
}

/* Copies the last component of the path to dst. Returns false if that is not a valid file name. */
static bool name_take(struct str path, char dst[RUN_FILE_NAME_CAP])
{
    struct str name = str_base_name(path);

    name = str_slice(name, (size_t)(str_rfind(name, '\\') + 1), SIZE_MAX);
    if (name.n == 0 || str_among(name, ". ..") || !str_is_utf8(name) || has_control(name)) {
        return false;
    }
    const size_t at = extension_at(name);
    const size_t room = RUN_FILE_NAME_CAP - 1 - (name.n - at);
    const size_t stem = str_utf8_span(str_slice(name, 0, at < room ? at : room));
    memcpy(dst, name.p, stem);
    (void)str_copy(dst + stem, RUN_FILE_NAME_CAP - stem, str_slice(name, at, SIZE_MAX));
    return true;
}

/* ---- Content-Disposition (RFC 6266) ---- */

/* Appends the parameter value at the start of *rest to `out`, without quotes, and advances *rest
 * past the next semicolon. Browsers leave the backslashes of a Windows path as they are, so a
 * backslash only escapes a quote or another backslash. */
static void value_take(struct str *rest, struct buf *out)
{
    struct str tail = STR("");
    size_t i = 1;

    *rest = str_trim(*rest);
    if (!str_starts(*rest, "\"")) {
        (void)str_split(rest, ';', &tail);
        (void)buf_addstr(out, str_trim(tail));
        return;
    }
    for (; i < rest->n && rest->p[i] != '"'; i++) {
        i += rest->p[i] == '\\' && i + 1 < rest->n &&
             (rest->p[i + 1] == '"' || rest->p[i + 1] == '\\');
        (void)buf_addc(out, rest->p[i]);
    }
    *rest = str_slice(*rest, i, SIZE_MAX);
    (void)str_split(rest, ';', &tail);
}

/* Reads the header's first parameter with this name. Returns false if there is none, or if it is
 * too long for `out`. */
static bool parameter(struct str header, const char *name, struct buf *out)
{
    for (ptrdiff_t eq; (eq = str_find(header, '=')) >= 0;) {
        struct str key = str_slice(header, 0, (size_t)eq);
        key = str_trim(str_slice(key, (size_t)(str_rfind(key, ';') + 1), SIZE_MAX));
        header = str_slice(header, (size_t)eq + 1, SIZE_MAX);
        buf_reset(out);
        value_take(&header, out);
        if (str_ieqs(key, name)) {
            return buf_error(out) == 0;
        }
    }
    return false;
}

/* Decodes a value such as UTF-8'de'M%C3%BCller.pdf (RFC 8187). Returns false if it is malformed or
 * has an unknown character set. */
static bool extended_decode(struct str value, struct buf *out)
{
    struct str charset = STR("");
    struct str language;

    if (!str_split(&value, '\'', &charset) || !str_split(&value, '\'', &language)) {
        return false;
    }
    const bool latin = str_ieqs(charset, "ISO-8859-1");
    for (size_t i = 0; i < value.n; i++) {
        uint8_t byte = (uint8_t)value.p[i];
        if (byte == '%') {
            if (str_unhex(str_slice(value, i + 1, 2), &byte, 1) != 0) {
                return false;
            }
            i += 2;
        }
        if (latin && byte >= 0x80) {
            (void)buf_add_u8(out, (uint8_t)(0xc0 | byte >> 6));
            byte = (uint8_t)(0x80 | (byte & 0x3f));
        }
        (void)buf_add_u8(out, byte);
    }
    return (latin || str_ieqs(charset, "UTF-8")) && buf_error(out) == 0;
}

void run_payload_read(struct str content_type, struct str disposition, struct run_payload *ret)
{
    AUTO_BUF struct buf value = BUF_INIT(3 * NAME_READ_MAX);
    AUTO_BUF struct buf decoded = BUF_INIT(NAME_READ_MAX);

    type_take(content_type, ret->content_type);
    ret->file_name[0] = '\0';
    const bool named = parameter(disposition, "filename*", &value) &&
                       extended_decode(buf_str(&value), &decoded) &&
                       name_take(buf_str(&decoded), ret->file_name);
    if (!named && parameter(disposition, "filename", &value)) {
        (void)name_take(buf_str(&value), ret->file_name);
    }
}

void run_payload_of(const struct run *r, struct run_payload *ret)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(r);

    ret->content_type[0] = ret->file_name[0] = '\0';
    type_take(cause.content_type, ret->content_type);
    (void)name_take(cause.file_name, ret->file_name);
}

void run_make_file_name(struct str path, char dst[RUN_FILE_NAME_CAP])
{
    char text[NAME_READ_MAX];
    struct str name = str_slice(path, (size_t)(str_rfind(path, '/') + 1), sizeof text);

    name.p = memcpy(text, name.p, name.n);
    for (size_t i = 0; i < name.n; i++) {
        const size_t width = (unsigned char)text[i] == 0xc2 ? 2 : 1;
        if (text[i] == '\\' || has_control(str_slice(name, i, width))) {
            text[i] = '_';
        }
    }
    for (size_t i = 0; (i += str_utf8_span(str_slice(name, i, SIZE_MAX))) < name.n;) {
        text[i] = '_';
    }
    dst[0] = '\0';
    (void)name_take(name, dst);
}

/* ---- the checksum ---- */

uint32_t run_add_to_checksum(uint32_t crc, struct str piece)
{
    return piece.n != 0 ? (uint32_t)crc32_z(crc, (const unsigned char *)piece.p, piece.n) : crc;
}

uint32_t run_finish_checksum(uint32_t crc)
{
    return crc != 0 ? crc : 1;
}

uint32_t run_compute_checksum(struct str payload)
{
    return run_finish_checksum(run_add_to_checksum(0, payload));
}
