/* Any bytes as CDI files and as a library: what comes out keeps the promises of the README. */
#include <errno.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

/* The last character of a path decides what the host has there. */
static int host_stat(void *arg, const char *path, uint32_t *ret_mode, uint64_t *ret_number)
{
    char last = path[strlen(path) - 1];
    *ret_mode = last == 't' ? S_IFSOCK : str_starts(str_of(path), "/dev") ? S_IFCHR : S_IFREG;
    *ret_number = (unsigned char)last;
    return last == 'x' ? -ENOENT : 0;
}

static int host_soname(void *arg, const char *path, char *dst, size_t cap)
{
    return str_copy(dst, cap, str_of(strrchr(path, '-')));
}

static size_t read_memory(void *arg, uint64_t offset, void *dst, size_t n)
{
    struct str part = str_slice(*(struct str *)arg, (size_t)offset, n);
    if (part.n != 0) {
        memcpy(dst, part.p, part.n);
    }
    return part.n;
}

static void check_path(const struct json *path)
{
    char clean[CDI_PATH_CAP];
    INSIST(hardware_cdi_path(path->u.s, clean) == NULL && str_eqs(path->u.s, clean));
}

static void check_device(const struct json *d)
{
    static const char *const lists[] = { "nodes", "mounts", "links" };
    size_t names = json_get(d, "names")->count;

    INSIST(names >= 1 && names <= HARDWARE_CDI_NAMES_MAX && json_get(d, "env") != NULL);
    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        JSON_EACH (pair, json_get(d, lists[i])) {
            const struct json *at = json_get(pair, "at");
            check_path(at);
            check_path(i < 2 ? json_get(pair, "host") : at);
            INSIST(i != 0 || str_starts(at->u.s, "/dev/"));
            for (const struct json *other = pair->next; other != NULL; other = other->next) {
                INSIST(!str_eq(json_get(other, "at")->u.s, at->u.s));
            }
        }
    }
    JSON_EACH (library, json_get(d, "libraries")) {
        const struct str name = json_slice(library, "at");
        INSIST(name.n != 0 && str_find(name, '/') < 0 && !str_among(name, ". .."));
        check_path(json_get(library, "target"));
    }
    JSON_EACH (folder, json_get(d, "folders")) {
        check_path(folder);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    static char yaml[] = "a.yaml";
    static char json[] = "a.json";
    const struct hardware_cdi_host host = { host_stat, host_soname, NULL };
    const struct json_limits limits = { .nodes_max = 1 << 22 };
    struct str rest = { (const char *)data, n };
    struct hardware_cdi c = { .len = 0 };
    AUTO_BUF struct buf out = BUF_INIT(1 << 28);
    AUTO_JSON struct json_doc *doc = NULL;
    char soname[CDI_SONAME_CAP];
    struct json_w w;
    struct str text;

    (void)hardware_cdi_soname(&(struct cdi_bytes){ read_memory, &rest }, soname, sizeof soname);
    /* A '~' divides the files, and two files share a directory. */
    for (; c.len < 4 && str_split(&rest, '~', &text); c.len++) {
        c.texts[c.len] = (struct cdi_text){ .path = str_starts(text, "{") ? json : yaml,
                                            .dir = c.len / 2,
                                            .text = text };
    }
    json_w_init(&w, &out, false);
    json_w_obj(&w);
    INSIST(hardware_cdi_report(&c, &host, rest, "a/b=1,2", &w, NULL) == 0);
    json_w_end(&w);
    INSIST(json_parse(out.data, out.len, &limits, &doc, NULL) == 0);
    JSON_EACH (d, json_get(json_root(doc), "devices")) {
        check_device(d);
    }
    return 0;
}
