/* The start of `agent serve`: one-time setup that needs root, before the launcher's main loop. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/fsuid.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "agent/cli/cli.h"
#include "agent/daemon/daemon.h"
#include "agent/daemon/secrets.h"
#include "agent/gossip/sys_gossip.h"
#include "agent/image/programs.h"
#include "agent/image/unpack.h"
#include "agent/sandbox/sandbox.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_environment.h"
#include "common/sys/sys_mounts.h"
#include "common/sys/sys_outbound.h"
#include "common/sys/sys_root_login.h"
#include "common/sys/sys_settings.h"
#include "common/sys/sys_sock.h"
#include "common/sys/sys_user.h"

enum { BACKLOG = 4096 };

static char config_path[PATH_MAX]; /* absolute path of agent.conf; "": there is no file */

/* ---- unpacking image layers: the launcher runs these functions in confined children ---- */

static void limits_of(const struct sandbox_unpack_limits *in, struct image_limits *out)
{
    image_limits_default(out);
    out->bytes_max = in->bytes;
    out->entries_max = in->entries;
    out->disk_bytes = in->disk_bytes;
}

static int decompress(int in_fd, int out_fd, enum digest_algo algo,
                      const struct sandbox_unpack_limits *limits, struct digest *ret_diff_id,
                      struct err *e)
{
    struct image_limits l;
    struct image_stream_counts counts;

    limits_of(limits, &l);
    return image_decompress_stream(in_fd, out_fd, algo, &l, ret_diff_id, &counts, e);
}

static int unpack(int in_fd, int root_fd, const struct sandbox_unpack_limits *limits,
                  struct buf *opaque, struct buf *index, uint64_t *ret_bytes, uint64_t *ret_entries,
                  struct err *e)
{
    struct image_limits l;
    struct image_unpack_report report;

    limits_of(limits, &l);
    int rc = image_unpack_stream(in_fd, root_fd, &l, opaque, index, &report, e);
    if (rc == 0) {
        *ret_bytes = report.bytes;
        *ret_entries = report.entries;
    }
    return rc;
}

_Static_assert((int)SANDBOX_INDEX_MAX == (int)IMAGE_INDEX_MAX, "one index");

static const struct sandbox_unpack_ops unpack_ops = { .decompress = decompress,
                                                      .unpack = unpack,
                                                      .mend = image_mend_layer };

/* ---- sockets ---- */

static int listen_on(const char *addr, int *ret_fd, struct err *e)
{
    char host[256];
    char port_text[8];
    uint16_t port;
    struct addrinfo hints = { .ai_family = AF_UNSPEC,
                              .ai_socktype = SOCK_STREAM,
                              .ai_flags = AI_PASSIVE | AI_NUMERICSERV };
    struct addrinfo *found = NULL;
    int one = 1;
    int rc = settings_addr_split(addr, host, sizeof(host), &port);

    if (rc != 0) {
        return err_say(e, rc, "http.listen: '%s' is not host:port", addr);
    }
    (void)snprintf(port_text, sizeof(port_text), "%u", port);
    int gai = getaddrinfo(host[0] != '\0' ? host : NULL, port_text, &hints, &found);
    if (gai != 0) {
        return err_say(e, -EADDRNOTAVAIL, "http.listen: '%s': %s", addr, gai_strerror(gai));
    }
    AUTO_FD int fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) != 0 ||
        sys_bind_patiently(fd, found->ai_addr, found->ai_addrlen) != 0 ||
        listen(fd, BACKLOG) != 0) {
        rc = err_set(e, -errno, "cannot listen on '%s' (http.listen)", addr);
    }
    freeaddrinfo(found);
    if (rc == 0) {
        *ret_fd = fd_take(&fd);
    }
    return rc;
}

/* Puts the settings into a sealed memory file for agent processes, which may not be able to read
 * agent.conf. The hash of root's token follows them; zeros if there is none. Returns the descriptor
 * or -Exxx. */
