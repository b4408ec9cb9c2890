/* CDI files into devices: on a host that the test makes up, and then with real files. */
#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/hardware/cdi_internal.h"
#include "agent/hardware/sys_cdi.h"
#include "common/insist.h"
#include "common/sys/sys.h"
#include "tests/lib/cases.h"

#define HEAD "cdiVersion: 0.6.0\nkind: v.com/gpu\n"
#define DEVICE(name, nodes) "- {name: '" name "', containerEdits: {deviceNodes: [" nodes "]}}\n"
#define NODE(name) "{path: /dev/" name "},"
#define MOUNT(path) "{hostPath: " path ", containerPath: " path ", options: [ro, bind]},"
#define HOOK(args) \
    "{hookName: createContainer, path: /bin/nvidia-cdi-hook, args: [nvidia-cdi-hook, " args "]},"
#define CAP(n) NODE("nvidia-caps/cap" #n)

/* ---- a host whose paths say what they are ---- */

static int fake_stat(void *arg, const char *path, uint32_t *ret_mode, uint64_t *ret_number)
{
    if (strstr(path, "gone") != NULL) {
        return -ENOENT;
    }
    if (strstr(path, "secret") != NULL) {
        return -EACCES;
    }
    *ret_mode = strstr(path, "listens") != NULL     ? S_IFSOCK
                : strstr(path, "folder") != NULL    ? S_IFDIR
                : strstr(path, "disk") != NULL      ? S_IFBLK
                : str_starts(str_of(path), "/dev/") ? S_IFCHR
                                                    : S_IFREG;
    /* Nodes with the same last part have the same number. */
    const char *name = strrchr(path, '/');
    *ret_number = map_hash(1, 2, name, strlen(name)) >> 32;
    return 0;
}

/* libx.so.550 has the SONAME libx.so.1, unless it is a 32-bit library. */
static int fake_soname(void *arg, const char *path, char *dst, size_t cap)
{
    struct str name = str_of(strrchr(path, '/') + 1);
    if (str_starts(name, "libodd")) {
        return str_copy(dst, cap, STR("../../etc/passwd"));
    }
    if (str_ends(name, ".550") && strstr(path, "lib32") == NULL) {
        (void)snprintf(dst, cap, "%.*s.1", (int)name.n - 4, name.p);
        return 0;
    }
    return str_starts(name, "libself") ? str_copy(dst, cap, name) : -ENOENT;
}

static const struct hardware_cdi_host fake = { fake_stat, fake_soname, NULL };

static struct hardware_cdi files;
static char paths[CDI_TEXTS_MAX][64];
static struct json_doc *answer;
static struct buf shown;
static char root[64];

static void add(size_t dir, const char *name, const char *text)
{
    size_t i = files.len++;
    (void)snprintf(paths[i], sizeof paths[i], "/%zu/%s", dir, name);
    files.texts[i] = (struct cdi_text){ .path = paths[i], .dir = dir, .text = str_of(text) };
}

/* With `real`, the files come from hardware_cdi_read() and the host is this machine. */
static int write_into(struct buf *out, const struct hardware_cdi *real, const char *unhealthy,
                      const char *kept)
{
    struct json_w w;
    json_w_init(&w, out, false);
    json_w_obj(&w);
    int rc = real != NULL ? hardware_cdi_write(real, str_of(unhealthy), kept, &w, NULL)
                          : hardware_cdi_report(&files, &fake, str_of(unhealthy), kept, &w, NULL);
    json_w_end(&w);
    return rc != 0 ? rc : buf_error(out);
}

static void report(const struct hardware_cdi *real, const char *unhealthy, const char *kept)
{
    AUTO_BUF struct buf out = BUF_INIT(1 << 24);
    answer = json_free(answer);
    assert_int_equal(write_into(&out, real, unhealthy, kept), 0);
    assert_int_equal(json_parse(out.data, out.len, NULL, &answer, NULL), 0);
}

static void one_file(const char *name, const char *text)
{
    files.len = 0;
    add(0, name, text);
    report(NULL, NULL, NULL);
}

static const struct json *devices(void)
{
    return json_get(json_root(answer), "devices");
}

static const struct json *problems(void)
{
    return json_get(json_root(answer), "device_problems");
}

/* Returns a member of the nth device as JSON without quotes; "" when it is missing. */
static const char *member(size_t nth, const char *key)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 20);
    const struct json *v = json_get(json_at(devices(), nth), key);
    struct json_w w;

    assert_true(nth < devices()->count);
    buf_reset(&shown);
    json_w_init(&w, &b, false);
    if (v != NULL) {
        json_w_value(&w, v);
    }
    for (size_t i = 0; i < b.len; i++) {
        if (b.data[i] != '"') {
            (void)buf_addc(&shown, b.data[i]);
        }
    }
    return buf_cstr(&shown);
}

/* Returns all devices as "a,0,all b,1,all!", where '!' marks one that is out. */
static const char *names(void)
{
    buf_reset(&shown);
    JSON_EACH (d, devices()) {
        JSON_EACH (name, json_get(d, "names")) {
            (void)buf_addf(&shown, "%s%s", name->u.s.p, name->next != NULL ? "," : "");
        }
        (void)buf_adds(&shown, json_get(d, "out") != NULL ? "!" : "");
        (void)buf_adds(&shown, d->next != NULL ? " " : "");
    }
    return buf_cstr(&shown);
}

