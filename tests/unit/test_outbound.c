/* Proxies: their URLs, and which hosts are reached without them. */
#include <errno.h>
#include <string.h>

#include "common/insist.h"
#include "common/outbound.h"
#include "tests/lib/cases.h"

TEST(a_proxy_is_read_as_people_write_it)
{
    static const struct {
        const char *url, *host, *account;
        uint16_t port;
    } cases[] = {
        { "http://proxy.example:3128", "proxy.example", "", 3128 },
        { "HTTP://proxy.example:3128/ ", "proxy.example", "", 3128 },
        { "10.0.0.1:8080", "10.0.0.1", "", 8080 },
        { "http://proxy", "proxy", "", 80 },
        { "http://[fd00::1]:8080", "fd00::1", "", 8080 },
        { "http://CORP%5Cjoe:p%40ss+1@proxy:1", "proxy", "CORP\\joe:p@ss+1", 1 },
        { "http://joe:p@ss@proxy:1", "proxy", "joe:p@ss", 1 },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct outbound_proxy p;
        assert_int_equal(outbound_proxy_parse(str_of(cases[i].url), &p, NULL), 0);
        assert_string_equal(p.host, cases[i].host);
        assert_string_equal(p.account, cases[i].account);
        assert_int_equal(p.port, cases[i].port);
    }
}

TEST(a_bad_proxy_is_refused_without_showing_its_password)
{
    static const char *const urls[] = {
        "socks5://joe:hunter2@proxy:1080",
        "https://proxy:443",
        "http://joe:hunter2@",
        "http://joe:hunter2@proxy:0",
        "http://joe:hunter2%@p:1",
        "http://proxy:1/path",
        "http://pro\r\nxy:1",
        "http://[fd00::1:1",
    };

    for (size_t i = 0; i < ARRAY_LEN(urls); i++) {
        struct outbound_proxy p;
        struct err e = { .code = 0 };
        assert_int_equal(outbound_proxy_parse(str_of(urls[i]), &p, &e), -EINVAL);
        assert_null(strstr(err_text(&e), "hunter2"));
    }
}

TEST(no_proxy_names_domains_addresses_networks_and_ports)
{
    static const struct {
        const char *no_proxy, *host;
        bool is_direct;
    } cases[] = {
        { "", "example.org", false },
        { "", "localhost", true },
        { "", "127.0.0.53", true },
        { "", "::1", true },
        { "", "127.example.org", false },
        { "*", "example.org", true },
        { "a.org, Example.ORG", "www.example.org", true },
        { "a.org example.org", "example.org.", true },
        { ".example.org", "example.org", true },
        { "*.example.org", "a.b.example.org", true },
        { "example.org", "badexample.org", false },
        { "example.org:443", "example.org", true },
        { "example.org:5000", "example.org", false },
        { "10.0.0.0/8", "10.1.2.3", true },
        { "10.0.0.0/8", "11.1.2.3", false },
        { "10.77.9.5/24", "10.77.9.200", true },
        { "10.77.9.5/25", "10.77.9.200", false },
        { "10.77.9.5/33", "10.77.9.5", false },
        { "10.77.9.5", "10.77.9.4", false },
        { "fd00::1/64", "fd00::5", true },
        { "a00::/8", "10.1.2.3", false },
        { "a.org,\texample.org\tb.org", "example.org", true },
        { "2.3", "10.1.2.3", false },
        { "fd00::/8", "fd00::5", true },
        { "[fd00::5]:443", "fd00::5", true },
        { ",,.", "example.org", false },
    };
    static struct outbound o = { .tls = { .host = "proxy", .port = 1 } };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(str_copy(o.no_proxy, sizeof o.no_proxy, str_of(cases[i].no_proxy)), 0);
        assert_ptr_equal(outbound_proxy_for(&o, true, cases[i].host, 443),
                         cases[i].is_direct ? NULL : &o.tls);
        assert_null(outbound_proxy_for(&o, false, cases[i].host, 443));
    }
}
