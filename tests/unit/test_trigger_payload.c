/* Bodies as people save them and as senders send them. */
#include <errno.h>

#include "agent/triggers/hooks/payload.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

#define FORM "application/x-www-form-urlencoded; charset=utf-8"

/* The member `a` of the document, as JSON; or what is wrong with the body. */
static void look(struct str body, const char *type, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { 0 };
    struct json_w w;

    buf_reset(out);
    if (trigger_payload_parse(body, str_of(type), &doc, &e) != 0) {
        (void)buf_adds(out, err_text(&e));
        return;
    }
    assert_string_equal(err_text(&e), ""); /* a form says nothing of the JSON that it is not */
    const struct json *a = json_get(json_root(doc), "a");
    assert_non_null(a);
    json_w_init(&w, out, false);
    json_w_value(&w, a);
}

#define PARTS "Multipart/Form-Data; charset=utf-8; boundary=\"x y\""
#define SAYS "\r\nContent-Disposition: form-data; "

TEST(payloads_of_all_kinds)
{
    const struct {
        struct str body;
        const char *type;
        const char *finds;
    } rows[] = {
        { STR("{\"a\":1.50}"), "", "1.50" },
        { STR("\xef\xbb\xbf{\"a\":1}\r\n"), "application/json", "1" },
        { STR("a=1&b=2"), FORM, "\"1\"" },
        { STR("payload=%7B%22a%22%3A%5B1%5D%7D"), FORM, "[1]" },
        { STR("{\"a\":2}"), FORM, "2" }, /* JSON under a wrong type */
        { STR("--x y" SAYS "name=\"f\"; filename=\"a;b\"\r\n\r\n\0\r\n--x y" SAYS
              "name=\"a\"\r\n\r\n--x & \xc3\xbc\r\n=\r\n--x y--\r\n"),
          PARTS, "\"--x & \xc3\xbc\\r\\n=\"" },
        { STR("for old readers\n--xy\nX: y\ncontent-disposition: form-data; name=payload\n\n"
              "{\"a\":[2]}\n--xy--"),
          "multipart/form-data;boundary=xy", "[2]" },
        { STR("--x y" SAYS "name=\"a\"\r\n\r\n\r\n--x y--"), PARTS, "\"\"" },
        { STR("--x y" SAYS "name=\"a\"\r\n\r\nb"), PARTS,
          "the payload is not a multipart form with the boundary" },
        { STR("--x y" SAYS "name=\"a\"\r\n\r\n--x y--"), PARTS, "\"\"" },
        { STR("--x y" SAYS "name=a\n\n\n\n--x\r\r\n--x y--"), PARTS, "\"\\n\\n--x\\r\"" },
        { STR("a=1"), PARTS, "the payload is not a multipart form with the boundary" },
        { STR("a=1"), "text/plain", "the payload is not JSON: line 1, column 1: " },
        { STR("{\n  \"a\": 1,\n}"), "", "the payload is not JSON: line 3, column 1: " },
        { STR("```json\n{\"a\":1}\n```"), "", "the payload is not JSON: line 1, column 1: " },
        { STR("{\"a\":\"\xe4\"}"), "",
          "the payload is not JSON: line 1, column 7: malformed UTF-8" },
        { STR("\xff\xfe{\0}\0"), "",
          "the payload is not JSON: line 1, column 1: the text is UTF-16" },
        { STR("\0{\0}"), "", "the payload is not JSON" },
        { STR("{\"a\":1"), FORM, "the payload is not JSON" },
        { STR("payload=%7B%22a%22%3A1"), FORM, "the form cannot be read" },
        { STR(""), "", "the payload is empty" },
    };
    AUTO_BUF struct buf out = BUF_INIT(4096);

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        look(rows[i].body, rows[i].type, &out);
        if (!str_starts(buf_str(&out), rows[i].finds)) {
            fail_msg("%zu: '%s', not '%s'", i, buf_cstr(&out), rows[i].finds);
        }
    }
}
