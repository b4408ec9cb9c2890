/*
 * What foreign registries and people say: URLs, challenges, tokens, credentials, upstreams.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/image/origin.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

TEST(urls)
{
    static const struct {
        const char *text, *host, *path;
        bool https;
        uint16_t port;
    } good[] = {
        { "https://reg.example", "reg.example", "/", true, 443 },
        { "http://127.0.0.1:5000/a/b?c=d", "127.0.0.1", "/a/b?c=d", false, 5000 },
        { "http://[::1]:80/x", "::1", "/x", false, 80 },
        { "https://h?x=1", "h", "/?x=1", true, 443 },
    };
    static const char *const bad[] = {
        "",           "ftp://x",       "//x/y",          "http://",         "http://:80/",
        "http://u@h", "http://h:0/",   "http://h:65536", "http://h:80x/",   "http://[::1/",
        "http://h/ ", "http://h/#x",   "http://h/\x80",  "http://[::1]x/y", "http://h\\x/",
        "http://h\n", "http://%41.x/",
    };
    struct image_url url;
    for (size_t i = 0; i < ARRAY_LEN(good); i++) {
        assert_int_equal(image_url_parse(str_of(good[i].text), &url, NULL), 0);
        assert_string_equal(url.host, good[i].host);
        assert_string_equal(url.path, good[i].path);
        assert_int_equal(url.https, good[i].https);
        assert_int_equal(url.port, good[i].port);
    }
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(image_url_parse(str_of(bad[i]), &url, NULL), -EINVAL);
    }
}

/* RFC 3986, 5.4, as far as it concerns http and https. */
TEST(redirects)
{
    static const struct {
        const char *location, *host, *path;
    } good[] = {
        { "g", "a", "/b/c/g" },
        { "./g", "a", "/b/c/g" },
        { "g/", "a", "/b/c/g/" },
        { "/g", "a", "/g" },
        { "//g", "g", "/" },
        { "?y", "a", "/b/c/d;p?y" },
        { "g?y", "a", "/b/c/g?y" },
        { "g?y#s", "a", "/b/c/g?y" },
        { "/g#s", "a", "/g" },
        { ".", "a", "/b/c/" },
        { "..", "a", "/b/" },
        { "../g", "a", "/b/g" },
        { "../..", "a", "/" },
        { "../../g", "a", "/g" },
        { "../../../g", "a", "/g" },
        { "/./g", "a", "/g" },
        { "/../g", "a", "/g" },
        { "g.", "a", "/b/c/g." },
        { "..g", "a", "/b/c/..g" },
        { "./g/.", "a", "/b/c/g/" },
        { "g/../h", "a", "/b/c/h" },
        { "g?y/../x", "a", "/b/c/g?y/../x" },
        { "/v2/x/blobs/sha256:1", "a", "/v2/x/blobs/sha256:1" },
        { "http://o:2/z#s", "o", "/z" },
    };
    static const char *const bad[] = { "", "#s", "g:h", "ftp://x/", "a b", "//u@h/", "http://" };
    struct image_url base;
    struct image_url url;
    assert_int_equal(image_url_parse(STR("http://a:1/b/c/d;p?q"), &base, NULL), 0);
    for (size_t i = 0; i < ARRAY_LEN(good); i++) {
        url = base;
        assert_int_equal(image_url_follow(&url, str_of(good[i].location), &url, NULL), 0);
        assert_string_equal(url.host, good[i].host);
        assert_string_equal(url.path, good[i].path);
        assert_int_equal(url.port, url.host[0] == 'a' ? 1 : url.host[0] == 'o' ? 2 : 80);
    }
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(image_url_follow(&base, str_of(bad[i]), &url, NULL), -EINVAL);
    }
    assert_int_equal(image_url_parse(STR("https://a/b"), &base, NULL), 0);
    assert_int_equal(image_url_follow(&base, STR("//g/x"), &url, NULL), 0);
    assert_true(url.https && url.port == 443);
}

