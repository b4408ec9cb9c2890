#include "common/sys/sys_keyring.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "common/digest.h"
#include "common/sys/sys_cert.h"
#include "common/sys/sys_file.h"
#include "common/sys/sys_random.h"

enum {
    KEY_TEXT_MAX = 4096,
    CLOCK_SET_S = 1767225600, /* 2026-01-01: a clock that shows an earlier time has not been set */
};

int sys_keyring_authority(struct keyring_authority *ret, struct err *e)
{
    AUTO_BUF struct buf cert = BUF_INIT(KEYRING_PEM_CAP - 1);
    AUTO_WIPED struct buf key = BUF_INIT(KEYRING_PEM_CAP - 1);
    char name[32];

    (void)snprintf(name, sizeof name, "agent-%016llx", (unsigned long long)sys_random_u64());
    const int rc = sys_cert_ca(name, SYS_CERT_ALWAYS, &cert, &key, e);
    if (rc != 0) {
        return rc;
    }
    memset(ret, 0, sizeof *ret);
    (void)str_copy(ret->cert, sizeof ret->cert, buf_str(&cert));
    (void)str_copy(ret->key, sizeof ret->key, buf_str(&key));
    return sys_cert_pin(buf_str(&cert), ret->pin, sizeof ret->pin)
               ? 0
               : err_set(e, -ENOMEM, "cannot create the cluster's certificate authority");
}

int sys_keyring_new(struct keyring *ret, struct err *e)
{
    *ret = (struct keyring){
        .version = 1, .gossip.len = 1, .secrets.len = 1, .tasks.len = 1, .authorities_len = 1
    };
    sys_random(ret->gossip.v[0], SEAL_KEY_BYTES);
    sys_random(ret->secrets.v[0], SEAL_KEY_BYTES);
    sys_random(ret->tasks.v[0], SEAL_KEY_BYTES);
    return sys_keyring_authority(&ret->authorities[0], e);
}

int sys_keyring_read(const char *data_dir, struct keyring_file *ret, struct err *e)
{
    AUTO_WIPED struct buf text = BUF_INIT(KEYRING_TEXT_MAX);
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/db/keyring", data_dir);
    const int rc = sys_read_file(AT_FDCWD, path, KEYRING_TEXT_MAX, &text, e);
    if (rc != 0) {
        return rc;
    }
    return keyring_file_parse(buf_str(&text), ret, e) == 0 ? 0 : err_prefix(e, "'%s'", path);
}

int sys_keyring_write(const char *data_dir, const struct keyring_file *f, struct err *e)
{
    AUTO_WIPED struct buf text = BUF_INIT(KEYRING_TEXT_MAX);
    char secrets[SEAL_KEYS_TEXT_CAP];
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/db/keyring", data_dir);
    int rc = keyring_file_write(&text, f) != 0
                 ? err_set(e, -ENOMEM, "cannot write '%s'", path)
                 : sys_write_file_atomic(AT_FDCWD, path, text.data, text.len, 0600, e);
    if (rc == 0) {
        (void)snprintf(path, sizeof path, "%s/db/secrets.key", data_dir);
        (void)seal_keys_format(&f->ring.secrets, secrets);
        rc = sys_write_file_atomic(AT_FDCWD, path, secrets, strlen(secrets), 0600, e);
        mem_wipe(secrets, sizeof secrets);
    }
    return rc;
}

int sys_keyring_read_seal_keys(const char *path, struct seal_keys *ret, struct err *e)
{
    AUTO_WIPED struct buf text = BUF_INIT(KEY_TEXT_MAX);
    const int rc = sys_read_file(AT_FDCWD, path, KEY_TEXT_MAX, &text, e);

    if (rc == 0 && seal_keys_parse(buf_str(&text), ret) != 0) {
        return err_say(
            e, -EBADMSG,
            "'%s' is not a key: 32 bytes in base64 (agent keygen), or up to %d such lines", path,
            SEAL_KEYS_MAX);
    }
    return rc;
}

int sys_keyring_issue(const struct keyring *r, const struct sys_cert_request *request,
                      struct buf *cert, struct buf *key, struct err *e)
{
    const struct keyring_authority *a = &r->authorities[0];
    struct sys_cert_request whole = *request;
    AUTO_BUF struct buf notices = BUF_INIT(sizeof r->notices);

    /* The certificate is all that a node with a retired authority gets to see. */
    keyring_notices_write(&notices, r);
    whole.comment = notices.len != 0 ? buf_cstr(&notices) : NULL;
    whole.starts_early = true;
    whole.days = time(NULL) < CLOCK_SET_S ? SYS_CERT_ALWAYS : whole.days;
    const int rc = sys_cert_issue(str_of(a->cert), str_of(a->key), &whole, cert, key, e);
    return rc == 0 && buf_adds(cert, a->cert) != 0
               ? err_set(e, -ENOMEM, "cannot create a certificate")
               : rc;
}

void sys_keyring_trusted(const struct keyring *r, struct buf *out)
{
    for (size_t i = 0; i < r->authorities_len; i++) {
        (void)buf_adds(out, r->authorities[i].cert);
    }
}
