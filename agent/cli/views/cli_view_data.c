/* Describes features, disks, volumes and devices as text, for the views of nodes and for the
 * doctor. */
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"

void cli_data_offered(struct buf *out, const struct json *node)
{
    const size_t from = out->len;
    unsigned usable = 0;

    for (const struct json *v = json_first(node, "volumes"); v != NULL; v = v->next) {
        const bool read_only = json_flag(v, "read_only");
        if (cli_json_null(v, "out")) {
            (void)buf_addf(out, "%s%s%s", out->len > from ? "," : "", json_text(v, "name"),
                           read_only ? "(ro)" : "");
        }
    }
    /* Devices of one kind are adjacent in the list, so write their count at the last of each kind.
     */
    for (const struct json *d = json_first(node, "devices"); d != NULL; d = d->next) {
        usable += cli_json_null(d, "out") ? 1 : 0;
        if (usable != 0 && !str_eq(json_slice(d, "kind"), json_slice(d->next, "kind"))) {
            (void)buf_addf(out, "%s%u*%s", out->len > from ? "," : "", usable,
                           json_text(d, "kind"));
            usable = 0;
        }
    }
}

void cli_data_device(struct buf *out, const struct json *device)
{
    struct str name = { NULL, 0 };

    (void)json_str(json_first(device, "names"), &name);
    (void)buf_addf(out, "%s=%.*s", json_text(device, "kind"), STR_ARG(name));
}

void cli_data_each_out(const struct json *node, void (*fn)(void *arg, struct str text), void *arg)
{
    AUTO_BUF struct buf b = BUF_INIT(8192);
    const struct json *disk = json_get(node, "disk");

    if (!cli_json_null(disk, "out")) {
        (void)buf_addf(&b, "runs get no disks and no caches: %s", json_text(disk, "out"));
        fn(arg, buf_str(&b));
    }
    for (const struct json *v = json_first(node, "volumes"); v != NULL; v = v->next) {
        if (!cli_json_null(v, "out")) {
            buf_reset(&b);
            (void)buf_addf(&b, "volume %s is unavailable: %s", json_text(v, "name"),
                           json_text(v, "out"));
            fn(arg, buf_str(&b));
        } else if (!cli_json_null(v, "warning")) {
            buf_reset(&b);
            (void)buf_addf(&b, "volume %s: %s", json_text(v, "name"), json_text(v, "warning"));
            fn(arg, buf_str(&b));
        }
    }
    for (const struct json *d = json_first(node, "devices"); d != NULL; d = d->next) {
        if (!cli_json_null(d, "out")) {
            buf_reset(&b);
            (void)buf_adds(&b, "device ");
            cli_data_device(&b, d);
            (void)buf_addf(&b, " is unavailable: %s", json_text(d, "out"));
            fn(arg, buf_str(&b));
        }
    }
    for (const struct json *p = json_first(node, "device_problems"); p != NULL; p = p->next) {
        buf_reset(&b);
        (void)buf_addf(&b, "%s has a problem: %s", json_text(p, "file"), json_text(p, "why"));
        fn(arg, buf_str(&b));
    }
}

void cli_text_features(struct buf *out, const struct json *node)
{
    static const struct {
        const char *nfd, *word;
    } wanted[] = {
        { "cpu-cpuid.AESNI", "aes" }, { "cpu-cpuid.AES", "aes" },        { "cpu-cpuid.SHA", "sha" },
        { "cpu-cpuid.AVX2", "avx2" }, { "cpu-cpuid.AVX512F", "avx512" }, { "cpu-rdt.", "rdt" },
    };
    const char *last = "";
    for (size_t i = 0; i < ARRAY_LEN(wanted); i++) {
        size_t n = strlen(wanted[i].nfd);
        bool family = wanted[i].nfd[n - 1] == '.';
        for (const struct json *cap = json_first(node, "capabilities"); cap != NULL;
             cap = cap->next) {
            struct str name = { NULL, 0 };
            if (json_str(cap, &name) && strcmp(last, wanted[i].word) != 0 &&
                (family ? str_starts(name, wanted[i].nfd) : str_eqs(name, wanted[i].nfd))) {
                last = wanted[i].word;
                (void)buf_addf(out, "%s%s", out->len > 0 ? "," : "", last);
            }
        }
    }
}
