/* `agent status` stays short when many machines are missing. */
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "tests/lib/cases.h"

static size_t count_words(const char *text, const char *word)
{
    size_t count = 0;

    for (const char *p = text; (p = strstr(p, word)) != NULL; p++) {
        count++;
    }
    return count;
}

TEST(missing_machines_are_folded_in_the_status_but_not_in_the_list_of_nodes)
{
    AUTO_BUF struct buf in = BUF_INIT(1 << 16);
    AUTO_BUF struct buf out = BUF_INIT(1 << 16);
    AUTO_JSON struct json_doc *doc = NULL;
    struct cli_view v = { .out = &out, .heads = true };

    (void)buf_adds(&in, "{\"nodes\":[{\"name\":\"stays\",\"state\":\"alive\"}");
    for (int i = 0; i < 66; i++) {
        (void)buf_addf(&in, ",{\"name\":\"spot-%d\",\"state\":\"%s\"}", i,
                       i % 2 != 0 ? "dead" : "missing");
    }
    (void)buf_adds(&in, "],\"problems\":[");
    for (int i = 0; i < 66; i++) {
        (void)buf_addf(&in, "%s{\"code\":\"node_missing\",\"detail\":\"spot-%d is missing\"}",
                       i != 0 ? "," : "", i);
    }
    (void)buf_adds(&in, "]}");
    assert_int_equal(json_parse(in.data, in.len, NULL, &doc, NULL), 0);
    cli_view_status(&v, json_root(doc));
    assert_int_equal(count_words(buf_cstr(&out), "spot-"), 6);
    assert_int_equal(count_words(buf_cstr(&out), "and 63 more"), 2);
    assert_int_equal(count_words(buf_cstr(&out), "stays"), 1);
    buf_reset(&out);
    cli_view_nodes(&v, json_root(doc));
    assert_int_equal(count_words(buf_cstr(&out), "spot-"), 66);
}
