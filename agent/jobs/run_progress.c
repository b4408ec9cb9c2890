/* Parses what a job writes to /run/agent/progress: "42", "42.5%" or "42 page 7 of 19". */
#include "agent/jobs/run.h"

static size_t digits_end(struct str s, size_t at)
{
    while (at < s.n && s.p[at] >= '0' && s.p[at] <= '9') {
        at++;
    }
    return at;
}

bool run_progress_read(struct str file, int64_t at_us, struct run_progress *ret)
{
    struct str line = str_trim(file);
    size_t at = line.n;
    uint64_t percent;

    while (at > 0 && line.p[at - 1] != '\n' && line.p[at - 1] != '\r') {
        at--;
    }
    line = str_trim(str_slice(line, at, line.n));
    at = digits_end(line, 0);
    if (str_u64_in(str_slice(line, 0, at), 0, 100, &percent) != 0) {
        return false;
    }
    at = at < line.n && line.p[at] == '.' ? digits_end(line, at + 1) : at;
    at += at < line.n && line.p[at] == '%' ? 1 : 0;
    if (at < line.n && line.p[at] != ' ' && line.p[at] != '\t') {
        return false;
    }
    memset(ret, 0, sizeof *ret);
    ret->at_us = at_us;
    ret->percent = (uint8_t)percent;
    run_set_text(ret->text, sizeof ret->text, str_trim(str_slice(line, at, line.n)));
    return true;
}