static int settings_hand(const struct settings *s, struct err *e)
{
    uint8_t root_hash[TOKEN_HASH_BYTES] = { 0 };
    struct err why;

    if (sys_root_login_update(s, root_hash, &why) != 0) {
        log_warn("cannot set up root's automatic login, so root needs 'agent login' on "
                 "this machine: %s",
                 why.text);
    }
    int fd = memfd_create("agent-settings", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0 || sys_write_full(fd, s, sizeof(*s)) != 0 ||
        sys_write_full(fd, root_hash, sizeof root_hash) != 0 ||
        fcntl(fd, F_ADD_SEALS, F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE | F_SEAL_SEAL) != 0) {
        int rc = -errno;
        fd_close(fd);
        return err_set(e, rc, "cannot pass the settings to the agent process");
    }
    return fd;
}

static int secrets_hand(const struct settings *s, struct sandbox_launcher_config *config,
                        struct err *e)
{
    struct daemon_vault *vault = NULL;
    int rc = daemon_vault_open(s, &vault, &config->listen_fds[DAEMON_FD_SECRETS], e);

    if (rc == 0) {
        config->refresh = daemon_vault_refresh;
        config->refresh_arg = vault; /* never freed: the launcher uses it until it exits */
    }
    return rc;
}

/* ---- the agent process's command line ---- */

static char **agent_argv(const struct daemon_options *opt)
{
    char **argv = mem_calloc(opt->overrides_len + 4, sizeof(*argv));
    size_t n = 0;

    argv[n++] = mem_strdup("agent");
    argv[n++] = mem_strdup(DAEMON_AGENT_WORD);
    argv[n++] = mem_strdup(config_path);
    for (size_t i = 0; i < opt->overrides_len; i++) {
        argv[n++] = mem_strdup(opt->overrides[i]);
    }
    return argv;
}

/* ---- the data directory ---- */

/* Fails while a disk of the data directory is not mounted: the node would start empty, or forget
 * its images. The error is not -EINVAL, so that systemd tries again. */
static int data_dir_check_disks(const struct settings *s, struct err *e)
{
    static const char *const folders[] = { "", "/blobs", "/layers", "/disks" };
    char path[SETTINGS_PATH_MAX + 8];

    for (size_t i = 0; i < ARRAY_LEN(folders) && !s->is_rootless; i++) {
        (void)snprintf(path, sizeof(path), "%s%s", s->node.data_dir, folders[i]);
        if (sys_mounts_check(path, e) != 0) {
            return err_prefix(e, "node.data_dir");
        }
        sys_mounts_mark(path);
    }
    return 0;
}

/* Creates the data directory and replaces node.data_dir by its real path. So two spellings of the
 * path mean the same node, and no database is opened through a symbolic link. */
static int data_dir_resolve(struct settings *s, struct err *e)
{
    const char *said = s->node.data_dir;
    char target[SETTINGS_PATH_MAX];
    struct stat st;

    if (stat(said, &st) != 0 && errno == ENOENT) {
        ssize_t n = readlink(said, target, sizeof(target) - 1);
        if (n > 0) {
            target[n] = '\0';
            return err_say(
                e, -ENODEV,
                "'%s' (node.data_dir) is a link to '%s', which is not there: is its disk "
                "mounted?",
                said, target);
        }
    }
    int rc = sys_mkdirs(AT_FDCWD, said, 0711, e);
    if (rc != 0) {
        return err_prefix(e, "node.data_dir");
    }
    char *real = realpath(said, NULL);
    if (real == NULL || str_copy(s->node.data_dir, sizeof(s->node.data_dir), str_of(real)) != 0) {
        rc = err_set(e, real == NULL ? -errno : -ENAMETOOLONG, "cannot find '%s' (node.data_dir)",
                     said);
    }
    free(real);
    return rc;
}

/* Checks that node.user, as which the agent process runs, can traverse every parent of the data
 * directory. */
