/* Parses one CDI file and checks its members against the format. */
#include <errno.h>
#include <stdio.h>

#include "agent/hardware/cdi_internal.h"
#include "common/json_yaml.h"
#include "common/mem.h"

enum { WHERE_CAP = 160 };

/* ---- members ---- */

const struct json *hardware_cdi_get(const struct json *object, const char *key)
{
    if (object == NULL || object->type != JSON_OBJECT) {
        return NULL;
    }
    JSON_EACH (m, object) {
        if (m->type != JSON_NULL && str_ieqs(m->key, key)) {
            return m;
        }
    }
    return NULL;
}

struct str hardware_cdi_text(const struct json *object, const char *key)
{
    struct str s;
    return json_str(hardware_cdi_get(object, key), &s) ? s : STR("");
}

const struct json *hardware_cdi_list(const struct json *object, const char *key)
{
    static const struct json empty = { .type = JSON_ARRAY };
    const struct json *list = hardware_cdi_get(object, key);
    return list != NULL && list->type == JSON_ARRAY ? list : &empty;
}

int hardware_cdi_name(const struct json *device, char dst[CDI_NAME_CAP])
{
    int64_t number;
    if (json_int(hardware_cdi_get(device, "name"), &number)) {
        (void)snprintf(dst, CDI_NAME_CAP, "%lld", (long long)number);
        return 0;
    }
    return str_copy(dst, CDI_NAME_CAP, hardware_cdi_text(device, "name"));
}

struct str hardware_cdi_node_host(const struct json *node)
{
    struct str host = hardware_cdi_text(node, "hostPath");
    return host.n != 0 ? host : hardware_cdi_text(node, "path");
}

/* ---- paths ---- */

const char *hardware_cdi_path(struct str path, char dst[CDI_PATH_CAP])
{
    struct str part;
    size_t len = 0;

    _Static_assert(HARDWARE_CDI_PATH_MAX == 511, "the sentence below names the limit");
    dst[0] = '\0';
    if (!str_starts(path, "/")) {
        return "is not absolute";
    }
    if (path.n > HARDWARE_CDI_PATH_MAX) {
        return "is longer than 511 bytes";
    }
    if (str_has_control(path)) {
        return "has a control character";
    }
    while (str_split(&path, '/', &part)) {
        if (str_eqs(part, "..")) {
            return "has '..' in it";
        }
        if (part.n != 0 && !str_eqs(part, ".")) {
            dst[len++] = '/';
            memcpy(dst + len, part.p, part.n);
            len += part.n;
            dst[len] = '\0';
        }
    }
    return len != 0 ? NULL : "is the root directory";
}

/* ---- the format ---- */

enum shape { ANY, TEXT, NUMBER, NAME, OBJECT, TEXTS, OBJECTS };

struct member {
    const char *key; /* NULL ends a table */
    enum shape shape;
    bool required;
    const struct member *members; /* the members of its objects; NULL: not checked */
};

static const struct member node_members[] = {
    { "path", TEXT, true, NULL },         { "hostPath", TEXT, false, NULL },
    { "type", TEXT, false, NULL },        { "major", NUMBER, false, NULL },
    { "minor", NUMBER, false, NULL },     { "fileMode", NUMBER, false, NULL },
    { "permissions", TEXT, false, NULL }, { "uid", NUMBER, false, NULL },
    { "gid", NUMBER, false, NULL },       { NULL, ANY, false, NULL },
};
static const struct member mount_members[] = {
    { "hostPath", TEXT, true, NULL },  { "containerPath", TEXT, true, NULL },
    { "options", TEXTS, false, NULL }, { "type", TEXT, false, NULL },
    { NULL, ANY, false, NULL },
};
static const struct member hook_members[] = {
    { "hookName", TEXT, true, NULL },   { "path", TEXT, true, NULL },
    { "args", TEXTS, false, NULL },     { "env", TEXTS, false, NULL },
    { "timeout", NUMBER, false, NULL }, { NULL, ANY, false, NULL },
};
static const struct member edits_members[] = {
    { "env", TEXTS, false, NULL },
    { "deviceNodes", OBJECTS, false, node_members },
    { "mounts", OBJECTS, false, mount_members },
    { "hooks", OBJECTS, false, hook_members },
    { "netDevices", OBJECTS, false, NULL },
    { "intelRdt", OBJECT, false, NULL },
    { "additionalGids", ANY, false, NULL },
    { NULL, ANY, false, NULL },
};
static const struct member device_members[] = {
    { "name", NAME, true, NULL },
    { "annotations", OBJECT, false, NULL },
    { "containerEdits", OBJECT, false, edits_members },
    { NULL, ANY, false, NULL },
};
static const struct member file_members[] = {
    { "cdiVersion", TEXT, true, NULL },
    { "kind", TEXT, true, NULL },
    { "annotations", OBJECT, false, NULL },
    { "devices", OBJECTS, true, device_members },
    { "containerEdits", OBJECT, false, edits_members },
    { NULL, ANY, false, NULL },
};