TEST(challenges)
{
    struct image_challenge c;
    image_challenge_parse(STR("Bearer realm=\"https://auth/token\",service=\"reg\", "
                              "scope=\"repository:a/b:pull,push\",error=\"x\""),
                          &c);
    assert_int_equal(c.scheme, IMAGE_AUTH_BEARER);
    assert_string_equal(c.realm, "https://auth/token");
    assert_string_equal(c.service, "reg");
    assert_string_equal(c.scope, "repository:a/b:pull,push");
    image_challenge_parse(STR("basic Realm = \"quo\\\"ted\""), &c);
    assert_int_equal(c.scheme, IMAGE_AUTH_BASIC);
    assert_string_equal(c.realm, "quo\"ted");
    image_challenge_parse(STR("Negotiate, Digest realm=\"x\", nonce=a, Basic realm=y"), &c);
    assert_int_equal(c.scheme, IMAGE_AUTH_BASIC);
    assert_string_equal(c.realm, "y");
    static const char *const none[] = { "", "Digest x=y", "Bearer realm=\"open", ", ,", "=", "\"" };
    for (size_t i = 0; i < ARRAY_LEN(none); i++) {
        image_challenge_parse(str_of(none[i]), &c);
        assert_int_equal(c.scheme, IMAGE_AUTH_NONE);
    }
    char longer[4096];
    memset(longer, 'x', sizeof(longer));
    memcpy(longer, "Bearer realm=\"", 14);
    longer[sizeof(longer) - 1] = '"';
    image_challenge_parse((struct str){ longer, sizeof(longer) }, &c);
    assert_int_equal(c.scheme, IMAGE_AUTH_NONE);
}

TEST(tokens)
{
    struct image_challenge c = { .scheme = IMAGE_AUTH_BEARER };
    struct image_url url;
    char token[IMAGE_SECRET_MAX];
    snprintf(c.realm, sizeof(c.realm), "https://auth/t?x=1");
    snprintf(c.service, sizeof(c.service), "a b");
    assert_int_equal(image_token_url(&c, "lib/x", "jo&e", &url, NULL), 0);
    assert_string_equal(url.path,
                        "/t?x=1&account=jo%26e&service=a%20b&scope=repository%3Alib%2Fx%3Apull");
    c.service[0] = '\0';
    snprintf(c.scope, sizeof(c.scope), "s");
    snprintf(c.realm, sizeof(c.realm), "https://auth");
    assert_int_equal(image_token_url(&c, "lib/x", NULL, &url, NULL), 0);
    assert_string_equal(url.path, "/?scope=s");
    c.realm[0] = 'x';
    assert_int_equal(image_token_url(&c, "lib/x", NULL, &url, NULL), -EINVAL);
    assert_int_equal(image_token_parse(STR("{\"access_token\":\"t.1\",\"x\":1}"), token, NULL), 0);
    assert_string_equal(token, "t.1");
    assert_int_equal(
        image_token_parse(STR("{\"token\":\"\",\"access_token\":\"t.2\"}"), token, NULL), 0);
    assert_string_equal(token, "t.2");
    static const char *const bad[] = { "",
                                       "{}",
                                       "[]",
                                       "{\"token\":1}",
                                       "{\"token\":\"\"}",
                                       "{\"token\":\"a\\nb\"}",
                                       "{\"token\":\"a b\"}" };
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(image_token_parse(str_of(bad[i]), token, NULL), -EINVAL);
    }
    AUTO_BUF struct buf form = BUF_INIT(300);
    image_token_form(&form, &c, "lib/x", "i&d");
    assert_string_equal(buf_cstr(&form),
                        "grant_type=refresh_token&client_id=agent&service=&scope=s&"
                        "refresh_token=i%26d");
    AUTO_BUF struct buf out = BUF_INIT(100);
    image_basic_header(&out, "Aladdin", "open sesame");
    assert_string_equal(buf_cstr(&out), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
}

