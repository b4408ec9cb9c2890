/* A file's document is the API's JobDocument, but needs a name, and may have code for an image. */
#include "agent/cli/cli_schema.h"

#include <stdio.h>
#include <string.h>

#include "agent/ui/ui.h"
#include "common/insist.h"
#include "common/json.h"

#define API_PREFIX "#/components/schemas/"
enum { USED_MAX = 128, NAME_CAP = 64 };

struct schema {
    struct json_w w;
    char used[USED_MAX][NAME_CAP]; /* the API's schemas that have been referred to */
    size_t used_len;
};

static void write_reference(struct schema *s, struct str name)
{
    char target[NAME_CAP + 16];
    size_t i = 0;

    while (i < s->used_len && !str_eqs(name, s->used[i])) {
        i++;
    }
    INSIST(i < USED_MAX && str_copy(s->used[i], NAME_CAP, name) == 0);
    s->used_len += i == s->used_len ? 1 : 0;
    (void)snprintf(target, sizeof target, "#/$defs/%s", s->used[i]);
    json_kv_cstr(&s->w, "$ref", target);
}

/* Copies a value, with references that lead to $defs. The depth is that of our own document. */
static void copy_value(struct schema *s, const struct json *v) /* NOLINT(misc-no-recursion) */
{
    if (v->type == JSON_OBJECT) {
        json_w_obj(&s->w);
    } else if (v->type == JSON_ARRAY) {
        json_w_arr(&s->w);
    } else {
        json_w_value(&s->w, v);
        return;
    }
    JSON_EACH (m, v) {
        if (v->type == JSON_OBJECT && str_eqs(m->key, "$ref")) {
            write_reference(s, str_slice(m->u.s, strlen(API_PREFIX), SIZE_MAX));
            continue;
        }
        if (v->type == JSON_OBJECT) {
            json_w_keystr(&s->w, m->key);
        }
        copy_value(s, m);
    }
    json_w_end(&s->w);
}

static void write_schema(struct schema *s, const struct json *schemas)
{
    struct json_w *w = &s->w;

    json_w_obj(w);
    json_kv_cstr(w, "$schema", "https://json-schema.org/draft/2020-12/schema");
    json_kv_cstr(w, "title", "A job for 'agent apply', or an array of jobs");
    json_kv_raw(w, "type", STR("[\"object\", \"array\"]"));
    json_kv_raw(w, "items", STR("{\"$ref\": \"#\"}"));
    json_kv_raw(w, "required", STR("[\"name\"]"));
    json_kv_raw(w, "anyOf", STR("[{\"required\": [\"image\"]}, {\"required\": [\"code\"]}]"));
    json_kv_bool(w, "additionalProperties", false);
    json_kv_obj(w, "properties");
    json_kv_obj(w, "code");
    write_reference(s, STR("JobCode"));
    json_w_end(w);
    JSON_EACH (field, json_get(json_get(schemas, "JobDocument"), "properties")) {
        json_w_keystr(w, field->key);
        copy_value(s, field);
    }
    json_w_end(w);
    json_kv_obj(w, "$defs");
    for (size_t i = 0; i < s->used_len; i++) { /* the list grows meanwhile */
        const struct json *used = json_get(schemas, s->used[i]);
        INSIST(used != NULL);
        json_w_key(w, s->used[i]);
        copy_value(s, used);
    }
    json_w_end(w);
    json_w_end(w);
}

int cli_schema_write(struct buf *out, struct err *e)
{
    const struct ui_file *file = ui_find_file("openapi.json");
    INSIST(file != NULL);
    AUTO_BUF struct buf text = BUF_INIT(file->len + 1);
    AUTO_JSON struct json_doc *api = NULL;
    struct schema s = { .used_len = 0 };

    int rc = ui_read_file(file, &text);
    rc = rc == 0 ? json_parse(text.data, text.len, NULL, &api, NULL) : rc;
    if (rc == 0) {
        json_w_init(&s.w, out, true);
        write_schema(&s, json_get(json_get(json_root(api), "components"), "schemas"));
        rc = buf_addc(out, '\n');
    }
    return rc == 0 ? 0 : err_set(e, rc, "cannot write the schema");
}
