#include "agent/cli/push/sys_credential.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/push/cli_ignore.h"
#include "common/insist.h"
#include "common/seal.h"
#include "common/sys/sys.h"
#include "common/token.h"

enum { KEY_FILE_MAX = 32 * 1024, COMPARED_MAX = 16 * 1024 * 1024 };

#define HARMLESS_NAMES "*.example *.sample *.template *.dist *.pub *.sha256 known_hosts publickey"
#define COPY_ENDINGS ".bak .backup .old .orig .save .swp"
/* What a package brings along is public, such as the keys for its tests. A project's own folder
 * may be called "vendor" too, so its top is no package, and a name counts one level further. */
#define PACKAGE_PATHS "*/node_modules/* */site-packages/* */vendor/*/*/*"
#define VENDORED_PATHS "*/vendor/*/*"

/* ---- contents ---- */

/* Returns what follows the next `part` in text; empty if there is none. */
static struct str skip_past(struct str text, const char *part)
{
    const char *at = text.n != 0 ? memmem(text.p, text.n, part, strlen(part)) : NULL;

    return at != NULL ? str_slice(text, (size_t)(at - text.p) + strlen(part), SIZE_MAX) : STR("");
}

/* Returns the front of text up to the first of these bytes. */
static struct str cut_before(struct str text, const char *bytes)
{
    size_t n = 0;

    while (n < text.n && strchr(bytes, text.p[n]) == NULL) {
        n++;
    }
    return str_slice(text, 0, n);
}

/* In JSON, as for a cloud's service account, the line break is escaped. */
static bool has_private_key(struct str content)
{
    return str_contains(content, "PRIVATE KEY-----\n") ||
           str_contains(content, "PRIVATE KEY-----\r") ||
           str_contains(content, "PRIVATE KEY-----\\n") ||
           str_contains(content, "PRIVATE KEY BLOCK-----");
}

/* Source code and manuals may mention a key, but do not begin with one. */
static bool is_pem_key(struct str content)
{
    return (str_starts(str_trim(content), "-----BEGIN ") ||
            str_starts(content, "Bag Attributes")) &&
           has_private_key(content);
}

/* A configuration file often has a placeholder between a key's first and last line. */
static bool has_filled_key(struct str content)
{
    enum { BODY_MIN = 64 }; /* the Base64 of an Ed25519 key, the shortest kind */

    while ((content = skip_past(content, "-----BEGIN ")).n != 0) {
        const struct str label = cut_before(content, "-");
        const struct str body = cut_before(skip_past(content, "-----"), "-<{$.");
        if (str_ends(label, "PRIVATE KEY") && str_trim(body).n >= BODY_MIN) {
            return true;
        }
    }
    return false;
}

/* PKCS #1, #8 and #12 and SEC 1 are one SEQUENCE that begins with a version of one byte. */
static bool is_der_key(struct str content)
{
    enum { SEQUENCE = 0x30, LONG_FORM = 0x80, SIZE_MIN = 48, VERSION_MAX = 3 };
    const uint8_t *p = (const uint8_t *)content.p;

    if (content.n < SIZE_MIN || p[0] != SEQUENCE || p[1] > LONG_FORM + 2) {
        return false;
    }
    const size_t head = p[1] > LONG_FORM ? 2 + (size_t)p[1] - LONG_FORM : 2;
    const size_t len = head == 4 ? (size_t)p[2] << 8 | p[3] : p[head - 1];
    return head + len == content.n && memcmp(p + head, "\2\1", 2) == 0 &&
           p[head + 2] <= VERSION_MAX;
}

/* "_authToken=${TOKEN}" is no login. */
static bool has_npm_login(struct str content)
{
    struct str line;

    while (str_split(&content, '\n', &line)) {
        if (str_matches(line, STR("*_auth*=* *_password*=* *npmAuthToken:* *npmAuthIdent:*")) &&
            !str_contains(line, "${")) {
            return true;
        }
    }
    return false;
}

static bool has_oauth_login(struct str content)
{
    return str_contains(content, "\"refresh_token\"") || str_contains(content, "\"client_secret\"");
}

