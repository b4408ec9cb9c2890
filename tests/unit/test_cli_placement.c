/* What `agent profile` and `agent explain` print for a node's JSON. */
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "tests/lib/cases.h"

/* In `json`, ' stands for ". */
static void assert_prints(void (*view)(struct cli_view *, const struct json *), const char *json,
                          const char *part)
{
    AUTO_BUF struct buf in = BUF_INIT(1 << 16);
    AUTO_BUF struct buf out = BUF_INIT(1 << 16);
    AUTO_JSON struct json_doc *doc = NULL;
    struct cli_view v = { .out = &out, .heads = true };

    for (const char *p = json; *p != '\0'; p++) {
        (void)buf_add(&in, *p == '\'' ? "\"" : p, 1);
    }
    assert_int_equal(json_parse(in.data, in.len, NULL, &doc, NULL), 0);
    view(&v, json_root(doc));
    if (strstr(buf_cstr(&out), part) == NULL) {
        fail_msg("missing:\n%s\nin:\n%s", part, buf_cstr(&out));
    }
}

TEST(a_profile_names_nodes_and_its_counts_agree)
{
    assert_prints(
        cli_view_profile,
        "{'job':'encrypt','revision':2,'runs':28,'usual_size_bytes':102400,"
        "'finding':'It runs best on new-1, new-2.',"
        "'classes':[{'revision_runs':3},{'revision_runs':25,'earlier_runs':41}],'ranking':["
        "{'brand':'Xeon','seconds':0.34,'revision_runs':25,'earlier_runs':41,"
        "'comparison':'best','nodes':[{'node':'new-1'},{'node':'new-2'}]},"
        "{'brand':'Xeon','seconds':0.38,'revision_runs':2,"
        "'comparison':'no clear difference','nodes':[{'node':'nosha'}]},"
        "{'brand':'Core 2','seconds':4.7,'revision_runs':1,"
        "'comparison':'14 x as long; lacks aes','nodes':[{'node':'old'}]}]}",
        "encrypt, revision 2: 28 runs (+41 of earlier revisions)\n"
        "It runs best on new-1, new-2.\n"
        "TIME is for its usual size of 100 KiB, on an idle node.\n\n"
        "NODES           TIME  AGAINST THE BEST             RUNS  PROCESSOR\n"
        "new-1, new-2  340 ms  best                     25 (+41)  Xeon\n"
        "nosha         380 ms  no clear difference             2  Xeon\n"
        "old           4.70 s  14 x as long; lacks aes         1  Core 2\n");
}

TEST(a_profile_blames_only_the_nodes_with_failures)
{
    assert_prints(cli_view_profile,
                  "{'job':'j','runs':9,'classes':[{'seconds':1,'runs':9,'failures':3,'nodes':["
                  "{'node':'good','failures':0},{'node':'bad','failures':3}]}]}",
                  "failed  on bad: 3 of");
}

TEST(an_untidy_profile)
{
    const char *json =
        "{'job':'j','revision':2,'runs':16,'classes':["
        "{'runs':0,'failures':3,'nodes':[{'node':'broken'}]},{'revision_runs':57}],'ranking':["
        "{'seconds':1,'revision_runs':7,'comparison':'no such node is up','nodes':[{'node':'sold'}]},"
        "{'brand':'X','seconds':2,'revision_runs':50,'comparison':'best','nodes':["
        "{'node':'ip-10-0-0-11'},{'node':'ip-10-0-0-12'},{'node':'z'}]},"
        "{'brand':'X','comparison':'no time measured','nodes':[{'node':'broken'}]}]}";

    assert_prints(cli_view_profile, json, "j, revision 2: 57 runs\n");
    assert_prints(cli_view_profile, json,
                  "sold                     1.00 s  no such node is up     7\n"
                  "ip-10-0-0-11 and 2 more  2.00 s  best                  50  X\n"
                  "broken                        -  no time measured       0  X\n");
    assert_prints(cli_view_profile, json, "failed  on broken: 3 of");
}

#define PLACED(basis, node) \
    "{'policy':'learned','basis':'" basis "','node':'" node "','candidates':["
#define FIT "'verdict':'fit','score':99,'run_seconds':77,'learned':{'runs':9,'class_runs':3}"

