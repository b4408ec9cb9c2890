/* Parses what a job writes to /run/agent/response: CGI-style header lines (RFC 3875, 6.3). */
#include "agent/api/api_request.h"

static void value_take(char *dst, size_t cap, struct str value)
{
    if (str_is_printable(value)) {
        (void)str_copy(dst, cap, value);
    }
}

void api_response_read(struct str text, struct api_response *ret)
{
    struct str line;

    memset(ret, 0, sizeof *ret);
    while (str_split(&text, '\n', &line)) {
        struct str name = STR("");
        struct str word;
        uint64_t status;
        (void)str_split(&line, ':', &name);
        line = str_trim(line);
        if (str_ieqs(name, "Content-Type")) {
            value_take(ret->type, sizeof ret->type, line);
        } else if (str_ieqs(name, "Location")) {
            value_take(ret->location, sizeof ret->location, line);
        } else if (str_ieqs(name, "Cache-Control")) {
            value_take(ret->cache, sizeof ret->cache, line);
        } else if (str_ieqs(name, "Status") && str_split(&line, ' ', &word) &&
                   str_u64_in(word, 200, 599, &status) == 0) {
            ret->status = (int)status;
        }
    }
}