TEST(whom_a_url_belongs_to)
{
    static const struct {
        const char *from, *to;
        bool same;
    } cases[] = {
        { "http://r/a", "http://R/b", true },    { "http://r", "https://r", true },
        { "https://r", "http://r", false },      { "http://r:5000", "https://r:5000", false },
        { "http://r:5000", "https://r", false }, { "https://r", "https://s", false },
        { "https://r:1", "https://r:2", false },
    };
    struct image_url a;
    struct image_url b;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(image_url_parse(str_of(cases[i].from), &a, NULL), 0);
        assert_int_equal(image_url_parse(str_of(cases[i].to), &b, NULL), 0);
        assert_int_equal(image_url_same(&a, &b), cases[i].same);
    }
}

/* What registries, token services and object stores say of a refusal. */
TEST(reasons)
{
    static const char *const cases[][2] = {
        { "{\"errors\":[{\"code\":\"TOOMANYREQUESTS\",\"message\":\"You have reached your pull rate "
          "limit.\"}]}",
          "You have reached your pull rate limit." },
        { "{\"errors\":[{\"code\":\"DENIED\",\"message\":\"\",\"detail\":{}}]}", "DENIED" },
        { "{\"details\":\"incorrect username or password\"}", "incorrect username or password" },
        { "{\"error\":\"invalid_grant\"}", "invalid_grant" },
        { "<?xml version=\"1.0\"?>\n<Error><Code>X</Code><Message>It does not match.</Message></Error>",
          "It does not match." },
        { " pull rate limit\n", "pull rate limit" },
        { "a\x1b[31mred\r\n\x7f\xc2\x9b", "a [31mred    " },
        { "caf\xc3\xa9 \xff x", "caf\xc3\xa9 " },
        { "<html><body>no</body></html>", "" },
        { "{\"errors\":[]}", "" },
        { "{\"errors\":", "" },
        { "", "" },
    };
    char said[IMAGE_REASON_CAP];
    char longer[1000];
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        image_reason_parse(str_of(cases[i][0]), said);
        assert_string_equal(said, cases[i][1]);
    }
    for (size_t i = 0; i < sizeof(longer); i++) {
        longer[i] = i % 2 != 0 ? '\xa9' : '\xc3'; /* cut between letters */
    }
    image_reason_parse((struct str){ longer, sizeof(longer) }, said);
    assert_int_equal(strlen(said), IMAGE_REASON_CAP - 2);
}

static char user[100]; /* or "token:" and an identity token */
static char password[100];

static int find_for(const char *text, const char *url, const char *repository)
{
    struct image_url to;
    struct image_login login = { 0 };
    struct err e = { 0 };
    assert_int_equal(image_url_parse(str_of(url), &to, NULL), 0);
    int r = image_credentials_find(str_of(text), &to, repository, &login, &e);
    assert_true(r == 0 || err_text(&e)[0] != '\0');
    if (r == 0) {
        snprintf(user, sizeof(user), "%s%s", login.identity != NULL ? "token:" : "",
                 login.identity != NULL ? login.identity : login.user);
        snprintf(password, sizeof(password), "%s", login.identity != NULL ? "" : login.password);
    }
    image_login_release(&login);
    return r;
}

static int find(const char *text, const char *url)
{
    return find_for(text, url, "any/thing");
}

