/* Look-ups in a parsed head, percent-decoding, and formatting of header lines. */
#include <errno.h>
#include <stdio.h>

#include "common/http1.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/mem.h"

bool http1_header_next(const struct http1_head *head, const char *name, size_t *i, struct str *ret)
{
    size_t n = strlen(name);
    while (*i < head->headers_len) {
        const struct http1_header *field = &head->headers[(*i)++];
        if (field->name.n == n && str_ieqs(field->name, name)) {
            *ret = field->value;
            return true;
        }
    }
    return false;
}

struct str http1_header(const struct http1_head *head, const char *name)
{
    struct str value = { NULL, 0 };
    size_t i = 0;
    (void)http1_header_next(head, name, &i, &value);
    return value;
}

bool http1_has_token(const struct http1_head *head, const char *name, const char *token)
{
    struct str value;
    struct str piece;
    for (size_t i = 0; http1_header_next(head, name, &i, &value);) {
        while (str_split(&value, ',', &piece)) {
            if (str_ieqs(str_trim(piece), token)) {
                return true;
            }
        }
    }
    return false;
}

bool http1_is_encoded(const struct http1_header *headers, size_t headers_len)
{
    const struct http1_head head = { .headers = headers, .headers_len = headers_len };
    struct str value;

    for (size_t i = 0; http1_header_next(&head, "Content-Encoding", &i, &value);) {
        /* Some clients put the character set there. */
        if (value.n != 0 && !str_ieqs(value, "identity") && !str_ieqs(value, "utf-8") &&
            !str_ieqs(value, "utf8")) {
            return true;
        }
    }
    return false;
}

static int unescape(struct str src, bool plus, char *dst, size_t cap, size_t *ret_len)
{
    size_t n = 0;

    REQUIRE(cap > 0);
    dst[0] = '\0';
    for (size_t i = 0; i < src.n; i++) {
        unsigned char c = (unsigned char)src.p[i];
        if (c == '%') {
            uint8_t byte;
            if (str_unhex(str_slice(src, i + 1, 2), &byte, 1) != 0) {
                dst[0] = '\0';
                return -EINVAL;
            }
            c = byte;
            i += 2;
        } else if (c == '+' && plus) {
            c = ' ';
        }
        if (c < 0x20 || c == 0x7f) {
            dst[0] = '\0';
            return -EINVAL;
        }
        if (n + 1 >= cap) {
            dst[0] = '\0';
            return -ENAMETOOLONG;
        }
        dst[n++] = (char)c;
    }
    dst[n] = '\0';
    *ret_len = n;
    return 0;
}

int http1_unescape(struct str src, char *dst, size_t cap, size_t *ret_len)
{
    return unescape(src, false, dst, cap, ret_len);
}

int http1_query(struct str query, const char *name, size_t nth, char *dst, size_t cap)
{
    struct str pair;
    struct str wanted = str_of(name);
    char key[64];
    size_t n;

    REQUIRE(wanted.n < sizeof key);
    dst[0] = '\0';
    while (str_split(&query, '&', &pair)) {
        ptrdiff_t equals = str_find(pair, '=');
        struct str raw = str_slice(pair, 0, equals < 0 ? SIZE_MAX : (size_t)equals);
        /* A name that is malformed or too long cannot be the wanted name. */
        if (unescape(raw, true, key, sizeof key, &n) != 0 ||
            !str_eq((struct str){ key, n }, wanted)) {
            continue;
        }
        if (nth-- == 0) {
            struct str value =
                str_slice(pair, equals < 0 ? SIZE_MAX : (size_t)equals + 1, SIZE_MAX);
            return unescape(value, true, dst, cap, &n);
        }
    }
    return -ENOENT;
}

struct http1_header *http1_headers_dup(const struct http1_header *headers, size_t n)
{
    size_t bytes = 0;

    for (size_t i = 0; i < n; i++) {
        bytes += headers[i].name.n + headers[i].value.n;
    }
    struct http1_header *copy = mem_alloc(n * sizeof *copy + bytes + 1);
    char *p = (char *)(copy + n);
    for (size_t i = 0; i < n; i++) {
        const struct str from[] = { headers[i].name, headers[i].value };
        struct str *const to[] = { &copy[i].name, &copy[i].value };
        for (size_t k = 0; k < ARRAY_LEN(from); k++) {
            *to[k] = (struct str){ p, from[k].n };
            if (from[k].n != 0) {
                memcpy(p, from[k].p, from[k].n);
                p += from[k].n;
            }
        }
    }
    return copy;
}

