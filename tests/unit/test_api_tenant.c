/* The rules for tenants. tests/system/test_tenants.py tries them on a cluster. */
#include <string.h>

#include "agent/api/api_tenant.h"
#include "tests/lib/cases.h"

#define HEX "000000000000000000000000000000000000000000000000000000000000000"

TEST(rules_fit_the_reach)
{
    for (size_t i = 0; i < api_routes_len; i++) {
        const struct api_route *r = &api_routes[i];
        const enum api_tenant_rule rule = r->tenant;
        /* Runs are looked up by the route's reach, whatever the rule says. */
        assert_true(r->reach != API_REACH_RUN || rule == API_TENANT_LOOKED_UP);
        assert_true(r->reach != API_REACH_JOB || rule == API_TENANT_NAMED);
        assert_true(rule != API_TENANT_COMMON || r->reach == API_REACH_ANY);
    }
}

static bool may(const char *prefix, const char *method, const char *path)
{
    struct api_match m;

    assert_int_equal(api_route_find(str_of(method), str_of(path), &m), API_FOUND);
    return api_tenant_may(prefix, m.route, str_of(m.param), STR(""));
}

TEST(names)
{
    assert_true(may("a-", "POST", "/v1/triggers/fire/a-job/hook"));
    assert_false(may("a/", "POST", "/v1/triggers/fire/a/hook"));
    assert_true(may("a/", "DELETE", "/v1/images/a/tool"));
    assert_false(may("a-", "DELETE", "/v1/images/a-host:1/b-tool"));
    assert_true(token_tenant_clash("team1", "team10-") && token_tenant_clash("team10-", "team1"));
    assert_false(token_tenant_clash("team1", "team1") || token_tenant_clash("team-", "team-ci-"));
    assert_false(token_tenant_clash("team1-", "team10-"));
}

TEST(no_pattern_shares_another_tenants_images)
{
    AUTO_TOKEN_TABLE struct token_table *tokens = NULL;
    AUTO_BUF struct buf line = BUF_INIT(1024);

    assert_int_equal(token_table_parse("t",
                                       STR("b read tenant=b- sha256:" HEX "1\n"
                                           "c read prefix=c- sha256:" HEX "2\n"),
                                       &tokens, NULL),
                     0);
    token_line_write(&line, token_table_at(tokens, 0));
    assert_string_equal(buf_cstr(&line), "b read tenant=b- sha256:" HEX "1\n");
    struct api_tenant t = { "a-", "hub/*,busybox", tokens };
    assert_true(api_tenant_has_image(&t, STR("a-x")) && api_tenant_has_image(&t, STR("hub/x/y")));
    assert_true(api_tenant_has_image(&t, STR("busybox")));
    assert_false(api_tenant_has_image(&t, STR("busybox2")));
    t.shared = "*";
    assert_true(api_tenant_has_image(&t, STR("c-x")));
    assert_false(api_tenant_has_image(&t, STR("b-x")));
}

TEST(an_answer_that_cannot_be_read_is_not_passed_on)
{
    const struct api_tenant t = { .prefix = "a-" };
    AUTO_BUF struct buf out = BUF_INIT(1024);

    api_tenant_show_node(&t, STR("{\"name\":\"n\",\"new\":\"b-job\"}"), &out);
    assert_string_equal(buf_cstr(&out), "{\"name\":\"n\",\"volumes\":[],\"caches\":[]}");
    api_tenant_show_secrets(&t, STR("{\"secrets\":["), &out);
    assert_int_not_equal(buf_error(&out), 0);
}