static void says(const char *text, const char *part)
{
    if (strstr(text, part) == NULL) {
        fail_msg("got '%s', want '%s'", text, part);
    }
}

static void problem_says(size_t nth, const char *file, const char *part)
{
    if (nth >= problems()->count) {
        fail_msg("no problem says '%s'", part);
    }
    says(json_get(json_at(problems(), nth), "why")->u.s.p, part);
    says(json_get(json_at(problems(), nth), "file")->u.s.p, file);
}

/* Reports on a file with one device that has these edits. */
static void with_edits(const char *edits)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 20);
    (void)buf_addf(&b, HEAD "devices:\n- {name: a, containerEdits: {%s}}", edits);
    one_file("a.yaml", buf_cstr(&b));
    files.len = 0;
    if (devices()->count != 1) {
        problem_says(0, "", edits);
    }
}

static int set_up(void **state)
{
    files.len = 0;
    buf_init(&shown, 1 << 20);
    (void)snprintf(root, sizeof root, "/tmp/test_cdi.XXXXXX");
    return mkdtemp(root) != NULL ? 0 : -1;
}

static int tear_down(void **state)
{
    answer = json_free(answer);
    buf_release(&shown);
    return sys_remove_tree(AT_FDCWD, root, NULL);
}

#define CASE(name) TEST_BETWEEN(name, set_up, tear_down)

/* ---- counting ---- */

/* clang-format off */
static const char seven_names[] =
    HEAD
    "containerEdits:\n"
    "  deviceNodes: [" NODE("ctl") "]\n"
    "  env: [VISIBLE=void]\n"
    "  mounts: [" MOUNT("/lib/libcuda.so.550") "]\n"
    "  hooks: [" HOOK("update-ldcache, --folder, /lib") "]\n"
    "devices:\n"
    DEVICE("0", NODE("gpu0"))
    DEVICE("1", NODE("gpu1"))
    DEVICE("2:0", NODE("gpu2") CAP(1) CAP(2))
    DEVICE("2:1", NODE("gpu2") CAP(3) CAP(4))
    DEVICE("GPU-a", NODE("gpu0"))
    DEVICE("GPU-b", NODE("gpu1"))
    DEVICE("all", NODE("gpu0") NODE("gpu1") NODE("gpu2") CAP(1) CAP(2) CAP(3) CAP(4));

static const struct {
    const char *devices, *want;
} counts[] = {
    /* "all" is never the canonical name beside another one. */
    { DEVICE("all", NODE("a")) DEVICE("0", NODE("a")), "0,all" },
    { DEVICE("all", NODE("a")), "all" },
    /* The number counts, not the path, the order or a repetition. */
    { DEVICE("0", NODE("a") NODE("b")) DEVICE("x", NODE("b") NODE("by-id/a") NODE("a")), "x,0" },
    /* A second name, or a sum, is dropped when a job would not get one of its nodes. */
    { DEVICE("0", NODE("a") NODE("b")) DEVICE("x", NODE("b") NODE("by-id/a") NODE("b")), "x" },
    { DEVICE("0", NODE("a")) DEVICE("more", NODE("a") NODE("b")), "0" },
    /* A node that each device lists does not join them. */
    { DEVICE("0", NODE("a") NODE("kfd")) DEVICE("1", NODE("b") NODE("kfd"))
      DEVICE("all", NODE("a") NODE("b") NODE("kfd")), "0,all 1,all" },
    /* A node of the whole file does not count. */
    { DEVICE("0", NODE("a") NODE("ctl")) DEVICE("x", NODE("a")) DEVICE("y", NODE("ctl")), "x,0 y" },
    { DEVICE("pair", NODE("a") NODE("b")) DEVICE("0", NODE("a")) DEVICE("1", NODE("b"))
      DEVICE("2", NODE("c")), "0,pair 1,pair 2" },
    /* Devices without nodes count by name. */
    { DEVICE("x", "") DEVICE("y", "") DEVICE("all", ""), "x,all y,all" },
    /* Devices whose nodes are gone stay apart. */
    { DEVICE("0", NODE("gone0")) DEVICE("1", NODE("gone1")) DEVICE("2", NODE("a"))
      DEVICE("x", NODE("gone0")) DEVICE("all", NODE("gone0") NODE("gone1") NODE("a")),
      "x,0,all! 1,all! 2,all" },
    /* A card that is listed beside its slices gives way to them. */
    { DEVICE("0", NODE("a")) DEVICE("0:0", NODE("a") CAP(1)) DEVICE("MIG-x", NODE("a") CAP(1))
      DEVICE("0:1", NODE("a") CAP(2)) DEVICE("all", NODE("a") CAP(1) CAP(2)),
      "0! MIG-x,0:0,all 0:1,all" },
    { DEVICE("0", NODE("a") NODE("card")) DEVICE("0:0", NODE("a") CAP(1)), "0! 0:0" },
};
/* clang-format on */