void http1_add_header(struct buf *out, const char *name, const char *fmt, va_list ap)
{
    (void)buf_adds(out, name);
    (void)buf_add(out, ": ", 2);
    size_t value = out->len;
    (void)buf_vaddf(out, fmt, ap);
    for (size_t i = value; i < out->len; i++) {
        REQUIRE(out->data[i] != '\r' && out->data[i] != '\n');
    }
    (void)buf_add(out, "\r\n", 2);
}

const char *http1_reason(int status)
{
    static const struct {
        int status;
        const char *reason;
    } reasons[] = {
        { 100, "Continue" },
        { 101, "Switching Protocols" },
        { 200, "OK" },
        { 201, "Created" },
        { 202, "Accepted" },
        { 204, "No Content" },
        { 206, "Partial Content" },
        { 301, "Moved Permanently" },
        { 302, "Found" },
        { 303, "See Other" },
        { 304, "Not Modified" },
        { 307, "Temporary Redirect" },
        { 308, "Permanent Redirect" },
        { 400, "Bad Request" },
        { 401, "Unauthorized" },
        { 403, "Forbidden" },
        { 404, "Not Found" },
        { 405, "Method Not Allowed" },
        { 406, "Not Acceptable" },
        { 408, "Request Timeout" },
        { 409, "Conflict" },
        { 410, "Gone" },
        { 411, "Length Required" },
        { 412, "Precondition Failed" },
        { 413, "Content Too Large" },
        { 414, "URI Too Long" },
        { 415, "Unsupported Media Type" },
        { 416, "Range Not Satisfiable" },
        { 417, "Expectation Failed" },
        { 421, "Misdirected Request" },
        { 422, "Unprocessable Content" },
        { 425, "Too Early" },
        { 426, "Upgrade Required" },
        { 428, "Precondition Required" },
        { 429, "Too Many Requests" },
        { 431, "Request Header Fields Too Large" },
        { 500, "Internal Server Error" },
        { 501, "Not Implemented" },
        { 502, "Bad Gateway" },
        { 503, "Service Unavailable" },
        { 504, "Gateway Timeout" },
        { 505, "HTTP Version Not Supported" },
        { 507, "Insufficient Storage" },
    };
    for (size_t i = 0; i < ARRAY_LEN(reasons); i++) {
        if (reasons[i].status == status) {
            return reasons[i].reason;
        }
    }
    return "Unknown";
}

/* -- Retry-After -- */

/* Parses "Sun, 06 Nov 1994 08:49:37 GMT", the only date format that senders may use (RFC 9110,
 * 5.6.7). */
static bool http_date(struct str s, int64_t *ret_us)
{
    static const char months[] = "JanFebMarAprMayJunJulAugSepOctNovDec";
    char iso[32];
    uint64_t month = 0;

    if (s.n != 29 || memcmp(s.p + 3, ", ", 2) != 0 || memcmp(s.p + 25, " GMT", 4) != 0) {
        return false;
    }
    for (uint64_t i = 0; i < 12; i++) {
        month = memcmp(s.p + 8, months + 3 * i, 3) == 0 ? i + 1 : month;
    }
    (void)snprintf(iso, sizeof iso, "%.4s-%02u-%.2sT%.8sZ", s.p + 12, (unsigned)month, s.p + 5,
                   s.p + 17);
    return month != 0 && time_parse(str_of(iso), ret_us) == 0;
}

uint64_t http1_retry_after_ms(struct str value, int64_t now_us)
{
    struct str s = str_trim(value);
    uint64_t seconds = 0;
    int64_t at_us = 0;

    if (str_u64(s, &seconds) == 0) {
        return seconds < HTTP1_RETRY_AFTER_MAX_S ? seconds * 1000
                                                 : (uint64_t)HTTP1_RETRY_AFTER_MAX_S * 1000;
    }
    if (!http_date(s, &at_us) || at_us <= now_us) {
        return 0;
    }
    uint64_t ms = ((uint64_t)(at_us - now_us) + 999) / 1000; /* round up: never retry too early */
    return ms < (uint64_t)HTTP1_RETRY_AFTER_MAX_S * 1000 ? ms
                                                         : (uint64_t)HTTP1_RETRY_AFTER_MAX_S * 1000;
}
