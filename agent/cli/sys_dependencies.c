/* The versions of the linked libraries, as they report them. System updates do not patch a static
 * binary, so its operator needs a way to list them. */
#include <MQTTAsync.h>
#include <gnu/libc-version.h>
#include <http_parser.h>
#include <openssl/crypto.h>
#include <seccomp.h>
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>
#include <yajl/yajl_version.h>
#include <yaml.h>
#include <zlib.h>
#include <zstd.h>

#include "agent/cli/sys_cli.h"
#include "common/banned.h"
#include "common/loop/loop.h"
#include "common/version.h"

static const char *paho(void)
{
    for (const MQTTAsync_nameValue *v = MQTTAsync_getVersionInfo(); v->name != NULL; v++) {
        if (strcmp(v->name, "Version") == 0) {
            return v->value;
        }
    }
    return "unknown";
}

void cli_dependencies(void (*fn)(void *arg, const char *name, const char *version), void *arg)
{
    char text[3][24];
    const struct scmp_version *sc = seccomp_version();
    unsigned long http = http_parser_version();
    int json = yajl_version();
    (void)snprintf(text[0], sizeof(text[0]), "%lu.%lu.%lu", http >> 16, http >> 8 & 255,
                   http & 255);
    (void)snprintf(text[1], sizeof(text[1]), "%d.%d.%d", json / 10000, json / 100 % 100,
                   json % 100);
    (void)snprintf(text[2], sizeof(text[2]), "%u.%u.%u", sc != NULL ? sc->major : 0,
                   sc != NULL ? sc->minor : 0, sc != NULL ? sc->micro : 0);
    fn(arg, "glibc", gnu_get_libc_version());
    fn(arg, "http-parser", text[0]);
    fn(arg, "inih", version_inih); /* inih has no version function: recorded at build time */
    fn(arg, "libarchive", "none"); /* not linked; listed for programs that look the name up */
    fn(arg, "libseccomp", text[2]);
    fn(arg, "libuv", loop_uv_version());
    fn(arg, "libyaml", yaml_get_version_string());
    fn(arg, "openssl", OpenSSL_version(OPENSSL_VERSION_STRING));
    fn(arg, "paho-mqtt", paho());
    fn(arg, "sqlite", sqlite3_libversion());
    fn(arg, "yajl", text[1]);
    fn(arg, "zlib", zlibVersion());
    fn(arg, "zstd", ZSTD_versionString());
}
