/* Formats audit records, and matches them against a search filter. */
#include <string.h>

#include "agent/api/api_audit.h"

#define LINE_START "{\"id\":\""

void api_audit_write(struct buf *out, const struct api_audit_record *r)
{
    struct json_w w;

    const char *id = ULID_TEXT(r->id);
    json_w_begin(&w, out);
    json_kv_cstr(&w, "id", id);
    json_kv_time(&w, "at", r->at_us);
    json_kv_cstr(&w, "node", r->node);
    json_kv_cstr(&w, "token", r->token);
    json_kv_cstr(&w, "prefix", r->prefix);
    if (r->subject.n != 0) {
        json_kv_str(&w, "subject", r->subject);
    }
    json_kv_cstr(&w, "from", r->from);
    json_kv_cstr(&w, "via", r->via);
    json_kv_str(&w, "method", r->method);
    json_kv_str(&w, "path", str_slice(r->path, 0, API_AUDIT_PATH_MAX));
    json_kv_int(&w, "status", r->status);
    json_kv_str(&w, "made", str_slice(r->made, 0, API_AUDIT_PATH_MAX));
    json_w_end(&w);
    (void)buf_addc(out, '\n');
}

bool api_audit_id(struct str line, struct ulid *ret)
{
    return str_starts(line, LINE_START) &&
           ulid_parse(str_slice(line, strlen(LINE_START), ULID_TEXT_LEN), ret) == 0;
}

bool api_audit_matches(const struct api_audit_filter *f, struct str line)
{
    AUTO_JSON struct json_doc *doc = NULL;

    /* Names and methods need no JSON escapes, so a substring search rejects most lines without
     * parsing. */
    if (!str_contains(line, f->token) || !str_contains(line, f->method) ||
        (strpbrk(f->text, "\"\\") == NULL && !str_contains(line, f->text)) ||
        json_parse(line.p, line.n, NULL, &doc, NULL) != 0) {
        return false;
    }
    const struct json *r = json_root(doc);
    return (f->token[0] == '\0' || strcmp(json_text(r, "token"), f->token) == 0) &&
           (f->method[0] == '\0' || strcmp(json_text(r, "method"), f->method) == 0) &&
           (strstr(json_text(r, "path"), f->text) != NULL ||
            strstr(json_text(r, "made"), f->text) != NULL);
}
