/* What a document says of its triggers beside them. */
#include <errno.h>
#include <stdio.h>

#include "agent/triggers/options.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "tests/lib/cases.h"

static const char triggers[] =
    "{\"schedules\":[{\"cron\":\"@daily\"},{\"name\":\"nightly\",\"cron\":\"@daily\"}],"
    "\"hooks\":[{\"name\":\"push\",\"verify\":\"none\"}],"
    "\"events\":[{\"name\":\"hot\",\"type\":\"t\"}]}";

static struct trigger_set *set_of(const char *text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_set *set = NULL;
    struct trigger_problems problems;

    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, NULL), 0);
    assert_int_equal(trigger_parse_set(triggers_kinds, json_root(doc), STR("j"), &set, &problems),
                     0);
    return set;
}

static struct trigger_set *set_new(void)
{
    return set_of(triggers);
}

static int read_options(struct trigger_set *set, const char *text,
                        struct trigger_problems *problems)
{
    AUTO_JSON struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, NULL), 0);
    return trigger_options_parse(set, json_root(doc), problems);
}

TEST(a_schedule_has_a_payload)
{
    struct trigger_set *set = set_new();
    struct trigger_problems problems;

    assert_int_equal(read_options(set,
                                  "{\"schedule/nightly\":{\"payload\":\"{\\n}\"},"
                                  "\"schedule/0\":{\"payload\":null},\"event/hot\":null}",
                                  &problems),
                     0);
    const struct trigger *t = trigger_find(set, TRIGGER_SCHEDULES, STR("nightly"));
    assert_true(str_eqs(trigger_get_payload_option(t), "{\n}"));
    assert_string_equal(t->options->text, "{\"payload\":\"{\\n}\"}");
    assert_int_equal(trigger_get_payload_option(trigger_find(set, TRIGGER_SCHEDULES, STR("0"))).n,
                     0);
    assert_int_equal(trigger_get_payload_option(trigger_find(set, TRIGGER_EVENTS, STR("hot"))).n,
                     0);
    trigger_set_unref(set);
}

TEST(runs_have_options)
{
    AUTO_BUF struct buf env = BUF_INIT(1024);
    struct trigger_set *set = set_new();
    struct trigger_problems problems;
    struct json_w w;

    assert_int_equal(
        read_options(set,
                     "{\"schedule/0\":{\"args\":[\"--full\"],\"payload\":\"x\"},"
                     "\"hook/push\":{\"env\":{\"Q\":\"9\"},\"delay\":\"1m\",\"cpus\":null}}",
                     &problems),
        0);
    const struct trigger *t = trigger_find(set, TRIGGER_SCHEDULES, STR("0"));
    assert_true(str_eqs(trigger_get_run_overrides(t), "{\"args\":[\"--full\"]}"));
    assert_int_equal(trigger_get_run_overrides(trigger_find(set, TRIGGER_EVENTS, STR("hot"))).n, 0);
    json_w_init(&w, &env, false);
    trigger_begin_run_overrides_json(trigger_find(set, TRIGGER_HOOKS, STR("push")), &w);
    json_kv_cstr(&w, "HOOK_X", "1");
    json_w_end(&w);
    json_w_end(&w);
    assert_string_equal(buf_cstr(&env),
                        "{\"delay\":\"1m\",\"env\":{\"Q\":\"9\",\"HOOK_X\":\"1\"}}");
    trigger_set_unref(set);
}

TEST(what_is_wrong_is_named)
{
    static const struct {
        const char *text, *field, *says;
    } cases[] = {
        { "{\"schedule/nightli\":{}}", "trigger_options.schedule/nightli",
          "did you mean \"schedule/nightly\"?" },
        { "{\"nightly\":{}}", "trigger_options.nightly", "write KIND/NAME" },
        { "{\"cron/nightly\":{}}", "trigger_options.cron/nightly", "write KIND/NAME" },
        { "{\"schedule/0\":1}", "trigger_options.schedule/0", "must be an object" },
        { "{\"schedule/0\":{\"payload\":{}}}", "trigger_options.schedule/0.payload",
          "must be a string, not an object" },
        { "{\"schedule/0\":{\"paylod\":\"\"}}", "trigger_options.schedule/0.paylod",
          "did you mean \"payload\"?" },
        { "{\"schedule/0\":{\"delay\":1}}", "trigger_options.schedule/0.delay",
          "is not a known field" },
        { "{\"hook/push\":{\"env\":{\"HOOK_X\":\"\"}}}", "trigger_options.hook/push.env",
          "choose another name" },
        { "{\"event/hot\":{\"payload\":\"\"}}", "trigger_options.event/hot.payload",
          "is not a known field" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct trigger_set *set = set_new();
        struct trigger_problems problems;
        assert_int_equal(read_options(set, cases[i].text, &problems), -EINVAL);
        assert_int_equal(problems.n, 1);
        assert_string_equal(problems.items[0].field, cases[i].field);
        if (strstr(problems.items[0].detail, cases[i].says) == NULL) {
            fail_msg("%s", problems.items[0].detail);
        }
        trigger_set_unref(set);
    }
}

/* A stored document may have options of a newer agent beside those that this one knows. */
TEST(what_is_known_is_taken)
{
    struct trigger_set *set = set_new();
    struct trigger_problems problems;

    assert_int_equal(read_options(set, "{\"schedule/0\":{\"new\":1,\"payload\":\"x\"}}", &problems),
                     -EINVAL);
    assert_int_equal(trigger_get_payload_option(trigger_get_by_index(set, TRIGGER_SCHEDULES, 0)).n,
                     1);
    trigger_set_unref(set);
}

TEST(a_sensor_for_each_message_rearms)
{
    static const struct {
        const char *sensor;
        bool rearms;
    } rows[] = {
        { "\"mqtt\":\"t\",\"when\":\" true\"", true },
        { "\"mqtt\":\"t\",\"when\":\"value > 1\",\"rearm\":\"true\"", true },
        { "\"mqtt\":\"t\",\"when\":\"value > 1\"", false },
        { "\"node\":\"load1\",\"when\":\"true\"", false },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        char text[128];
        (void)snprintf(text, sizeof text, "{\"sensors\":[{%s}]}", rows[i].sensor);
        struct trigger_set *set = set_of(text);
        assert_int_equal(set->sensors[0].rule.has_rearm, rows[i].rearms);
        trigger_set_unref(set);
    }
}