TEST(credentials)
{
    static const char text[] =
        "{\"auths\":{\"reg:5000\":{\"auth\":\"am9lOnNlOmNyZXQ=\"},"
        "\"https://hub.example/v1/\":{\"username\":\"u\",\"password\":\"p\"},"
        "\"helper\":{},\"id\":{\"auth\":\"MDo=\",\"identitytoken\":\"x\"},"
        "\"said\":{\"username\":\"<token>\",\"password\":\"y\"},\"bad\":{\"auth\":\"!\"},"
        "\"none\":{\"auth\":\"am9l\"}},\"credsStore\":\"x\",\"credHelpers\":{\"cloud\":\"y\"}}";
    assert_int_equal(find(text, "http://reg:5000"), 0);
    assert_string_equal(user, "joe");
    assert_string_equal(password, "se:cret");
    assert_int_equal(find(text, "https://hub.example"), 0);
    assert_string_equal(password, "p");
    assert_int_equal(find(text, "https://reg"), -ENOENT);
    assert_int_equal(find(text, "https://hub.example:5000"), -ENOENT);
    assert_int_equal(find(text, "https://helper"), -ENOTSUP);
    assert_int_equal(find(text, "https://cloud"), -ENOTSUP);
    assert_int_equal(find(text, "https://id"), 0);
    assert_string_equal(user, "token:x");
    assert_int_equal(find(text, "https://said"), 0);
    assert_string_equal(user, "token:y");
    assert_int_equal(find(text, "https://bad"), -EINVAL);
    assert_int_equal(find(text, "https://none"), -EINVAL);
    assert_int_equal(find("{}", "https://x"), -ENOENT);
    assert_int_equal(find("[]", "https://x"), -EINVAL);
    assert_int_equal(find("{\"auths\":1}", "https://x"), -EINVAL);
}

/* podman keeps logins for parts of a registry: the longest path counts. Docker's URLs are for all
 * of it. */
TEST(credentials_by_path)
{
#define LOGIN(key, name) "\"" key "\":{\"username\":\"" name "\",\"password\":\"p\"}"
    static const char text[] =
        "{\"auths\":{" LOGIN("r/team-a", "a") "," LOGIN("r/team-b", "b") "," LOGIN(
            "r", "all") "," LOGIN("r/team-b/deep", "deep") "," LOGIN("q/x",
                                                                     "x") "," LOGIN("https://u/x/",
                                                                                    "url") "}}";
    static const char *const cases[][3] = {
        { "https://r", "team-b/x", "b" },    { "https://r", "team-b/deep/er", "deep" },
        { "https://r", "team-bb/x", "all" }, { "https://r", "x", "all" },
        { "https://r", "team-a", "a" },      { "https://q", "x/y", "x" },
        { "https://u", "y", "url" },
    };
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(find_for(text, cases[i][0], cases[i][1]), 0);
        assert_string_equal(user, cases[i][2]);
    }
    assert_int_equal(find_for(text, "https://q", "y"), -ENOENT);
    assert_int_equal(find_for(text, "https://q", NULL), 0); /* there is one, for some */
}

/* `docker login` names another host of Docker Hub's, and puts tokens beside the password. */
TEST(docker_hub)
{
    static const char text[] =
        "{\"auths\":{" LOGIN("https://one.docker.io/v1/access-token", "t") "," LOGIN(
            "https://one.docker.io/v1/", "joe") "," LOGIN("https://one.docker.io/v1/refresh-token",
                                                          "r") "}}";
    struct image_upstreams u;
    char name[IMAGE_NAME_MAX + 1];
    assert_int_equal(find(text, "https://two.docker.io"), 0);
    assert_string_equal(user, "joe");
    assert_int_equal(find(text, "https://docker.io.example"), -ENOENT);
    assert_int_equal(find(text, "https://notdocker.io"), -ENOENT);
    assert_int_equal(image_upstreams_parse(STR("hub=https://two.docker.io,"
                                               "*=http://cache:5000/hub|https://two.docker.io"),
                                           &u, NULL),
                     0);
    static const struct {
        size_t upstream, mirror;
        const char *here, *there;
    } names[] = {
        { 0, 0, "hub/busybox", "library/busybox" },
        { 0, 0, "hub/team/x", "team/x" },
        { 1, 0, "busybox", "hub/library/busybox" },
        { 1, 1, "busybox", "library/busybox" },
        { 1, 1, "library/busybox", "library/busybox" },
        { 1, 1, "docker.io/busybox", "library/busybox" },
        { 1, 1, "docker.io/team/x", "team/x" },
    };
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        const struct image_upstream *one = &u.v[names[i].upstream];
        assert_ptr_equal(image_upstreams_find(&u, names[i].here), one);
        assert_int_equal(image_upstream_name(one, names[i].mirror, names[i].here, name), 0);
        assert_string_equal(name, names[i].there);
    }
    image_upstreams_release(&u);
    /* The name of its images is no registry's. */
    assert_int_equal(image_upstreams_parse(STR("*=https://docker.io"), &u, NULL), 0);
    assert_string_equal(u.v[0].mirrors[0].host, "registry-1.docker.io");
    assert_int_equal(find(text, "https://registry-1.docker.io"), 0);
    assert_string_equal(user, "joe");
    image_upstreams_release(&u);
}