CASE(seven_names_are_four_devices)
{
    one_file("a.yaml", seven_names);
    assert_string_equal(names(), "GPU-a,0,all GPU-b,1,all 2:0,all 2:1,all");
    assert_int_equal(problems()->count, 0);
    assert_string_equal(member(1, "kind"), "v.com/gpu");
    assert_string_equal(member(1, "nodes"),
                        "[{host:/dev/ctl,at:/dev/ctl},{host:/dev/gpu1,at:/dev/gpu1}]");
    assert_string_equal(member(3, "links"), "[{target:libcuda.so.550,at:/lib/libcuda.so.1}]");
    assert_string_equal(member(3, "env"), "[VISIBLE=void]");
}

CASE(sets_of_nodes_decide_what_a_device_is)
{
    for (size_t i = 0; i < ARRAY_LEN(counts); i++) {
        char text[2048];
        (void)snprintf(text, sizeof text,
                       HEAD "containerEdits: {deviceNodes: [" NODE("ctl") "]}\ndevices:\n%s",
                       counts[i].devices);
        one_file("a.yml", text);
        assert_string_equal(names(), counts[i].want);
    }
}

CASE(the_operator_takes_devices_out)
{
    add(0, "a.yaml", seven_names);
    report(NULL, "\n# a remark\n v.com/gpu=0\r\nother.com/gpu=1\n", "x, 2:1");
    assert_string_equal(names(), "GPU-a,0,all! GPU-b,1,all 2:0,all 2:1,all!");
    says(member(0, "out"), "devices.unhealthy lists the device as '0'");
    says(member(3, "out"), "devices.not excludes the device as '2:1'");
    report(NULL, NULL, "v.com/gpu=all");
    assert_string_equal(names(), "GPU-a,0,all! GPU-b,1,all! 2:0,all! 2:1,all!");
}

/* ---- edits ---- */

/* clang-format off */
static const struct {
    const char *edits, *key, *want;
} usable[] = {
    { "", "nodes", "[]" }, { "", "mounts", "[]" }, { "", "links", "[]" }, { "", "env", "[]" },
    { "", "folders", "[]" }, { "", "warning", "" }, { "", "libraries", "[]" },
    { "", "cuda_compat", "" }, { "", "egl_profile", "" }, { "", "overlaps", "[]" },
    { "deviceNodes: [{path: /dev/a, permissions: rm}]", "nodes", "[{host:/dev/a,at:/dev/a,no_write:true}]" },
    { "deviceNodes: [{path: /dev/a, permissions: none}]", "nodes",
      "[{host:/dev/a,at:/dev/a,no_read:true,no_write:true}]" },
    { "mounts: [{hostPath: /folder, containerPath: /b, options: [rbind, rprivate, nosuid, noexec]}]",
      "mounts", "[{host:/folder,at:/b,no_exec:true,recursive:true}]" },
    { "mounts: [" MOUNT("/run/gone/socket") "]", "warning",
      "a socket that its CDI file mounts is missing: start the daemon that makes it" },
    { "deviceNodes: [{path: /dev//dri/./a/, hostPath: /dev/b, type: c, major: 1, minor: 2, "
      "fileMode: 384, permissions: rw, uid: 5, gid: 6}]", "nodes", "[{host:/dev/b,at:/dev/dri/a}]" },
    { "mounts: [{hostPath: /a, containerPath: /b}, " MOUNT("/run/listens") MOUNT("/run/gone/socket")
      "]", "mounts", "[{host:/a,at:/b},{host:/run/listens,at:/run/listens,no_write:true}]" },
    { "mounts: [" MOUNT("/dev/by-path/a") "]", "nodes", "[{host:/dev/by-path/a,at:/dev/by-path/a}]" },
    { "mounts: [" MOUNT("/dev/folder") "]", "mounts", "[{host:/dev/folder,at:/dev/folder,no_write:true}]" },
    { "env: [A=1, AB=, A=2=3]", "env", "[A=2=3,AB=]" },
    { "additionalGIDs: [44], intelRdt: {}, netDevices: [], hooks: null", "env", "[]" },
    { "hooks: [" HOOK("create-symlinks, --link, '../c::/dev/by-path/0:1', '--link=a::/b'") "]",
      "links", "[{target:../c,at:/dev/by-path/0:1},{target:a,at:/b}]" },
    { "hooks: [{hookName: createContainer, path: /x/nvidia-ctk, args: [nvidia-ctk, --debug, hook, "
      "create-symlinks, --link, 'a::/b']}]", "links", "[{target:a,at:/b}]" },
    { "mounts: [" MOUNT("/b") "], hooks: [" HOOK("create-symlinks, --link, 'a::/b'") "]",
      "links", "[]" },
    /* Only a folder that the file mounts as a whole goes on the path. */
    { "mounts: [" MOUNT("/folder") "], hooks: [" HOOK("update-ldcache, --ldconfig-path, /x, "
      "--folder, /folder/, --folder=/usr/lib, --folder=/folder/b, --folder=/folder") "]",
      "folders", "[/folder,/folder/b]" },
    { "mounts: [" MOUNT("/lib32/liba.so.550") MOUNT("/a/liba.so.550") MOUNT("/a/libnone.so")
      MOUNT("/b/libb.so.550") "], hooks: [" HOOK("create-symlinks, '--link=liba.so.1::/lib32/liba.so'")
      HOOK("update-ldcache, --folder, /lib32, --folder, /a") "]", "libraries",
      "[{target:/a/liba.so.1,at:liba.so.1},{target:/a/liba.so.550,at:liba.so.550},"
      "{target:/a/libnone.so,at:libnone.so},{target:/a/liba.so.1,at:liba.so}]" },
    { "hooks: [" HOOK("enable-cuda-compat, --host-driver-version=550.54.15") "]", "cuda_compat",
      "{folder:/usr/local/cuda/compat,driver_major:550}" },
    { "hooks: [" HOOK("enable-cuda-compat, --host-driver-version, '540', --cuda-compat-container-root=/c")
      "]", "cuda_compat", "{folder:/c,driver_major:540}" },
    { "hooks: [" HOOK("enable-cuda-compat") "]", "cuda_compat", "" },
    { "mounts: [" MOUNT("/a/liba.so.550") MOUNT("/a/b/libb.so.550") MOUNT("/a/libself.so.2")
      MOUNT("/a/libnone.so") MOUNT("/a/libodd.so") MOUNT("/a/tool.550") "], hooks: ["
      HOOK("update-ldcache, --folder, /a") "]", "links", "[{target:liba.so.550,at:/a/liba.so.1}]" },
    { "mounts: [" MOUNT("/a/liba.so.550") "], hooks: [" HOOK("update-ldcache") "]",
      "links", "[{target:liba.so.550,at:/a/liba.so.1}]" },
    { "mounts: [" MOUNT("/a/liba.so.550") "]", "links", "[]" },
    { "mounts: [" MOUNT("/a/liba.so.550") "], hooks: [" HOOK("update-ldcache, --folder, /a")
      HOOK("create-symlinks, --link, 'x::/a/liba.so.1'") "]", "links", "[{target:x,at:/a/liba.so.1}]" },
    { "hooks: [" HOOK("chmod, --mode, '755', --path, /dev/dri") HOOK("update-application-profile")
      HOOK("disable-device-node-modification") "]", "egl_profile", "true" },
};