static int data_dir_reach(const struct settings *s, struct err *e)
{
    char path[SETTINGS_PATH_MAX + 2];
    uint32_t uid = 0;
    uint32_t gid = 0;
    int rc = sys_user_find(s->node.user, &uid, &gid, e);

    if (rc != 0 || setgroups(0, NULL) != 0) {
        return rc != 0
                   ? rc
                   : err_set(
                         e, -errno,
                         "cannot check whether the user '%s' (node.user) can reach node.data_dir",
                         s->node.user);
    }
    (void)setfsgid(gid);
    (void)setfsuid(uid);
    for (const char *at = s->node.data_dir; rc == 0 && (at = strchr(at + 1, '/')) != NULL;) {
        int n = (int)(at - s->node.data_dir);
        (void)snprintf(path, sizeof(path), "%.*s/.", n, s->node.data_dir);
        AUTO_FD int fd = open(path, O_PATH | O_CLOEXEC);
        if (fd < 0) {
            rc = err_say(e, -EINVAL,
                         "'%s' (node.user) cannot enter '%.*s', a parent directory of "
                         "node.data_dir: run 'chmod o+x %.*s', or choose another node.data_dir",
                         s->node.user, n, path, n, path);
        }
    }
    (void)setfsuid(geteuid());
    (void)setfsgid(getegid());
    return rc;
}

/* ---- SIGHUP ---- */

/* Reloads the launcher's settings from the configuration files, on SIGHUP. Errors are ignored: the
 * agent process reads the same files and reports them. */
static void reload(const void *arg, int root, struct settings *s)
{
    const struct daemon_options *opt = arg;
    AUTO_MEM struct settings *next = mem_alloc(sizeof(*next));
    size_t taken;

    if (sys_settings_read(root, config_path, opt->overrides, opt->overrides_len, next, NULL) == 0) {
        (void)settings_reload(s, next, &taken, NULL, NULL);
    }
}

/* ---- start ---- */

static void doubt(const char *sentence)
{
    log_warn("%s", sentence);
}

static int check_environment(const struct settings *s, struct err *e)
{
    const struct sys_obstacle o = sys_environment_find_obstacle(s);

    if (o.is_fatal) {
        return err_say(e, o.cause.code, "%s: %s", o.cause.text, o.cure);
    }
    if (o.kind != SYS_OBSTACLE_NONE) {
        log_warn("%s: %s", o.cause.text, o.cure);
    }
    return 0;
}

/* A member that lost its cluster's settings would serve its data without asking for tokens, and
 * would fire the cluster's schedules a second time. */
static int refuse_unconfigured_member(const struct settings *s, struct err *e)
{
    char path[SETTINGS_PATH_MAX + 16];

    (void)snprintf(path, sizeof(path), "%s/db/keyring", s->node.data_dir);
    if (settings_has_tokens(s) || s->auth.insecure || access(path, F_OK) != 0) {
        return 0;
    }
    return err_say(e, -EINVAL,
                   "node.data_dir belongs to a member of a cluster, but the settings name no "
                   "cluster: set " SETTINGS_JOIN_VARIABLE " or cluster.managed = yes. To serve "
                   "this data alone and without tokens, set auth.insecure = yes");
}

static int enrol(const struct settings *s, struct err *e)
{
    const char *variable = getenv(SETTINGS_TOKEN_VARIABLE);
    const bool has_variable = variable != NULL && variable[0] != '\0';
    char token[2 * SETTINGS_TEXT_MAX];

    if (s->node.role == SETTINGS_ROLE_RUNNER &&
        (s->gossip.listen[0] == '\0' || s->gossip.join[0] == '\0')) {
        return err_say(e, -EINVAL,
                       "node.role is runner, but the settings name no cluster to join: run 'agent "
                       "join', or set " SETTINGS_JOIN_VARIABLE ", cluster.join or gossip.join");
    }
    (void)snprintf(token, sizeof(token), "%s", has_variable ? variable : s->cluster.token);
    sys_env_forget(SETTINGS_TOKEN_VARIABLE);
    const int rc = s->cluster.managed ? cli_enrol_if_needed(s, token, e)
                   : has_variable     ? err_say(e, -EINVAL,
                                                SETTINGS_TOKEN_VARIABLE " needs " SETTINGS_JOIN_VARIABLE
                                                                        " or cluster.join")
                                      : refuse_unconfigured_member(s, e);
    mem_wipe(token, sizeof(token));
    return rc;
}

static int open_agent_fds(const struct settings *s, struct sandbox_launcher_config *config,
                          struct err *e)
{
    int *fds = config->listen_fds;
    int rc;