TEST(upstreams)
{
    struct image_upstreams u;
    char name[IMAGE_NAME_MAX + 1];
    assert_int_equal(image_upstreams_parse(STR("hub=https://a|http://m:5000/cache/ , "
                                               "lab/x = http://b/,*=http://c"),
                                           &u, NULL),
                     0);
    assert_int_equal(u.n, 3);
    const struct image_upstream *one = image_upstreams_find(&u, "hub/lib/redis");
    assert_ptr_equal(one, &u.v[0]);
    assert_int_equal(image_upstream_name(one, 0, "hub/lib/redis", name), 0);
    assert_string_equal(name, "lib/redis");
    assert_int_equal(image_upstream_name(one, 1, "hub/lib/redis", name), 0);
    assert_string_equal(name, "cache/lib/redis");
    assert_ptr_equal(image_upstreams_find(&u, "lab/x/y"), &u.v[1]);
    assert_ptr_equal(image_upstreams_find(&u, "lab/xy"), &u.v[2]);
    assert_int_equal(image_upstream_name(&u.v[2], 0, "lab/xy", name), 0);
    assert_string_equal(name, "lab/xy");
    image_upstreams_release(&u);
    assert_int_equal(image_upstreams_parse(STR(""), &u, NULL), 0);
    assert_null(image_upstreams_find(&u, "a"));
    static const char *const bad[] = {
        "x",   "x=",          "=http://a",          "X=http://a",
        "a=b", "a=http://b?", "a=http://b|ftp://c", "a=http://1|http://2|http://3|http://4|http://5"
    };
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_true(image_upstreams_parse(str_of(bad[i]), &u, NULL) < 0);
    }
}

/* A registry's own repositories, named by its host and port, are nobody else's. */
TEST(aliases)
{
    struct image_upstreams u;
    char alias[IMAGE_HOST_MAX + 8];
    char name[IMAGE_NAME_MAX + 1];
    assert_int_equal(image_upstreams_parse(STR("a=http://x/sub,*=http://One:5000/cache|https://two,"
                                               "six=http://[::1]:5000"),
                                           &u, NULL),
                     0);
    assert_int_equal(image_upstreams_alias(&u, STR("one"), 5000, alias), 0);
    assert_string_equal(alias, "one_5000");
    assert_int_equal(image_upstreams_alias(&u, STR("two"), 443, alias), 0);
    assert_int_equal(image_upstreams_alias(&u, STR("one"), 443, alias), -ENOENT);
    assert_int_equal(image_upstreams_alias(&u, STR("::1"), 5000, alias), -ENOENT);
    const struct image_upstream *all = image_upstreams_find(&u, "one_5000/lab/x");
    assert_ptr_equal(all, &u.v[1]);
    assert_int_equal(image_upstream_name(all, 0, "one_5000/lab/x", name), 0);
    assert_string_equal(name, "lab/x");
    assert_int_equal(image_upstream_name(all, 1, "one_5000/lab/x", name), -ENOENT);
    assert_int_equal(image_upstream_name(all, 0, "lab/x", name), 0);
    assert_string_equal(name, "cache/lab/x");
    assert_ptr_equal(image_upstreams_find(&u, "x_80/y"), &u.v[0]);
    image_upstreams_release(&u);
}