static const struct {
    const char *edits, *why;
} unusable[] = {
    { "deviceNodes: [" NODE("gone") "]", "the node /dev/gone is missing" },
    { "deviceNodes: [{path: /dev/gone, type: c, major: 1, minor: 3}]", "is missing on the host" },
    { "deviceNodes: [" NODE("secret") "]", "cannot look at the node /dev/secret (EACCES)" },
    { "deviceNodes: [" NODE("disk") "]", "not a character device" },
    { "deviceNodes: [{path: /dev/a, type: b}]", "not a character device" },
    { "deviceNodes: [{path: /device/a, hostPath: /dev/a}]", "not below /dev" },
    { "deviceNodes: [{path: /dev, hostPath: /dev/a}]", "not below /dev" },
    { "deviceNodes: [" NODE("../etc/a") "]", "has '..'" },
    { "deviceNodes: [{path: dev/a}]", "not absolute" },
    { "deviceNodes: [{path: \"/dev/a\\nb\"}]", "'/dev/a?b' of a node has a control character" },
    { "mounts: [" MOUNT("/gone") "]", "the mount source /gone is missing" },
    { "mounts: [" MOUNT("/dev/disk") "]", "neither a file nor a directory" },
    { "mounts: [{hostPath: /a, containerPath: /.}]", "is the root directory" },
    { "mounts: [{hostPath: tmpfs, containerPath: /a, type: tmpfs}]", "the type 'tmpfs'" },
    { "mounts: [{hostPath: /a, containerPath: /a, options: [bind, rshared]}]", "the option 'rshared'" },
    { "mounts: [" MOUNT("/proc/driver/a") "]", "/proc/driver/a is reserved for the sandbox" },
    { "mounts: [{hostPath: /folder, containerPath: /etc}]", "/etc is reserved for the sandbox" },
    { "mounts: [{hostPath: /a, containerPath: /folder/a}, " MOUNT("/folder") "]",
      "/folder/a is inside the mount at /folder" },
    { "deviceNodes: [{path: /dev/a, permissions: rx}]", "unknown permissions 'rx'" },
    { "intelRdt: {closID: x}", "intelRdt" },
    { "hooks: [" HOOK("chmod, --mode, '700', --path, /dev/dri") "]", "--mode 700" },
    { "hooks: [" HOOK("enable-cuda-compat, --host-driver-version=new") "]", "'new' as the driver's" },
    { "hooks: [" HOOK("enable-cuda-compat, --host-cuda-version=13.2") "]", "--host-driver-version" },
    { "env: [A]", "NAME=value" },
    { "env: [=a]", "NAME=value" },
    { "netDevices: [{hostInterfaceName: eth1, name: eth0}]", "netDevices" },
    { "hooks: [{hookName: prestart, path: /bin/vendor, args: [vendor, chmod]}]", "'/bin/vendor'" },
    { "hooks: [{hookName: prestart, path: /bin/nvidia-ctk, args: [x, chmod]}]", "is unknown" },
    { "hooks: [{hookName: prestart, path: /bin/nvidia-cdi-hook}]", "is unknown" },
    { "hooks: [" HOOK("new-thing") "]", "'new-thing' of nvidia-cdi-hook" },
    { "hooks: [" HOOK("create-symlinks, --csv, /a") "]", "unknown argument '--csv'" },
    { "hooks: [" HOOK("create-symlinks, --link") "]", "no value for --link" },
    { "hooks: [" HOOK("create-symlinks, --link, /a") "]", "TARGET::LINK" },
    { "hooks: [" HOOK("create-symlinks, --link, 'a::/b/../c'") "]", "has '..'" },
    { "hooks: [" HOOK("update-ldcache, --folder, '/a:/b'") "]", "LD_LIBRARY_PATH" },
};
/* clang-format on */