static int check_object(const struct json *object, const struct member *members, const char *where,
                        struct err *e);

static int check_type(const struct json *v, enum json_type type, const char *where, struct err *e)
{
    if (v->type != type) {
        return err_say(e, -EINVAL, "'%s' is %s; it must be %s", where, json_type_name(v->type),
                       json_type_name(type));
    }
    return 0;
}

/* Checks that a JSON value has the given shape, and checks its objects against `members`. The
 * tables of members bound the depth of the recursion, whatever the file holds. */
static int check_value(const struct json *v, enum shape shape, const struct member *members,
                       const char *where, struct err *e)
{
    char inner[WHERE_CAP];
    size_t i = 0;
    int rc = 0;

    switch (shape) {
    case ANY:
        break;
    case NAME: /* People write `name: 0` without quotes. */
        return v->type == JSON_INT ? 0 : check_type(v, JSON_STRING, where, e);
    case TEXT:
        return check_type(v, JSON_STRING, where, e);
    case NUMBER:
        return check_type(v, JSON_INT, where, e);
    case OBJECT:
        rc = check_type(v, JSON_OBJECT, where, e);
        return rc == 0 && members != NULL ? check_object(v, members, where, e) : rc;
    case TEXTS:
    case OBJECTS:
        rc = check_type(v, JSON_ARRAY, where, e);
        for (const struct json *each = v->child; rc == 0 && each != NULL; each = each->next) {
            (void)snprintf(inner, sizeof inner, "%.120s[%zu]", where, i++);
            rc = check_value(each, shape == TEXTS ? TEXT : OBJECT, members, inner, e);
        }
        break;
    }
    return rc;
}

static int check_object(const struct json *object, const struct member *members, const char *where,
                        struct err *e)
{
    const char *dot = where[0] != '\0' ? "." : "";
    char inner[WHERE_CAP];

    JSON_EACH (v, object) {
        const struct member *m = members;
        while (m->key != NULL && !str_ieqs(v->key, m->key)) {
            m++;
        }
        (void)snprintf(inner, sizeof inner, "%.100s%s%.*s", where, dot,
                       STR_ARG(str_slice(v->key, 0, 40)));
        if (m->key == NULL) {
            return err_say(e, -EINVAL, "the member '%s' is unknown", inner);
        }
        if (v->type == JSON_NULL) {
            continue;
        }
        if (hardware_cdi_get(object, m->key) != v) {
            return err_say(e, -EINVAL, "the member '%s' appears twice", inner);
        }
        int rc = check_value(v, m->shape, m->members, inner, e);
        if (rc != 0) {
            return rc;
        }
    }
    for (const struct member *m = members; m->key != NULL; m++) {
        if (m->required && hardware_cdi_get(object, m->key) == NULL) {
            return err_say(e, -EINVAL, "the member '%s%s%s' is missing", where, dot, m->key);
        }
    }
    return 0;
}

/* Returns true if s has only letters and digits, with the characters of `inner` allowed between
 * them. */
static bool is_word(struct str s, const char *inner)
{
    return s.n != 0 && str_is_alnum_char(s.p[0]) && str_is_alnum_char(s.p[s.n - 1]) &&
           str_is_alnum_or(s, inner);
}

