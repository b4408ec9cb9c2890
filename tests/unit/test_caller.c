/* What an earlier document of a job had, and the present one lacks. */
#include <stdio.h>

#include "agent/base/caller.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static struct job *job_with(const char *members)
{
    char text[512];
    struct job *job = NULL;

    (void)snprintf(text, sizeof text, "{'name':'j','image':'i:1'%s%s}",
                   members[0] != '\0' ? "," : "", members);
    for (char *c = text; *c != '\0'; c++) {
        *c = *c == '\'' ? '"' : *c;
    }
    assert_int_equal(job_parse_stored(str_of(text), &job, NULL), 0);
    return job;
}

#define VOLUME(more) "'mounts':[{'volume':'v','at':'/v'" more "}]"

TEST(what_was_withdrawn_is_named)
{
    static const char *const mount = "its mount of the volume 'v'";
    const struct {
        const char *old, *now, *withdrawn; /* now NULL: the job is deleted */
    } cases[] = {
        { "", NULL, "" },
        { "'secrets':['a']", "'secrets':['b','a']", "" },
        { "'secrets':['a','b']", "'secrets':['a']", "the secret 'b'" },
        { "'secrets':['a']", NULL, "the secret 'a'" },
        { VOLUME(",'path':'a/b'"), VOLUME(",'path':'a'"), "" },
        { VOLUME(",'path':'ab'"), VOLUME(",'path':'a'"), mount },
        { VOLUME(""), VOLUME(",'read_only':true"), mount },
        { VOLUME(",'read_only':true"), VOLUME(""), "" },
        { "'mounts':[{'cache':'c','at':'/c','size':'8MiB'}]", "", "" },
        { "'devices':{'x.org/gpu':2}", "'devices':{'x.org/gpu':1}",
          "its devices of the kind 'x.org/gpu'" },
        { "'devices':{'x.org/gpu':1}", "'devices':{'x.org/gpu':2}", "" },
        { "'network':'host'", "'network':'nat'", "its network" },
        { "'network':'nat'", "'network':'nat','egress':['192.0.2.0/24']", "its network" },
        { "'network':'nat','egress':['192.0.2.0/24']", "'network':'nat'", "" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct job *old = job_with(cases[i].old);
        struct job *now = cases[i].now != NULL ? job_with(cases[i].now) : NULL;
        struct err e = { .code = 0 };
        const bool holds = caller_grants_hold(old, now, &e);
        assert_string_equal(err_text(&e), cases[i].withdrawn);
        assert_int_equal(holds, cases[i].withdrawn[0] == '\0');
        job_free(old);
        job_free(now);
    }
}