CASE(edits_and_known_hooks_become_plain_steps)
{
    for (size_t i = 0; i < ARRAY_LEN(usable); i++) {
        with_edits(usable[i].edits);
        assert_string_equal(member(0, "out"), "");
        assert_string_equal(member(0, usable[i].key), usable[i].want);
    }
}

CASE(a_device_that_cannot_be_used_says_why)
{
    for (size_t i = 0; i < ARRAY_LEN(unusable); i++) {
        with_edits(unusable[i].edits);
        says(member(0, "out"), unusable[i].why);
        assert_int_equal(problems()->count, 0);
    }
}

CASE(own_edits_replace_common_ones)
{
    one_file("a.json", "{\"cdiVersion\": \"1.1.0\", \"kind\": \"v.com/gpu\",\n"
                       "\"annotations\": {\"a\": true}, \"containerEdits\": {\n"
                       "\t\"env\": [\"A=1\", \"B=1\"],\n"
                       "\t\"mounts\": [{\"hostPath\": \"/a\", \"containerPath\": \"/m\"}]},\n"
                       "\"devices\": [{\"name\": \"x\", \"containerEdits\": {\"env\": [\"A=2\"],\n"
                       "\t\"mounts\": [{\"hostPath\": \"/b\", \"containerPath\": \"/m\"}]}}]}");
    assert_string_equal(member(0, "env"), "[A=2,B=1]");
    assert_string_equal(member(0, "mounts"), "[{host:/b,at:/m}]");
}

CASE(a_name_whose_edits_would_be_lost_is_left_out)
{
    one_file(
        "a.yaml", HEAD
        "devices:\n"
        "- {name: x, containerEdits: {env: [A=1], deviceNodes: [" NODE(
            "a") "]}}\n"
                 "- {name: 0, containerEdits: {env: [A=1], deviceNodes: [" NODE(
                     "a") "]}}\n"
                          "- {name: y, containerEdits: {env: [A=2], deviceNodes: [" NODE(
                              "a") "]}}\n"
                                   "- {name: all, containerEdits: {mounts: [" MOUNT("/m") "]}}\n");
    assert_string_equal(names(), "x,0");
    assert_int_equal(problems()->count, 2);
    problem_says(0, "a.yaml", "'y' is left out: it stands for 'x', but differs in the field 'env'");
    problem_says(1, "a.yaml",
                 "'all' is left out: it stands for 'x', but differs in the field 'mounts'");
}

/* ---- several files ---- */

#define OTHER "cdiVersion: 0.6.0\nkind: w.com/x\n"
#define COMMON(nodes) "containerEdits: {deviceNodes: [" nodes "]}\n"

/* clang-format off */
static const struct {
    const char *first, *second, *want; /* want: what each device overlaps */
} cards[] = {
    { seven_names, OTHER COMMON(NODE("ctl")) "devices:\n" DEVICE("x", NODE("by-id/gpu1")),
      "[][w.com/x=x][][][v.com/gpu=GPU-b]" },
    /* A whole card overlaps all its slices, and a slice only itself. */
    { seven_names, OTHER "devices:\n" DEVICE("x", NODE("gpu2")),
      "[][][w.com/x=x][w.com/x=x][v.com/gpu=2:0,v.com/gpu=2:1]" },
    { seven_names, OTHER "devices:\n" DEVICE("x", NODE("gpu2") CAP(3) CAP(4)),
      "[][][][w.com/x=x][v.com/gpu=2:1]" },
    /* A node that all cards of a kind list is the driver's, in the other kind too. */
    { HEAD "devices:\n" DEVICE("0", NODE("kfd") NODE("a")) DEVICE("1", NODE("kfd") NODE("b")),
      OTHER "devices:\n" DEVICE("x", NODE("kfd") NODE("c")), "[][][]" },
    /* Names without nodes share the file's card with each other, but not with another kind. */
    { HEAD "devices:\n" DEVICE("0", NODE("a") NODE("b")),
      OTHER COMMON(NODE("a")) "devices: [{name: x}, {name: y}]",
      "[w.com/x=x,w.com/x=y][v.com/gpu=0][v.com/gpu=0]" },
    { HEAD "devices:\n" DEVICE("0", NODE("a") NODE("b")) DEVICE("1", NODE("b") NODE("c"))
      DEVICE("2", NODE("d")), OTHER "devices: []", "[v.com/gpu=1][v.com/gpu=0][]" },
};
/* clang-format on */

CASE(devices_with_a_node_in_common_are_one_card)
{
    for (size_t i = 0; i < ARRAY_LEN(cards); i++) {
        AUTO_BUF struct buf got = BUF_INIT(1024);
        files.len = 0;
        add(0, "a.yaml", cards[i].first);
        add(0, "b.yaml", cards[i].second);
        report(NULL, NULL, NULL);
        for (size_t k = 0; k < devices()->count; k++) {
            (void)buf_adds(&got, member(k, "overlaps"));
        }
        assert_string_equal(buf_cstr(&got), cards[i].want);
    }
}

