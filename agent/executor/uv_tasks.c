/* The files that IronWorker's tasks get: their config, and their decrypted payload. */
#include <errno.h>
#include <stdio.h>

#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/job_iron.h"
#include "common/sys/sys.h"

#define KEY_SECRET "iron-decryption-key"

enum { ENCRYPTED_MAX = 1024 * 1024 };

/* Decrypts the payload. The plain text exists only on this node, and only in memory. */
static int decrypt(struct attempt *a, const char *prefix, struct buf *plain, struct err *e)
{
    AUTO_WIPED struct buf key = BUF_INIT(2 * CLUSTER_SECRET_MAX);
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
        return err_set(e, -EIO, "cannot read the payload");
    }
    rc = spec_task_decrypt(buf_str(&key), buf_str(&sealed), plain);
    a->decrypted = rc == 0;
    if (rc == -EBADMSG && n->settings.iron.encrypted == SETTINGS_ENCRYPTED_REQUIRED) {
        return err_say(e, rc, "the payload could not be decrypted");
    }
    if (rc == -EINVAL) {
        return err_say(e, rc, "secret '%s' is not an RSA private key in PEM without a passphrase",
                       name);
    }
    return rc == -ENOBUFS ? err_set(e, rc, "cannot decrypt the payload") : 0;
}

int attempt_secrets(struct attempt *a, struct buf *out, struct err *e)
{
    AUTO_WIPED struct buf plain = BUF_INIT(ENCRYPTED_MAX + 1);
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    const struct job *job = a->doc->job;
    struct sandbox_secret more[2];
    size_t len = 0;
    int rc = 0;

    a->decrypted = false;
    if (job->iron != NULL && job->worker.speaks == JOB_NO_WORKER) {
        job_iron_read(job, &iron);
        rc = decrypt(a, iron.prefix, &plain, e);
    }
    if (job_iron_has_config(job)) {
        more[len++] = (struct sandbox_secret){ STR(JOB_IRON_CONFIG_FILE), iron.config, 0 };
    }
    if (a->decrypted) {
        more[len++] = (struct sandbox_secret){ STR(JOB_IRON_PAYLOAD_FILE), buf_str(&plain), 0 };
    }
    return rc != 0 ? rc : cluster_collect_job_secrets(a->node, job, more, len, out, e);
}
