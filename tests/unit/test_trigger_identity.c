#include <stdio.h>

#include "agent/triggers/uv_triggers_internal.h"
#include "tests/lib/cases.h"

enum { OLD_US = 1000000, NEW_US = 2000000 };

struct parsed {
    struct json_doc *doc;
    struct trigger_set *set;
};

/* Parses a list of triggers, written with single quotes. */
static struct parsed parse_list(const char *list, const char *items, const struct json *ids,
                                int64_t applied_us)
{
    struct trigger_problems problems;
    struct parsed p = { NULL, NULL };
    char text[512];

    (void)snprintf(text, sizeof text, "{'%s':[%s]}", list, items);
    for (char *quote = strchr(text, '\''); quote != NULL; quote = strchr(quote, '\'')) {
        *quote = '"';
    }
    assert_int_equal(json_parse(text, strlen(text), NULL, &p.doc, NULL), 0);
    assert_int_equal(
        trigger_parse_set(triggers_kinds, json_root(p.doc), STR("job"), &p.set, &problems), 0);
    trigger_ids_read(p.set, STR("job"), ids, OLD_US, applied_us, (struct trigger_origin){ 0 });
    return p;
}

/* want has each new trigger's id; a schedule's is followed by '+' if its interval begins anew, and
 * by '!' if only later times are due. */
static void check_edit(const char *list, const char *from, const char *to, const char *want)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);
    AUTO_JSON struct json_doc *ids = NULL;
    struct parsed p[3] = { parse_list(list, from, NULL, OLD_US),
                           parse_list(list, to, NULL, NEW_US) };

    trigger_ids_write(
        &(struct trigger_revision){ .triggers = json_root(p[0].doc), .set = p[0].set },
        &(struct trigger_revision){ .triggers = json_root(p[1].doc), .set = p[1].set }, &text);
    assert_int_equal(json_parse(text.data, text.len, NULL, &ids, NULL), 0);
    p[2] = parse_list(list, to, json_root(ids), NEW_US);
    buf_reset(&text);
    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        for (size_t i = 0; i < p[2].set->lists[k].len; i++) {
            (void)buf_addf(&text, "%s%s", i != 0 ? " " : "",
                           trigger_get_by_index(p[2].set, k, i)->id);
            if (k != TRIGGER_SCHEDULES) {
                continue;
            }
            const struct trigger_schedule *s = &p[2].set->schedules[i];
            const struct trigger_schedule *old =
                (struct trigger_schedule *)trigger_find_by_id(p[0].set, k, str_of(s->common.id));
            (void)buf_addf(&text, "%s%s", s->anchor_us == NEW_US ? "+" : "",
                           s->since_us == NEW_US ? "!" : "");
            assert_true(s->anchor_us == NEW_US || s->cron.minutes == old->cron.minutes);
        }
    }
    assert_string_equal(buf_cstr(&text), want);
    for (size_t i = 0; i < ARRAY_LEN(p); i++) {
        json_free(p[i].doc);
        trigger_set_unref(p[i].set);
    }
}

#define HOURLY "{'cron':'H * * * *'}"
#define OFTEN "{'run_every':60}"

TEST(a_schedule_keeps_its_id_and_times_through_edits)
{
    static const char *const rows[][3] = {
        { HOURLY "," OFTEN, OFTEN "," HOURLY, "1 0" },
        { HOURLY "," OFTEN, OFTEN, "1" },
        { OFTEN, HOURLY "," OFTEN, "64+! 0" },
        { OFTEN "," OFTEN, OFTEN "," OFTEN "," OFTEN, "0 1 2+!" },
        { HOURLY "," OFTEN, "{'run_every':60,'jitter':'5s'}", "1" },
        { OFTEN, "{'run_every':'1m'}", "0" },
        { OFTEN, "{'run_every':61}", "0+!" },
        { HOURLY, "{'name':'a','cron':'H * * * *'}", "0" },
        { "{'name':'a','run_every':60}", "{'run_every':60,'name':'b'}", "a" },
        { "{'name':'a','run_every':60}", "{'name':'b','run_every':60,'run_times':1}", "b+!" },
        { "{'name':'a','run_every':1}", "{'run_every':1},{'name':'a','run_every':2}", "0+! a+!" },
        { "{'run_every':60,'paused':true}", OFTEN, "0!" },
        { "{'run_every':60,'run_times':1}", "{'run_every':60,'run_times':2}", "0!" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        check_edit("schedules", rows[i][0], rows[i][1], rows[i][2]);
    }
}

TEST(sensors_and_fan_ins_keep_their_ids)
{
    check_edit("after", "{'job':'a'}", "{'pipeline':'a'},{'job':'a','on':'ended'}", "64 0");
    check_edit("after", "{'job':['a','b']}", "{'job':'c'},{'jobs':['a','b']}", "64 0");
    check_edit("sensors", "{'mqtt':'a','when':'value>1'},{'mqtt':'b','when':'value>1'}",
               "{'mqtt':'b','when':'value>2'}", "1");
}