    if ((rc = secrets_hand(s, config, e)) != 0 ||
        (!s->is_rootless && (rc = listen_on(s->http.listen, &fds[DAEMON_FD_HTTP], e)) != 0)) {
        return rc;
    }
    fds[DAEMON_FD_SETTINGS] = settings_hand(s, e);
    if (fds[DAEMON_FD_SETTINGS] < 0) {
        return fds[DAEMON_FD_SETTINGS];
    }
    fds[DAEMON_FD_STATUS] = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (fds[DAEMON_FD_STATUS] < 0) {
        return err_set(e, -errno, "cannot create an eventfd to start the agent process");
    }
    config->listen_fds_len = DAEMON_FD_GOSSIP_UDP;
    if (s->gossip.listen[0] != '\0') {
        rc = gossip_sock_listen(s->gossip.listen, &fds[DAEMON_FD_GOSSIP_UDP],
                                &fds[DAEMON_FD_GOSSIP_TCP], e);
        if (rc != 0) {
            return rc;
        }
        config->listen_fds_len = DAEMON_FDS;
    }
    return 0;
}

static int start(const struct daemon_options *opt, struct settings *s,
                 struct sandbox_launcher_config *config, struct err *e)
{
    static char said[SETTINGS_PATH_MAX];
    int rc = sys_settings_load(opt->config, opt->overrides, opt->overrides_len, s, e);

    if (rc != 0) {
        return rc;
    }
    if (opt->dev != NULL) {
        s->is_rootless = true;
        s->gossip.listen[0] = s->devices.dirs[0] = '\0'; /* no option can empty them */
        config->listen_fds[DAEMON_FD_HTTP] = opt->dev->listen_fd;
        config->on_ready = opt->dev->on_ready;
    }
    if ((rc = cli_config_words(s, e)) != 0) {
        return rc;
    }
    sys_log_init((enum log_level)s->log.level, (enum log_format)s->log.format, "launcher");
    if (opt->config != NULL) {
        log_info("the settings come from %s", opt->config);
        sys_settings_upgrade_file(opt->config);
    }
    sys_settings_doubts(opt->config, doubt);
    settings_obstacles_each(s, doubt);
    if (s->outbound.problem[0] != '\0') {
        doubt(s->outbound.problem);
    }
    if (!s->is_rootless && (rc = check_environment(s, e)) != 0) {
        return rc;
    }
    /* Check the certificate, key and token files now rather than in the agent process, so that the
     * user who starts the node sees the error. */
    if ((rc = daemon_files_check(s, e)) != 0) {
        return rc;
    }
    (void)str_copy(said, sizeof(said), str_of(s->node.data_dir));
    config->data_dir_said = said;
    if ((rc = data_dir_check_disks(s, e)) != 0 || (rc = data_dir_resolve(s, e)) != 0 ||
        (rc = data_dir_reach(s, e)) != 0 ||
        (!s->is_rootless && (rc = daemon_give_data_to_user(s, e)) != 0)) {
        return rc;
    }
    if ((rc = enrol(s, e)) != 0 || (rc = daemon_finder_start(s, e)) != 0) {
        return rc;
    }
    /* Remove the proxy variables from the environment only now: the program that finds members,
     * whose process daemon_finder_start() has just forked, may need them. */
    sys_outbound_hide();
    if ((rc = open_agent_fds(s, config, e)) != 0) {
        return rc;
    }
    if (opt->config != NULL && sys_settings_path(opt->config, config_path) == 0) {
        config->reload = reload;
        config->reload_arg = opt;
    }
    config->agent_argv = agent_argv(opt);
    return 0;
}

int daemon_serve(const struct daemon_options *opt)
{
    static struct settings settings;
    struct sandbox_launcher_config config = { .settings = &settings, .unpack = &unpack_ops };
    struct err e = { .code = 0 };

    if (daemon_leave_pid1(&e) != 0 || start(opt, &settings, &config, &e) != 0) {
        (void)fprintf(stderr, "agent %s: %s\n", opt->dev != NULL ? "dev" : "serve", err_text(&e));
        if (e.code == -ETIME) {
            return DAEMON_IDLE;
        }
        return e.code == -EINVAL ? DAEMON_NEEDS_OPERATOR : 1;
    }
    const int status = sandbox_launcher_main(&config);
    eventfd_t wanted = 0;
    return eventfd_read(config.listen_fds[DAEMON_FD_STATUS], &wanted) == 0 ? (int)wanted : status;
}