/* Is there a URL with USER:PASSWORD@ or TOKEN@? A user's name alone is shorter than a token. */
static bool has_url_login(struct str content)
{
    enum { TOKEN_MIN = 32 };

    while ((content = skip_past(content, "://")).n != 0) {
        const struct str authority = cut_before(content, "/$ \t\r\n");
        const struct str login = cut_before(authority, "@");
        if (login.n < authority.n && (str_find(login, ':') >= 0 || login.n >= TOKEN_MIN)) {
            return true;
        }
    }
    return false;
}

/* What `agent keygen` and `agent backup --key-to` write. */
static bool is_agent_key(struct str content)
{
    struct seal_keys keys;
    const bool is_key = seal_keys_parse(content, &keys) == 0;

    mem_wipe(&keys, sizeof keys);
    return is_key;
}

/* A join token begins with an API token. */
static bool has_agent_token(struct str content)
{
    const size_t mark = strlen("agt_");

    while ((content = skip_past(content, "agt_")).n >= TOKEN_TEXT_LEN - mark) {
        if (token_text_check((struct str){ content.p - mark, TOKEN_TEXT_LEN }) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_agent_backup(struct str content)
{
    const struct str first_entry = cut_before(content, "");

    return content.n >= BACKUP_BLOCK &&
           str_among(first_entry, BACKUP_FIRST " " BACKUP_CLUSTER_FIRST);
}

/* ---- files ---- */

/* As a pattern: the names without an extension. No name has a slash. */
#define NO_EXTENSION "/"

/* A file is a credential if one row fits. Names and paths are compared in lower case. */
static const struct kind {
    const char *names;               /* patterns for the file's name; or */
    const char *paths;               /* for its path, which begins with "/" */
    bool (*has)(struct str content); /* NULL: whatever its content is */
    bool is_any_size;                /* else only up to KEY_FILE_MAX */
} kinds[] = {
    { .names = ".env .env.* .env-* .env_* .envrc *.env .dev.vars .dev.vars.* .netrc .pgpass "
               ".my.cnf .pypirc .s3cfg .vault-token .git-credentials *.p12 *.pfx *.ppk *.tfstate "
               "kubeconfig kubeconfig.yaml kubeconfig.yml *.kubeconfig" },
    /* The histories of shells, database clients and REPLs have the passwords that were typed. */
    { .names = ".*history* .histfile .dbshell fish_history consolehost_history.txt" },
    { .paths = "*/.ssh/* */.aws/* */.gnupg/* */.config/agent/* */.config/gcloud/* "
               "*/.config/gh/hosts.yml */.docker/config.json */.kube/config */.cargo/credentials* "
               "*/.streamlit/secrets.toml */config/master.key */config/credentials/*.key" },
    { .names = ".npmrc .yarnrc.yml", .has = has_npm_login },
    { .names = "token.json credentials.json client_secret*.json", .has = has_oauth_login },
    { .names = "config .gitconfig .gitmodules pip.conf", .has = has_url_login },
    { .names = "*.pem *.key *.json *.asc id_* " NO_EXTENSION, .has = has_private_key },
    { .names = "*.yaml *.yml *.toml *.ini *.cfg *.conf *.properties *.xml *.tfvars *.ovpn",
      .has = has_filled_key },
    { .names = "*", .has = is_pem_key },
    { .names = "*", .has = is_der_key },
    { .names = "*", .has = is_agent_key },
    { .names = "*", .has = has_agent_token },
    { .names = "*", .has = is_agent_backup, .is_any_size = true },
};

/* Returns the name of the file of which this is a copy, or else the name itself. */
static struct str find_original(struct str name)
{
    const char *copy = memmem(name.p, name.n, " copy", strlen(" copy"));
    const ptrdiff_t dot = str_rfind(name, '.');

    if (str_ends(name, "~")) {
        return str_slice(name, 0, name.n - 1);
    }
    if (str_matches_one(name, STR("#*#"))) { /* Emacs's auto-save file */
        return str_slice(name, 1, name.n - 2);
    }
    if (copy != NULL && dot < copy - name.p) {
        return str_slice(name, 0, (size_t)(copy - name.p));
    }
    return dot > 0 && str_among(str_slice(name, (size_t)dot, SIZE_MAX), COPY_ENDINGS)
               ? str_slice(name, 0, (size_t)dot)
               : name;
}

static bool is_named(const struct kind *k, struct str name, struct str path)
{
    return str_matches(path, str_of(k->paths)) || str_matches(name, str_of(k->names)) ||
           (str_rfind(name, '.') <= 0 && str_contains(str_of(k->names), NO_EXTENSION));
}

static bool is_credential(int dir, const char *path, uint64_t size)
{
    char rooted[CLI_IGNORE_PATH_MAX + 2];
    char lower[sizeof rooted] = "";
    char bytes[KEY_FILE_MAX];

    (void)snprintf(rooted, sizeof rooted, "/%s", path);
    for (size_t i = 0; rooted[i] != '\0'; i++) {
        lower[i] = str_lower_char(rooted[i]);
    }
    const char *file = strrchr(rooted, '/') + 1;
    const struct str name = find_original(str_base_name(str_of(lower)));
    if (str_matches(str_of(rooted), STR(PACKAGE_PATHS)) || str_matches(name, STR(HARMLESS_NAMES))) {
        return false;
    }
    const bool is_small = size <= KEY_FILE_MAX;
    AUTO_FD int fd = str_matches(str_of(rooted), STR(VENDORED_PATHS))
                         ? -1
                         : openat(dir, file, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    const ssize_t len = fd >= 0 ? sys_read_full(fd, bytes, is_small ? size : BACKUP_BLOCK) : 0;
    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        const struct kind *k = &kinds[i];
        if (is_named(k, name, str_of(lower)) &&
            (k->has == NULL || (len > 0 && (is_small || k->is_any_size) &&
                                k->has((struct str){ bytes, (size_t)len })))) {
            return true;
        }
    }
    return false;
}

/* ---- git ---- */

/* Starts `git rev-parse` for one file. Variables such as GIT_DIR, which a hook has, are not passed
 * on, because the index was found without them. */
static int spawn_git(int dir, const char *name, int out_fd, pid_t *ret)
{
    char words[][sizeof "rev-parse"] = { "git", "rev-parse", "--verify", "-q" };
    char object[NAME_MAX + sizeof "HEAD:./"];
    char *const argv[] = { words[0], words[1], words[2], words[3], object, NULL };
    char *envp[4] = { NULL };
    posix_spawn_file_actions_t files;

    for (size_t i = 0, n = 0; environ[i] != NULL && n + 1 < ARRAY_LEN(envp); i++) {
        if (str_matches(str_of(environ[i]), STR("PATH=* HOME=* SUDO_UID=*"))) {
            envp[n++] = environ[i];
        }
    }
    (void)snprintf(object, sizeof object, "HEAD:./%s", name);
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_addfchdir_np(&files, dir);
    (void)posix_spawn_file_actions_adddup2(&files, out_fd, STDOUT_FILENO);
    (void)posix_spawn_file_actions_addopen(&files, STDERR_FILENO, "/dev/null", O_WRONLY, 0);
    const int rc = posix_spawnp(ret, argv[0], &files, NULL, argv, envp);
    (void)posix_spawn_file_actions_destroy(&files);
    return -rc;
}

/* Does the last commit lack what the index has for this file? The index cannot tell. Where git is
 * not installed or refuses the work tree, as in a CI container, nothing was staged either. */
static bool is_only_staged(int dir, const char *name, struct cli_git_file git)
{
    char staged[2 * CLI_GIT_SHA256 + 1];
    char committed[sizeof staged];
    int ends[2];
    int status = 0;
    pid_t pid = 0;

    if (fd_pipe(ends) != 0) {
        return true;
    }
    AUTO_FD int in = ends[0];
    const int rc = spawn_git(dir, name, ends[1], &pid);
    (void)fd_close(ends[1]);
    if (rc != 0) {
        return false;
    }
    const ssize_t len = sys_read_full(in, committed, sizeof committed);
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    str_hex(staged, git.hash.p, git.hash.n);
    return WIFEXITED(status) && WEXITSTATUS(status) <= 1 && /* 1: there is no such object */
           !str_starts((struct str){ committed, len > 0 ? (size_t)len : 0 }, staged);
}

bool cli_is_private_credential(int dir, const char *path, uint64_t size, struct cli_git_file git)
{
    AUTO_BUF struct buf content = BUF_INIT(COMPARED_MAX + 1);
    const char *name = str_base_name(str_of(path)).p;

    return is_credential(dir, path, size) &&
           (git.hash.n == 0 || sys_read_file(dir, name, COMPARED_MAX, &content, NULL) != 0 ||
            !cli_git_file_has_content(git, buf_str(&content)) || is_only_staged(dir, name, git));
}
