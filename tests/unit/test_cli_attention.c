/* What `agent status` says needs a look, and what `apply --dry-run` says would change. */
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/ids.h"
#include "tests/lib/cases.h"

static struct json_doc *parsed(const char *text)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 16);
    struct json_doc *doc = NULL;
    for (const char *p = text; *p != '\0'; p++) {
        (void)buf_add(&b, *p == '\'' ? "\"" : p, 1);
    }
    assert_int_equal(json_parse(b.data, b.len, NULL, &doc, NULL), 0);
    return doc;
}

/* It is noon. */
static void status_says(const char *status, const char *want)
{
    AUTO_BUF struct buf out = BUF_INIT(1 << 16);
    AUTO_JSON struct json_doc *doc = parsed(status);
    struct cli_view v = { .out = &out };
    assert_int_equal(time_parse(STR("2027-01-01T12:00:00Z"), &v.now_us), 0);
    cli_view_attention(&v, json_root(doc));
    assert_string_equal(buf_cstr(&out), want);
}

TEST(all_is_well_only_without_problems_and_recent_failures)
{
    status_says("{'problems':[],'failures':[{'ended_at':'2026-12-31T11:00:00Z'}]}",
                "All is well\n\n");
    status_says("{'problems':[],'failures':[{'ended_at':'2026-12-31T13:00:00Z'}]}",
                "Runs failed in the last 24 hours: agent failed\n\n");
    status_says("{'warnings':[]}", "The node sent no list of problems\n\n");
}

TEST(a_problem_is_shown_with_its_code_help_and_age)
{
    status_says("{'problems':[{'code':'job_failed','detail':'a timed out','help':'agent inspect R',"
                "'at':'2027-01-01T11:55:00Z'},{'code':'new','detail':'x\\u001b','help':'y'}]}",
                "2 things need a look\njob_failed  a timed out: agent inspect R  (5m ago)\n"
                "new         x\\x1b: y\n\n");
}

TEST(many_problems_of_one_code_do_not_hide_the_others)
{
#define FIVE(x) x x x x x
#define TWENTY(x) FIVE(x x x x)
#define ENTRY "{'code':'a','detail':'d','help':'h'},"
#define ENTRIES TWENTY(ENTRY) ENTRY ENTRY
#define LINES TWENTY("a  d: h\n")
    status_says("{'problems':[" ENTRIES "{'code':'b','detail':'d','help':'h'}]}",
                "23 things need a look\n" LINES "a  and 2 more: agent status -o json\nb  d: h\n\n");
}

static void differs(const char *old, const char *now, const char *want)
{
    AUTO_BUF struct buf out = BUF_INIT(1 << 16);
    AUTO_JSON struct json_doc *a = parsed(old);
    AUTO_JSON struct json_doc *b = parsed(now);
    struct cli_view v = { .out = &out };
    cli_documents_diff(&v, json_root(a), json_root(b));
    assert_string_equal(buf_cstr(&out), want);
}

TEST(a_diff_names_each_value_by_its_path)
{
    differs("{'a':1,'revision':3,'b':null}", "{'a':1,'updated_at':'x'}", "");
    differs("{'env':{'A':'1','B':'2','revision':'a'}}", "{'env':{'C':'3','A':'1','revision':'b'}}",
            "  - env.B: \"2\"\n  - env.revision: \"a\"\n  + env.revision: \"b\"\n"
            "  + env.C: \"3\"\n");
    differs("{'c':['a','b']}", "{'c':['a','\\u001b']}",
            "  - c: [\"a\",\"b\"]\n  + c: [\"a\",\"\\u001b\"]\n");
    differs("{'s':[{'n':1},{'n':2}]}", "{'s':[{'n':1},{'n':3}]}", "  - s[1].n: 2\n  + s[1].n: 3\n");
    differs("{'s':[{'n':1}]}", "{'s':[]}", "  - s: [{\"n\":1}]\n  + s: []\n");
}
