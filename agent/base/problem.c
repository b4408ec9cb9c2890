/* The codes of problems, and the JSON form of an entry. */
#include "agent/base/problem.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

enum { DETAIL_CAP = 768, HELP_CAP = 256 };
enum kind { NODE, CLUSTER, JOB, JOB_EVENT };
enum severity { CRITICAL, WARNING, INFO };

#define ROW(constant, code, kind, severity, help) { code, kind, severity, help },
static const struct {
    const char *name;
    enum kind kind;
    enum severity severity;
    const char *help;
} codes[] = { PROBLEM_CODES(ROW) };

const char *problem_code_name(enum problem_code code)
{
    return codes[code].name;
}

bool problem_find_code(struct str name, enum problem_code *ret)
{
    for (size_t i = 0; i < sizeof codes / sizeof codes[0]; i++) {
        if (str_eqs(name, codes[i].name)) {
            *ret = (enum problem_code)i;
            return true;
        }
    }
    return false;
}

const char *problem_severity_name(const struct problem *p)
{
    static const char *const names[] = { "critical", "warning", "info" };

    return names[p->is_acknowledged ? INFO : codes[p->code].severity];
}

bool problem_can_be_acknowledged(enum problem_code code)
{
    return codes[code].kind == JOB_EVENT;
}

bool problem_is_of_job(enum problem_code code)
{
    return codes[code].kind == JOB || codes[code].kind == JOB_EVENT;
}

void problem_report(const struct problem_sink *sink, struct problem p, const char *fmt, ...)
{
    char detail[DETAIL_CAP];
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(detail, sizeof detail, fmt, ap);
    va_end(ap);
    p.detail = detail;
    p.subject = p.subject.n != 0 ? p.subject : STR("");
    p.part = p.part.n != 0 ? p.part : STR("");
    p.at_us = p.at_us != 0 ? p.at_us : sink->now_us;
    sink->fn(sink->arg, &p);
}

void problem_report_cut(const struct problem_sink *sink)
{
    problem_report(sink, (struct problem){ .code = PROBLEM_LIST_INCOMPLETE },
                   "there are more problems than fit into this list");
}

static const char *format_help(const struct problem *p, char dst[HELP_CAP])
{
    const char *help = codes[p->code].help;
    const char *mark = strstr(help, "{}");
    const struct str name = p->id.n != 0 ? p->id : p->subject;
    const struct str part = p->id.n == 0 && problem_is_of_job(p->code) ? p->part : STR("");

    if (mark == NULL) {
        return help;
    }
    (void)snprintf(dst, HELP_CAP, "%.*s%.*s%s%.*s%s", (int)(mark - help), help, STR_ARG(name),
                   part.n != 0 ? "/" : "", STR_ARG(part), mark + 2);
    return dst;
}

void problem_write(void *writer, const struct problem *p)
{
    static const char *const kinds[] = { "node", "cluster", "job", "job" };
    struct json_w *w = writer;
    char help[HELP_CAP];

    json_w_obj(w);
    json_kv_cstr(w, "code", problem_code_name(p->code));
    json_kv_cstr(w, "severity", problem_severity_name(p));
    json_kv_cstr(w, "kind", kinds[codes[p->code].kind]);
    json_kv_str(w, "subject", p->subject);
    json_kv_str(w, "part", p->part);
    if (p->id.n != 0) {
        json_kv_str(w, "id", p->id);
    }
    json_kv_time(w, "at", p->at_us);
    json_kv_cstr(w, "detail", p->detail);
    json_kv_cstr(w, "help", format_help(p, help));
    if (problem_can_be_acknowledged(p->code) && p->subject.n != 0) {
        json_kv_bool(w, "acknowledged", p->is_acknowledged);
    }
    json_w_end(w);
}
