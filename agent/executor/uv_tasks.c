/* IronWorker's tasks: the files that they get, and the sockets in their sandboxes, which go to
 * whoever serves /2. */
#include <errno.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/job_iron.h"
#include "common/sys/sys.h"

/* ---- files ---- */

#define KEY_SECRET "iron-decryption-key"

enum { ENCRYPTED_MAX = 1024 * 1024 };

static void wipe(struct buf *b)
{
    if (b->data != NULL) {
        mem_wipe(b->data, b->cap);
    }
    buf_release(b);
}

/* Only this node ever has the plain text, and only in memory. */
static int decrypt(struct attempt *a, const char *prefix, struct buf *plain, struct err *e)
{
    __attribute__((cleanup(wipe))) struct buf key = BUF_INIT(2 * CLUSTER_SECRET_MAX);
    AUTO_BUF struct buf sealed = BUF_INIT(ENCRYPTED_MAX);
    struct node *n = a->node;
    char name[RUN_JOB_CAP + sizeof KEY_SECRET];
    AUTO_BODY struct body payload = { .form = BODY_NONE };

    (void)snprintf(name, sizeof name, "%s" KEY_SECRET, prefix);
    int rc = cluster_secret_get(n, str_of(name), &key, e);
    if (rc != 0) {
        return rc == -ENOENT ? 0 : rc;
    }
    if (a->run.payload_bytes != 0 && a->run.payload_bytes <= ENCRYPTED_MAX &&
        (attempt_open_payload(a, &payload) != 0 ||
         body_read(&payload, ENCRYPTED_MAX, &sealed) != 0)) {
        return err_set(e, -EIO, "read the payload");
    }
    rc = spec_task_decrypt(buf_str(&key), buf_str(&sealed), plain);
    a->decrypted = rc == 0;
    if (rc == -EBADMSG && n->settings.iron.encrypted == SETTINGS_ENCRYPTED_REQUIRED) {
        return err_say(e, rc, "the payload could not be decrypted");
    }
    if (rc == -EINVAL) {
        return err_say(e, rc, "secret '%s' is no RSA private key in PEM without a passphrase",
                       name);
    }
    return rc == -ENOMEM ? err_set(e, rc, "decrypt the payload") : 0;
}

int attempt_secrets(struct attempt *a, struct buf *out, struct err *e)
{
    __attribute__((cleanup(wipe))) struct buf plain = BUF_INIT(ENCRYPTED_MAX + 1);
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    const struct job *job = a->doc->job;
    struct sandbox_secret more[2];
    size_t len = 0;
    int rc = 0;

    a->decrypted = false;
    if (job->iron != NULL && job->worker.speaks == JOB_NO_WORKER) {
        rc = job_iron_read(job, &iron) != 0 ? err_set(e, -ENOMEM, "the task's files")
                                            : decrypt(a, iron.prefix, &plain, e);
    }
    if (job_iron_has_config(job)) {
        more[len++] = (struct sandbox_secret){ STR(JOB_IRON_CONFIG_FILE), iron.config };
    }
    if (a->decrypted) {
        more[len++] = (struct sandbox_secret){ STR(JOB_IRON_PAYLOAD_FILE), buf_str(&plain) };
    }
    return rc != 0 ? rc : cluster_secrets_of(a->node, job, more, len, out, e);
}

/* ---- sockets ---- */

void executor_set_tasks(struct node *n, const struct executor_tasks *tasks)
{
    n->executor->tasks = tasks != NULL ? *tasks : (struct executor_tasks){ 0 };
}

void executor_task_token(const struct node *n, struct ulid run, uint32_t attempt,
                         char dst[TOKEN_TEXT_CAP])
{
    char dir[SANDBOX_DIR_CAP];
    char purpose[SANDBOX_DIR_CAP + 16];
    uint8_t secret[HMAC_BYTES_MAX];

    sandbox_dir_name(run, attempt, dir);
    (void)snprintf(purpose, sizeof purpose, "task token %s", dir);
    dst[0] = '\0';
    if (cluster_secret_derive(n, str_of(purpose), secret) == 0) {
        (void)token_format(secret, dst);
    }
    mem_wipe(secret, sizeof secret);
}

void executor_task_started(struct node *n, const struct attempt *a, struct sandbox_started *s)
{
    const struct executor_tasks *tasks = &n->executor->tasks;
    const int fd = fd_take(&s->door_fd);

    if (fd >= 0 && a != NULL && a->stage < ATTEMPT_RUNNING && tasks->began != NULL) {
        tasks->began(tasks->arg, &a->run, a->doc != NULL ? a->doc->job : NULL, fd);
    } else {
        fd_close(fd);
    }
}

void executor_task_ended(struct node *n, struct ulid run)
{
    if (n->executor->tasks.ended != NULL) {
        n->executor->tasks.ended(n->executor->tasks.arg, run);
    }
}