CASE(a_card_is_out_under_all_its_kinds)
{
    add(0, "a.yaml", cards[0].first);
    add(0, "b.yaml", cards[0].second);
    report(NULL, "w.com/x=x", NULL);
    assert_string_equal(names(), "GPU-a,0,all GPU-b,1,all! 2:0,all 2:1,all x!");
    says(member(1, "out"), "devices.unhealthy lists the same card under another name, 'w.com/x=x'");
}

CASE(a_later_directory_wins)
{
    add(0, "a.yaml", HEAD "devices:\n" DEVICE("0", NODE("old")) DEVICE("GPU-a", NODE("a")));
    add(0, "b.yaml", HEAD "devices:\n" DEVICE("0", NODE("older")));
    add(1, "a.yaml", HEAD "containerEdits: {env: [NEW=1]}\ndevices:\n" DEVICE("0", NODE("a")));
    add(1, "b.yaml", "cdiVersion: 0.3.0\nkind: a.com/x\ndevices: [{name: 0}]");
    report(NULL, NULL, NULL);
    assert_string_equal(names(), "0 GPU-a,0");
    assert_string_equal(member(0, "kind"), "a.com/x");
    assert_string_equal(member(1, "env"), "[NEW=1]");
    assert_int_equal(problems()->count, 0);
}

CASE(a_name_in_two_files_of_one_directory_is_out)
{
    add(0, "a.yaml", HEAD "devices:\n" DEVICE("0", NODE("a")) DEVICE("all", NODE("a") NODE("b")));
    add(0, "b.yaml",
        HEAD "devices:\n" DEVICE("0", NODE("a")) DEVICE("1", NODE("b")) DEVICE("all", NODE("b")));
    report(NULL, NULL, NULL);
    assert_string_equal(names(), "0! 1");
    says(member(0, "out"), "/0/a.yaml and /0/b.yaml");
    problem_says(1, "/0/b.yaml", "/0/a.yaml has the name 'all' too");
}

CASE(a_bad_file_is_a_problem_and_leaves_the_others)
{
    static const char *const bad[][3] = {
        { "b.yaml", "", "is empty" },
        { "b.yaml", "# nothing\n", "is empty" },
        { "b.json", " \n", "is empty" },
        { "b.json", "\n{\n\"kind\" 1}", "line 3" },
        { "b.yaml", HEAD "devices:\n\t- name: a", "line 4" },
        { "b.yaml", "hello", "must hold an object" },
        { "b.json", "[]", "must hold an object" },
        { "b.yaml", HEAD "devices: []\n---\n" HEAD, "several YAML documents" },
        { "b.yaml", "kind: a/b\ndevices: []", "'cdiVersion' is missing" },
        { "b.yaml", "cdiVersion: 0.2.0", "'cdiVersion' is '0.2.0'" },
        { "b.yaml", "cdiVersion: 2.0.0\nnew: 1", "'cdiVersion' is '2.0.0'" },
        { "b.yaml", "cdiVersion: 1.0.0\nkind: gpu\ndevices: []", "'kind' is 'gpu'" },
        { "b.yaml", "cdiVersion: 1.0.0\nkind: a/b=c\ndevices: []", "'kind' is 'a/b=c'" },
        { "b.yaml", HEAD, "'devices' is missing" },
        { "b.yaml", HEAD "devices: {a: 1}", "'devices' is an object" },
        { "b.yaml", HEAD "devices: [null]", "'devices[0]' is" },
        { "b.yaml", HEAD "devices: []\nKind: a/b", "'Kind' appears twice" },
        { "b.yaml", HEAD "devices: [{name: 'a,b'}]", "'devices[0].name' is 'a,b'" },
        { "b.yaml", HEAD "devices: [{name: 0}, {name: '0'}]", "the name '0' twice" },
        { "b.yaml", HEAD "devices: []\ncontainerEdits: {env: [1]}", "'containerEdits.env[0]' is" },
        { "b.yaml", HEAD "devices:\n" DEVICE("a", NODE("a") "{path: /dev/b, mode: 1}"),
          "'devices[0].containerEdits.deviceNodes[1].mode' is unknown" },
    };
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        files.len = 0;
        add(0, "a.yaml", HEAD "devices: [{name: good}]");
        add(0, bad[i][0], bad[i][1]);
        report(NULL, NULL, NULL);
        assert_string_equal(names(), "good");
        assert_int_equal(problems()->count, 1);
        problem_says(0, bad[i][0], bad[i][2]);
    }
}

/* ---- limits ---- */

/* Appends n pieces, each with its number between two texts. */
static void repeat(struct buf *b, size_t n, const char *before, const char *behind)
{
    for (size_t i = 0; i < n; i++) {
        (void)buf_addf(b, "%s%zu%s", before, i, behind);
    }
}

