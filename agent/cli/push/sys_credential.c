#include "agent/cli/push/sys_credential.h"

#include <stdio.h>
#include <string.h>

#include "agent/cli/push/cli_ignore.h"
#include "common/sys/sys.h"

enum { KEY_FILE_MAX = 32 * 1024 };

/* The patterns for paths are matched against a path that begins with "/". */
#define CREDENTIAL_NAMES \
    ".env .env.* .env-* .env_* .envrc *.env .netrc .pgpass .pypirc .git-credentials " \
    "*.p12 *.pfx *.ppk"
#define CREDENTIAL_PATHS \
    "*/.ssh/* */.aws/* */.gnupg/* */.config/agent/* */.config/gcloud/* */.docker/config.json " \
    "*/.kube/config"
#define HARMLESS_NAMES "*.example *.sample *.template *.dist *.pub known_hosts"
/* What a package brings along is public, such as the keys for its tests. */
#define PACKAGE_PATHS "*/node_modules/* */site-packages/* */vendor/*"
#define KEY_NAMES "*.pem *.key *.json *.asc id_*"

static bool has_text(struct str content, const char *text)
{
    return content.n != 0 && memmem(content.p, content.n, text, strlen(text)) != NULL;
}

/* In JSON, as for a cloud's service account, the line break is escaped. */
static bool has_private_key(struct str content)
{
    return has_text(content, "PRIVATE KEY-----\n") || has_text(content, "PRIVATE KEY-----\r") ||
           has_text(content, "PRIVATE KEY-----\\n") || has_text(content, "PRIVATE KEY BLOCK-----");
}

/* "_authToken=${TOKEN}" is no login. */
static bool has_npm_login(struct str content)
{
    struct str line;

    while (str_split(&content, '\n', &line)) {
        if (str_matches(line, STR("*_auth*=* *_password*=*")) && !has_text(line, "${")) {
            return true;
        }
    }
    return false;
}

bool cli_is_credential(int dir, const char *path, uint64_t size)
{
    AUTO_BUF struct buf content = BUF_INIT(KEY_FILE_MAX + 1);
    char rooted[CLI_IGNORE_PATH_MAX + 2];

    (void)snprintf(rooted, sizeof rooted, "/%s", path);
    const struct str name = str_of(strrchr(rooted, '/') + 1);
    if (str_matches(str_of(rooted), STR(PACKAGE_PATHS)) || str_matches(name, STR(HARMLESS_NAMES))) {
        return false;
    }
    if (str_matches(name, STR(CREDENTIAL_NAMES)) ||
        str_matches(str_of(rooted), STR(CREDENTIAL_PATHS))) {
        return true;
    }
    const bool is_npmrc = str_eqs(name, ".npmrc");
    const bool may_be_key = str_matches(name, STR(KEY_NAMES)) || str_rfind(name, '.') <= 0;
    if (!may_be_key || size > KEY_FILE_MAX ||
        sys_read_file(dir, name.p, KEY_FILE_MAX, &content, NULL) != 0) {
        return false;
    }
    return is_npmrc ? has_npm_login(buf_str(&content)) : has_private_key(buf_str(&content));
}
