#include "agent/image/fetch/sys_logins.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "common/digest.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys_file.h"

enum { FILE_MAX = 1 << 20 };

static void forget(struct buf *text)
{
    if (text->data != NULL) {
        mem_wipe(text->data, text->len);
    }
    buf_release(text);
}

static int read_all(struct image_logins *l, struct err *e)
{
    struct buf text = BUF_INIT(FILE_MAX);
    int r = sys_read_file(AT_FDCWD, l->file, FILE_MAX, &text, e);
    r = r == 0 ? image_credentials_check(buf_str(&text), e) : r;
    if (r < 0) {
        forget(&text);
        return err_prefix(e, "registry.credentials_file '%s'", l->file), r;
    }
    forget(&l->text);
    l->text = text;
    return 0;
}

int image_logins_open(struct image_logins *l, const char *file, struct err *e)
{
    *l = (struct image_logins){ .text = BUF_INIT(FILE_MAX) };
    if (file == NULL || file[0] == '\0') {
        return 0;
    }
    l->file = mem_strdup(file);
    (void)stat(file, &l->seen);
    return read_all(l, e);
}

void image_logins_release(struct image_logins *l)
{
    l->file = mem_free(l->file);
    forget(&l->text);
}

static bool same(const struct stat *a, const struct stat *b)
{
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino && a->st_size == b->st_size &&
           memcmp(&a->st_mtim, &b->st_mtim, sizeof(a->st_mtim)) == 0 &&
           memcmp(&a->st_ctim, &b->st_ctim, sizeof(a->st_ctim)) == 0;
}

/* Reads the credentials file again if it has changed, and returns true if that worked. The file may
 * be half-written by the program that renews it; the previous logins then stay in use. */
bool image_logins_refresh(struct image_logins *l)
{
    struct stat now = { 0 };
    struct err e = { 0 };
    if (l->file == NULL || stat(l->file, &now) < 0 || same(&now, &l->seen)) {
        return false;
    }
    l->seen = now;
    if (read_all(l, &e) < 0) {
        log_warn("%s; the previously loaded registry logins stay in use", err_text(&e));
        return false;
    }
    return true;
}

void image_logins_find(const struct image_logins *l, const struct image_url *url,
                       const char *repository, struct image_login *ret, struct err *why)
{
    *ret = (struct image_login){ 0 };
    if (l->file == NULL) {
        (void)err_say(why, -ENOENT, "registry.credentials_file is not set");
        return;
    }
    int r = image_credentials_find(buf_str(&l->text), url, repository, ret, why);
    if (r < 0) {
        err_prefix(why, "registry.credentials_file");
    }
}