CASE(a_device_beyond_a_limit_is_out)
{
    static const struct {
        size_t max;
        const char *what, *start, *before, *behind, *end;
    } limits[] = {
        { 64, "nodes", "deviceNodes: [", "{path: /dev/", "},", "]" },
        { 256, "mounts", "mounts: [", "{hostPath: /a, containerPath: /", "},", "]" },
        { 128, "variables", "env: [", "A", "=1,", "]" },
        { 256, "links", "hooks: [{hookName: x, path: /nvidia-cdi-hook, args: [x, create-symlinks,",
          "'--link=a::/", "',", "]}]" },
        { 32, "folders", "hooks: [{hookName: x, path: /nvidia-cdi-hook, args: [x, update-ldcache,",
          "--folder=/", ",", "]}]" },
    };
    for (size_t i = 0; i < 2 * ARRAY_LEN(limits); i++) {
        AUTO_BUF struct buf b = BUF_INIT(1 << 20);
        char why[64];
        (void)buf_adds(&b, limits[i / 2].start);
        repeat(&b, limits[i / 2].max + i % 2, limits[i / 2].before, limits[i / 2].behind);
        (void)buf_adds(&b, limits[i / 2].end);
        with_edits(buf_cstr(&b));
        assert_string_equal(names(), i % 2 != 0 ? "a!" : "a");
        (void)snprintf(why, sizeof why, "more than %zu %s", limits[i / 2].max, limits[i / 2].what);
        if (i % 2 != 0) {
            problem_says(0, "a.yaml", why);
        }
    }
}

static void many_devices(size_t n, const char *before, const char *behind)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 20);
    (void)buf_adds(&b, HEAD "devices:\n");
    repeat(&b, n, before, behind);
    one_file("a.yaml", buf_cstr(&b));
    files.len = 0;
}

CASE(too_many_names_devices_and_kinds_are_problems)
{
    char text[9][200];

    many_devices(129, "- name: ", "\n");
    assert_int_equal(devices()->count, 128);
    problem_says(0, "a.yaml", "more than 128 devices; '128'");
    many_devices(1025, "- name: ", "\n");
    problem_says(0, "a.yaml", "more than 1024 names");
    many_devices(9, "- {name: ", ", containerEdits: {deviceNodes: [{path: /dev/a}]}}\n");
    assert_string_equal(names(), "0,1,2,3,4,5,6,7");
    problem_says(0, "a.yaml", "more than 8 names; '8'");
    many_devices(200, "- name: a123456789b123456789c123456789d123456789e123456789f123456789gh",
                 "\n");
    assert_int_equal(devices()->count, 10);
    problem_says(0, "a.yaml", "longer than 63 bytes");
    problem_says(127, "a.yaml", "more than 128 problems");
    for (size_t i = 0; i < 9; i++) {
        (void)snprintf(text[i], sizeof text[i],
                       "cdiVersion: 1.0.0\nkind: v/k%zu\ndevices: [{name: %zu}]", 8 - i, 8 - i);
        add(0, "a.yaml", text[i]);
    }
    report(NULL, NULL, NULL);
    assert_string_equal(names(), "0 1 2 3 4 5 6 7");
    problem_says(0, "a.yaml", "more than 8 kinds; 'v/k8'");
    (void)snprintf(text[0], sizeof text[0], "cdiVersion: 1.0.0\nkind: v/k%061d\ndevices: []", 0);
    one_file("a.yaml", text[0]);
    problem_says(0, "a.yaml", "'kind' is longer than 63 bytes");
}

/* ---- libraries ---- */