static int check_version(struct str version, struct err *e)
{
    struct str rest = str_slice(version, str_starts(version, "v") ? 1 : 0, SIZE_MAX);
    struct str part;
    uint64_t major;
    uint64_t minor;

    if (str_split(&rest, '.', &part) && str_u64(part, &major) == 0 &&
        str_split(&rest, '.', &part) && str_u64(part, &minor) == 0 &&
        (major == 1 || (major == 0 && minor >= 3))) {
        return 0;
    }
    return err_say(e, -EINVAL, "'cdiVersion' is '%.*s'; only 0.3.0 to 1.x are supported",
                   CDI_SHOWN(version));
}

static int check_kind(struct str kind, struct err *e)
{
    ptrdiff_t slash = str_find(kind, '/');

    if (kind.n > HARDWARE_CDI_NAME_MAX) {
        return err_say(e, -EINVAL, "'kind' is longer than %d bytes", HARDWARE_CDI_NAME_MAX);
    }
    if (slash < 0 || !is_word(str_slice(kind, 0, (size_t)slash), "_-.") ||
        !is_word(str_slice(kind, (size_t)slash + 1, SIZE_MAX), "_-.")) {
        return err_say(e, -EINVAL, "'kind' is '%.*s'; it must look like 'vendor.com/class'",
                       STR_ARG(kind));
    }
    return 0;
}

static int check_names(const struct json *root, struct err *e)
{
    char name[CDI_NAME_CAP];
    char other[CDI_NAME_CAP];
    size_t i = 0;

    JSON_EACH (device, hardware_cdi_list(root, "devices")) {
        if (i == HARDWARE_CDI_ALL_NAMES_MAX) {
            return err_say(e, -EINVAL, "'devices' has more than %d names",
                           HARDWARE_CDI_ALL_NAMES_MAX);
        }
        /* A name that is too long for us is still valid CDI, so it is no error here. Only that name
         * is left out later. */
        bool fits = hardware_cdi_name(device, name) == 0;
        if (fits && !is_word(str_of(name), "_-.:")) {
            return err_say(e, -EINVAL,
                           "'devices[%zu].name' is '%s'; a name has letters and digits, and "
                           "between them '_', '-', '.' or ':'",
                           i, name);
        }
        for (const struct json *d = device->next; fits && d != NULL; d = d->next) {
            if (hardware_cdi_name(d, other) == 0 && strcmp(name, other) == 0) {
                return err_say(e, -EINVAL, "'devices' has the name '%s' twice", name);
            }
        }
        i++;
    }
    return 0;
}

static int check_file(const struct json *root, struct err *e)
{
    struct str version;

    if (root->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "the file holds %s; it must hold an object with 'cdiVersion'",
                       json_type_name(root->type));
    }
    /* Check the version first: for a newer file it is a better error than an unknown member. */
    int rc =
        json_str(hardware_cdi_get(root, "cdiVersion"), &version) ? check_version(version, e) : 0;
    rc = rc != 0 ? rc : check_object(root, file_members, "", e);
    rc = rc != 0 ? rc : check_kind(hardware_cdi_text(root, "kind"), e);
    return rc != 0 ? rc : check_names(root, e);
}

int hardware_cdi_parse(const struct cdi_text *t, struct json_doc **ret_doc, struct err *e)
{
    AUTO_BUF struct buf converted = BUF_INIT(HARDWARE_CDI_BYTES_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct str text = str_trim(t->text);
    bool yaml = !str_ends(str_of(t->path), ".json");

    if (yaml && text.n != 0) {
        int rc = json_from_yaml(t->text, "the file must hold an object with 'cdiVersion'",
                                &converted, e);
        if (rc != 0) {
            return rc;
        }
        text = str_trim(buf_str(&converted));
        if (str_find(text, '\n') >= 0) {
            return err_say(e, -EINVAL, "the file has several YAML documents; it must have one");
        }
    }
    if (text.n == 0) {
        return err_say(e, -EINVAL, "the file is empty");
    }
    text = yaml ? text : t->text; /* Untrimmed, so that errors have the right line numbers. */
    int rc = json_parse(text.p, text.n, NULL, &doc, e);
    rc = rc != 0 ? rc : check_file(json_root(doc), e);
    if (rc == 0) {
        *ret_doc = TAKE(doc);
    }
    return rc;
}