TEST(the_times_of_a_placement_add_up)
{
    assert_prints(
        cli_view_explain,
        PLACED("learned", "new") "{'node':'old','local':true," FIT
                                 ",'expected':{'run_seconds':4.7}},"
                                 "{'node':'arm','verdict':'draining','wait_seconds':3},"
                                 "{'node':'new'," FIT
                                 ",'expected':{'transfer_seconds':0.002,'run_seconds':0.34}}]}",
        "new is chosen. The run is expected to end in 342 ms, "
        "4.36 s sooner than on old, the entry node.\n\n"
        "   NODE  WAIT  + TRANSFER  + START   + RUN   = END  VERDICT\n"
        "*  new      0      2.0 ms        0  340 ms  342 ms  fit\n"
        "   old      0           0        0  4.70 s  4.70 s  fit\n"
        "   arm      -           -        -       -       -  draining\n");
}

TEST(the_headline_says_why_an_earlier_node_was_not_chosen)
{
    static const struct {
        const char *basis, *chosen, *rival, *rival_times, *objection;
    } cases[] = {
        { "learned", "", "'fails_there':true,", "", ", but the job has failed there" },
        { "local", "", "'failed_last':true,", "", ", but the job has failed there" },
        { "local", "'preferences_held':1,", "", "", ", but lacks what the job prefers" },
        { "learned", "", "'batch_full':true,", "", ", but has no room now" },
        { "learned", "", "", "'delay_to_others_seconds':5,", ", but the run would delay" },
        { "explore", "", "", "", ", but this run is a trial" },
        { "local", "'trial':true,", "", "", ", but this run is a trial" },
        { "learned", "'cold_seconds':5,", "", "", ", but fetching the image" },
        { "local", "", "", "", ", but that gain is too small or uncertain" },
        { "learned", "", "", "", ".\n" },
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        AUTO_BUF struct buf json = BUF_INIT(4096);
        AUTO_BUF struct buf want = BUF_INIT(4096);
        (void)buf_addf(&json,
                       PLACED("%s", "a") "{'node':'a',%s" FIT
                                         ",'expected':{'start_seconds':5,'run_seconds':5}},"
                                         "{'node':'b',%s" FIT
                                         ",'expected':{%s'wait_seconds':1,'run_seconds':5}}]}",
                       cases[i].basis, cases[i].chosen, cases[i].rival, cases[i].rival_times);
        (void)buf_addf(&want, "end in 10.0 s.\nb would be 4.00 s sooner%s", cases[i].objection);
        assert_prints(cli_view_explain, buf_cstr(&json), buf_cstr(&want));
    }
}

TEST(a_placement_of_release_0_4_shows_expectations_and_no_draws)
{
    assert_prints(
        cli_view_explain,
        PLACED(
            "learned",
            "a") "{'node':'a','verdict':'fit','score':99,'run_seconds':77,'wait_seconds':1,'crowding':2,"
                 "'cold_seconds':2,'learned':{'seconds':3,'runs':5,'class_runs':5}}]}",
        "*  a     1.00 s           -  ~2.00 s  6.00 s  ~9.00 s  fit, crowded x 2.0\n");
    assert_prints(cli_view_explain,
                  PLACED("local", "a") "{'node':'a','local':true,'verdict':'fit','score':0.646,"
                                       "'learned':{'seconds':0.646,'runs':0}}]}",
                  "start at once.\nThe job's run time has not been measured yet.\n\n"
                  "   NODE  WAIT  + TRANSFER  + START  + RUN  = END  VERDICT\n"
                  "*  a        0           0        0      -      -  fit\n");
}

TEST(a_wait_of_unknown_length_has_no_end)
{
    assert_prints(
        cli_view_explain,
        "{'policy':'learned','basis':'hold','node':null,'waits_for':'a','waits_for_batch':true,"
        "'candidates':[{'node':'a','batch_full':true," FIT ",'expected':{'run_seconds':1}}]}",
        "one of those runs has ended.\n\n"
        "   NODE  WAIT  + TRANSFER  + START   + RUN  = END  VERDICT\n"
        "*  a        -           0        0  1.00 s      -  fit, full with this batch\n");
}

TEST(a_load_is_not_shown_as_a_time)
{
    assert_prints(cli_view_explain,
                  "{'policy':'least-loaded','basis':'least_loaded','node':'a',"
                  "'candidates':[{'node':'a','verdict':'fit','score':0.25}]}",
                  "a is chosen by its load.\n\n   NODE  LOAD  VERDICT\n*  a     25 %  fit\n");
}
