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

#define AT(time) "'2027-01-01T" time ":00Z'"
#define FAILURE(id, job, time, more) \
    "{'id':'" id "','job':" job ",'created_at':" AT(time) ",'ended_at':" AT(time) "," more "}"
#define NODE(name, state) "{'name':'" name "','state':'" state "'}"

TEST(what_an_operator_asked_for_needs_no_look)
{
    status_says("{}", "All is well\n\n");
    status_says(
        "{'nodes':[" NODE("a", "alive") "," NODE("b", "draining") "," NODE("c", "left") "]}",
        "All is well\n\n");
}

TEST(what_puts_data_or_schedules_at_risk_needs_a_look)
{
    status_says("{'nodes':[{'name':'a','state':'missing'}],'cluster':{"
                "'warnings':['2 runs have too few replicas'],'refused_schedules_count':3,"
                "'refused_schedules':[{'job':'j','schedule':'s','detail':'no image'}]}}",
                "4 things need a look\n"
                "node     a is missing: start it, or agent nodes rm a\n"
                "warning  2 runs have too few replicas\n"
                "job      j is not started by its schedule s: no image\n"
                "job      and 2 more: agent trigger ls\n\n");
}

TEST(silent_nodes_are_named_up_to_five)
{
    status_says("{'nodes':[" NODE("a", "suspect") "],'warnings':['disk\\u001b is full']}",
                "2 things need a look\nnode     a does not answer: agent members\n"
                "warning  disk\\x1b is full\n\n");
#define DEAD NODE("x", "dead") ","
#define LINE "node     x is dead: agent members\n"
    status_says("{'nodes':[" DEAD DEAD DEAD DEAD DEAD DEAD NODE("y", "dead") "]}",
                "7 things need a look\n" LINE LINE LINE LINE LINE
                "node     2 more do not answer\n\n");
}

TEST(a_job_is_named_once_by_its_newest_failure)
{
#define NEWEST FAILURE("R4", "'a'", "11:55", "'reason':'oom'")
#define OLDER FAILURE("R3", "'a'", "11:50", "'reason':'timeout'")
#define ONE_OFF FAILURE("R2", "null", "11:45", "'reason':'timeout'")
#define OTHER FAILURE("R1", "'b'", "11:30", "'reason':'node_lost'")
    status_says("{'failures':[" NEWEST "," OLDER "," ONE_OFF "," OTHER "]}",
                "2 things need a look\njob      a ran out of memory 5m ago: agent inspect R4\n"
                "job      b failed (node_lost) 30m ago: agent inspect R1\n\n");
}

TEST(an_old_failure_counts_until_its_job_runs_again_or_is_removed)
{
#define NIGHT "{'failures':[" FAILURE("R", "'a'", "02:00", "'reason':'exit','exit_code':3") "],"
    status_says(NIGHT "'jobs':[{'name':'a','revision':1,'last_run':" AT("02:00") "}]}",
                "1 thing needs a look\njob      a failed with exit 3 10h ago: agent inspect R\n\n");
    status_says(NIGHT "'jobs':[{'name':'a','revision':1,'last_run':" AT("03:00") "}]}",
                "All is well\n\n");
    status_says(NIGHT "'jobs':[{'name':'a','revision':null,'last_run':" AT("02:00") "}]}",
                "All is well\n\n");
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