#define LIBRARY(bits) \
    struct library##bits { \
        Elf##bits##_Ehdr head; \
        Elf##bits##_Phdr segments[2]; \
        Elf##bits##_Dyn dynamic[3]; \
        char strings[16]; \
    }; \
    static const struct library##bits library##bits = { \
        .head = { .e_ident = { 0x7f, 'E', 'L', 'F', ELFCLASS##bits, ELFDATA2LSB }, \
                  .e_phoff = offsetof(struct library##bits, segments), \
                  .e_phentsize = sizeof(Elf##bits##_Phdr), \
                  .e_phnum = 2 }, \
        .segments = { { .p_type = PT_LOAD, .p_vaddr = 0x1000, .p_filesz = 0x1000 }, \
                      { .p_type = PT_DYNAMIC, \
                        .p_offset = offsetof(struct library##bits, dynamic), \
                        .p_filesz = 3 * sizeof(Elf##bits##_Dyn) } }, \
        .dynamic = { { DT_SONAME, { 1 } }, \
                     { DT_STRTAB, { 0x1000 + offsetof(struct library##bits, strings) } } }, \
        .strings = "\0libreal.so.123" \
    }
LIBRARY(32);
LIBRARY(64);

static size_t read_memory(void *arg, uint64_t offset, void *dst, size_t n)
{
    struct str part = str_slice(*(struct str *)arg, (size_t)offset, n);
    if (part.n != 0) {
        memcpy(dst, part.p, part.n);
    }
    return part.n;
}

CASE(a_library_tells_its_soname_unless_it_is_cut)
{
    struct str bytes = { (const char *)&library32, sizeof library32 };
    const struct cdi_bytes file = { read_memory, &bytes };
    char name[32];

    assert_int_equal(hardware_cdi_soname(&file, name, sizeof name), -ENOENT);
    bytes = (struct str){ (const char *)&library64, sizeof library64 };
    assert_int_equal(hardware_cdi_soname(&file, name, sizeof name), 0);
    assert_string_equal(name, "libreal.so.123");
    assert_int_equal(hardware_cdi_soname(&file, name, 14), -ENOENT);
    while (bytes.n-- != 0) {
        assert_int_equal(hardware_cdi_soname(&file, name, sizeof name), -ENOENT);
    }
}

/* ---- real files ---- */

static const char *in_root(const char *name)
{
    static char path[256];
    (void)snprintf(path, sizeof path, "%s/%s", root, name);
    return path;
}

static void put_file(const char *name, struct str text, mode_t mode)
{
    AUTO_FD int fd = open(in_root(name), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    assert_int_equal(sys_write_full(fd, text.p, text.n), 0);
    assert_int_equal(fchmod(fd, mode), 0);
}

static void read_and_report(const char *dirs)
{
    struct hardware_cdi *c = NULL;

    assert_int_equal(hardware_cdi_read(dirs, &c, NULL), 0);
    report(c, NULL, NULL);
    assert_null(hardware_cdi_free(c));
}

CASE(only_files_of_root_are_read)
{
    char text[1024];

    if (geteuid() != 0) {
        skip();
    }
    put_file("libreal.so.9", (struct str){ (const char *)&library64, sizeof library64 }, 0644);
    (void)snprintf(
        text, sizeof text,
        HEAD "devices:\n" DEVICE(
            "0",
            NODE(
                "null")) "containerEdits:\n"
                         "  mounts: [{hostPath: %s/libreal.so.9, containerPath: /l/libreal.so.9}]\n"
                         "  hooks: [" HOOK("update-ldcache, --folder, /l") "]",
        root);
    put_file("a.yaml", str_of(text), 0644);
    put_file("a.yaml.old", STR("{"), 0644);
    put_file(".a.yaml", STR("{"), 0644);
    put_file("b.json", STR("{}"), 0664);
    put_file("c.json", STR("{}"), 0644);
    assert_int_equal(chown(in_root("c.json"), 1, 0), 0);
    assert_int_equal(mkfifo(in_root("d.yml"), 0600), 0);
    put_file("e.json", STR("{}"), 0644);
    assert_int_equal(truncate(in_root("e.json"), HARDWARE_CDI_FILE_BYTES_MAX + 1), 0);
    assert_int_equal(symlink("nowhere", in_root("f.json")), 0);
    (void)snprintf(text, sizeof text, "%s/missing, %s/,,", root, root);
    read_and_report(text);
    assert_string_equal(names(), "0");
    assert_string_equal(member(0, "links"), "[{target:libreal.so.9,at:/l/libreal.so.123}]");
    assert_int_equal(problems()->count, 5);
    problem_says(0, in_root("b.json"), "mode 0664");
    problem_says(1, "c.json", "belongs to user 1");
    problem_says(2, "d.yml", "not a regular file");
    problem_says(3, "e.json", "more than 1048576 bytes");
    problem_says(4, "f.json", "cannot open");
    assert_int_equal(chmod(root, 0777), 0);
    read_and_report(root);
    assert_string_equal(names(), "");
    problem_says(0, root, "the directory has mode 0777");
}

CASE(files_and_directories_are_bounded)
{
    struct hardware_cdi *c = NULL;
    char name[32];

    assert_int_equal(hardware_cdi_read(",,", &c, NULL), 0);
    c = hardware_cdi_free(c);
    if (geteuid() != 0) {
        skip();
    }
    for (int i = 64; i >= 0; i--) {
        (void)snprintf(name, sizeof name, "%02d.yaml", i);
        put_file(name, STR(""), 0644);
    }
    read_and_report(root);
    problem_says(63, "63.yaml", "is empty");
    problem_says(64, root, "more than 64 files");
    AUTO_BUF struct buf dirs = BUF_INIT(4096);
    repeat(&dirs, 9, in_root("missing"), ",");
    assert_int_equal(hardware_cdi_read(buf_cstr(&dirs), &c, NULL), -E2BIG);
}

static void stamp_moves(int root_fd, uint64_t *stamp)
{
    uint64_t now = hardware_cdi_stamp(root_fd, "/etc,/run");
    assert_true(now != *stamp);
    assert_true(now == hardware_cdi_stamp(root_fd, "/etc,/run"));
    *stamp = now;
}

CASE(the_stamp_follows_every_change)
{
    AUTO_FD int fd = sys_open_dir(AT_FDCWD, root, true);
    uint64_t stamp = 0;

    stamp_moves(fd, &stamp);
    assert_int_equal(mkdir(in_root("run"), 0755), 0);
    stamp_moves(fd, &stamp);
    put_file("run/a.yaml", STR("a"), 0644);
    stamp_moves(fd, &stamp);
    put_file("run/a.yaml", STR("ab"), 0644);
    stamp_moves(fd, &stamp);
    assert_int_equal(chmod(in_root("run/a.yaml"), 0666), 0);
    stamp_moves(fd, &stamp);
    assert_int_equal(symlink("/target", in_root("run/b.json")), 0);
    stamp_moves(fd, &stamp);
    put_file("target", STR("a"), 0644); /* The absolute link leads here, below the root. */
    stamp_moves(fd, &stamp);
    assert_int_equal(unlink(in_root("run/a.yaml")), 0);
    stamp_moves(fd, &stamp);
}
