#include "agent/cli/push/sys_credential.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/cli/push/cli_ignore.h"
#include "common/sys/sys.h"

enum { KEY_FILE_MAX = 32 * 1024, COMPARED_MAX = 16 * 1024 * 1024 };

/* The patterns for paths are matched against a path that begins with "/". */
#define CREDENTIAL_NAMES \
    ".env .env.* .env-* .env_* .envrc *.env .netrc .pgpass .pypirc .git-credentials " \
    "*.p12 *.pfx *.ppk kubeconfig kubeconfig.yaml kubeconfig.yml *.kubeconfig"
#define CREDENTIAL_PATHS \
    "*/.ssh/* */.aws/* */.gnupg/* */.config/agent/* */.config/gcloud/* */.docker/config.json " \
    "*/.kube/config"
#define HARMLESS_NAMES "*.example *.sample *.template *.dist *.pub known_hosts"
/* What a package brings along is public, such as the keys for its tests. */
#define PACKAGE_PATHS "*/node_modules/* */site-packages/* */vendor/*"
#define KEY_NAMES "*.pem *.key *.json *.asc id_*"
#define COPY_ENDINGS ".bak .backup .old .orig .save .swp"

/* In JSON, as for a cloud's service account, the line break is escaped. */
static bool has_private_key(struct str content)
{
    return str_contains(content, "PRIVATE KEY-----\n") ||
           str_contains(content, "PRIVATE KEY-----\r") ||
           str_contains(content, "PRIVATE KEY-----\\n") ||
           str_contains(content, "PRIVATE KEY BLOCK-----");
}

/* "_authToken=${TOKEN}" is no login. */
static bool has_npm_login(struct str content)
{
    struct str line;

    while (str_split(&content, '\n', &line)) {
        if (str_matches(line, STR("*_auth*=* *_password*=*")) && !str_contains(line, "${")) {
            return true;
        }
    }
    return false;
}

/* Returns the name of the file of which this is a copy, or else the name itself. */
static struct str find_original(struct str name)
{
    const char *copy = memmem(name.p, name.n, " copy", strlen(" copy"));
    const ptrdiff_t dot = str_rfind(name, '.');

    if (str_ends(name, "~")) {
        return str_slice(name, 0, name.n - 1);
    }
    if (copy != NULL && dot < copy - name.p) {
        return str_slice(name, 0, (size_t)(copy - name.p));
    }
    return dot > 0 && str_among(str_slice(name, (size_t)dot, SIZE_MAX), COPY_ENDINGS)
               ? str_slice(name, 0, (size_t)dot)
               : name;
}

/* Source code and manuals may mention a key, but do not begin with one. */
static bool begins_as_pem(int dir, const char *name)
{
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    char head[64];
    const ssize_t len = fd >= 0 ? sys_read_full(fd, head, sizeof head) : 0;
    const struct str text = { head, len > 0 ? (size_t)len : 0 };

    return str_starts(str_trim(text), "-----BEGIN ") || str_starts(text, "Bag Attributes");
}

/* A file that seems unchanged in git is opened only if it has a name that credentials have. */
static bool is_credential(int dir, const char *path, uint64_t size, bool seems_unchanged)
{
    AUTO_BUF struct buf content = BUF_INIT(KEY_FILE_MAX + 1);
    char rooted[CLI_IGNORE_PATH_MAX + 2];

    (void)snprintf(rooted, sizeof rooted, "/%s", path);
    const char *file = strrchr(rooted, '/') + 1;
    const struct str name = find_original(str_of(file));
    if (str_matches(str_of(rooted), STR(PACKAGE_PATHS)) || str_matches(name, STR(HARMLESS_NAMES))) {
        return false;
    }
    if (str_matches(name, STR(CREDENTIAL_NAMES)) ||
        str_matches(str_of(rooted), STR(CREDENTIAL_PATHS))) {
        return true;
    }
    const bool is_npmrc = str_eqs(name, ".npmrc");
    const bool has_key_name = str_matches(name, STR(KEY_NAMES)) || str_rfind(name, '.') <= 0;
    if (size > KEY_FILE_MAX || (!has_key_name && (seems_unchanged || !begins_as_pem(dir, file))) ||
        sys_read_file(dir, file, KEY_FILE_MAX, &content, NULL) != 0) {
        return false;
    }
    return is_npmrc ? has_npm_login(buf_str(&content)) : has_private_key(buf_str(&content));
}

bool cli_is_private_credential(int dir, const char *path, uint64_t size, struct cli_git_file git)
{
    AUTO_BUF struct buf content = BUF_INIT(COMPARED_MAX + 1);
    const char *name = str_base_name(str_of(path)).p;
    const bool is_tracked = git.hash.n != 0;

    if (!is_credential(dir, path, size, is_tracked && git.size == size)) {
        return false;
    }
    return !is_tracked || sys_read_file(dir, name, COMPARED_MAX, &content, NULL) != 0 ||
           !cli_git_file_has_content(git, buf_str(&content));
}
