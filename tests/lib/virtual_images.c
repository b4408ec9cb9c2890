/* One image, which every node has from the start; the same processor everywhere. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/hardware/hardware.h"
#include "agent/image/image_fetch.h"
#include "agent/image/image_pull.h"
#include "agent/image/image_store.h"
#include "agent/image/programs.h"
#include "common/insist.h"
#include "common/json.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "tests/lib/virtual.h"

#pragma GCC diagnostic ignored "-Wunused-parameter" /* a fake need not know it all */

enum { ANSWER_US = 50 };

bool virtual_image_is_missing;
const struct virtual_host *virtual_image_stalls_on;

/* ---- answers that come from the loop ---- */

struct answer {
    struct virtual_event ev;
    image_resolve_fn *resolved;
    image_text_fn *listed, *held;
    image_diff_ids_fn *layers;
    image_pruned_fn *pruned;
    struct scope *scope;
    void *arg;
    void *store;
};

static struct digest digest_named(const char *name)
{
    struct digest d = { .algo = DIGEST_NONE };

    digest_of(DIGEST_SHA256, name, strlen(name), &d);
    return d;
}

static struct image_resolved *the_image(void)
{
    struct image_resolved *r = mem_zalloc(sizeof *r);
    const struct digest layer = digest_named("layer");
    char text[512];
    char id[DIGEST_TEXT_CAP];

    INSIST(r != NULL);
    (void)snprintf(text, sizeof text,
                   "{\"os\":\"linux\",\"architecture\":\"amd64\",\"config\":{\"Cmd\":[\"/job\"]},"
                   "\"rootfs\":{\"type\":\"layers\",\"diff_ids\":[\"%s\"]}}",
                   digest_format(&layer, id));
    INSIST(image_config_parse(str_of(text), &r->config, NULL) == 0);
    r->digest = r->manifest_digest = digest_named(VIRTUAL_IMAGE);
    r->layers = mem_calloc(1, sizeof *r->layers);
    INSIST(r->layers != NULL);
    r->layers[0].digest = r->layers[0].diff_id = layer;
    r->layers_len = 1;
    return r;
}

static void answered(struct virtual_event *ev)
{
    struct answer a = *CONTAINER_OF(ev, struct answer, ev);
    const struct digest layer = digest_named("layer");
    const struct image_pruned nothing = { .images = 0 };

    if (a.resolved != NULL && a.store == virtual_image_stalls_on && !scope_ended(a.scope)) {
        virtual_in(ev, a.store, 1000000, answered);
        return;
    }
    mem_free(CONTAINER_OF(ev, struct answer, ev));
    scope_drop(a.scope);
    if (scope_ended(a.scope)) {
        return;
    }
    if (a.resolved != NULL && virtual_image_is_missing) {
        struct err e = { .code = 0 };
        a.resolved(a.arg, err_say(&e, -ENOENT, "it is not here"), NULL, &e);
    } else if (a.resolved != NULL) {
        a.resolved(a.arg, 0, the_image(), NULL);
    } else if (a.listed != NULL) {
        a.listed(a.arg, 0, STR("{\"images\":[],\"bytes\":0,\"limit_bytes\":0}"), NULL);
    } else if (a.held != NULL) {
        a.held(a.arg, 0, STR(""), NULL);
    } else if (a.layers != NULL) {
        a.layers(a.arg, 0, &layer, 1, NULL);
    } else {
        a.pruned(a.arg, 0, &nothing, NULL);
    }
}

static void answer(void *store, const struct answer *what)
{
    struct answer *a = mem_dup(what, sizeof *what);

    INSIST(a != NULL);
    a->store = store;
    scope_hold(a->scope);
    virtual_in(&a->ev, store, ANSWER_US, answered);
}

/* ---- the store: a host stands for its image store, puller and fetcher ---- */

int image_store_open(struct scope *parent, const struct image_store_options *opt,
                     struct image_store **ret, struct err *e)
{
    *ret = (void *)virtual_host_of(parent->owner->loop);
    return 0;
}

void image_store_reload(struct image_store *s, const struct image_store_options *opt)
{
}

void image_store_resolve(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                         image_resolve_fn *fn, void *arg)
{
    answer(s, &(struct answer){ .resolved = fn, .arg = arg, .scope = scope });
}

struct image_resolved *image_resolved_free(struct image_resolved *r)
{
    if (r != NULL) {
        image_config_release(&r->config);
        mem_free(r->layers);
        mem_free(r);
    }
    return NULL;
}

int image_store_known(struct image_store *s, const struct image_ref *ref, struct digest *ret)
{
    if (virtual_image_is_missing) {
        return -EAGAIN;
    }
    *ret = digest_named(VIRTUAL_IMAGE);
    return 0;
}

int image_store_blob_open(struct image_store *s, const struct digest *d, uint64_t *ret_size)
{
    if (ret_size != NULL) {
        *ret_size = 0;
    }
    return open("/dev/null", O_RDONLY | O_CLOEXEC);
}

int image_store_pin(struct image_store *s, const struct digest *d)
{
    return 0;
}

void image_store_unpin(struct image_store *s, const struct digest *d)
{
}

void image_store_protect(struct image_store *s, const struct digest *digests, size_t len)
{
}

void image_store_holds(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg)
{
    answer(s, &(struct answer){ .held = fn, .arg = arg, .scope = scope });
}

void image_store_list(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg)
{
    answer(s, &(struct answer){ .listed = fn, .arg = arg, .scope = scope });
}

void image_store_tags(struct image_store *s, struct scope *scope, bool all, image_text_fn *fn,
                      void *arg)
{
    image_store_list(s, scope, fn, arg);
}

void image_store_retag(struct image_store *s, struct scope *scope,
                       const struct image_tag_change *changes, size_t len, image_done_fn *fn,
                       void *arg)
{
    REQUIRE(false); /* it has no tags, so the table has none either */
}

void image_store_base(struct image_store *s, struct scope *scope,
                      const struct image_base_request *request, image_base_fn *fn, void *arg)
{
    REQUIRE(false); /* no virtual client pushes a folder */
}

void image_store_delete(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                        image_pruned_fn *fn, void *arg)
{
    answer(s, &(struct answer){ .pruned = fn, .arg = arg, .scope = scope });
}

void image_store_prune(struct image_store *s, struct scope *scope, image_pruned_fn *fn, void *arg)
{
    answer(s, &(struct answer){ .pruned = fn, .arg = arg, .scope = scope });
}

void image_store_diff_ids(struct image_store *s, struct scope *scope, image_diff_ids_fn *fn,
                          void *arg)
{
    answer(s, &(struct answer){ .layers = fn, .arg = arg, .scope = scope });
}

void image_store_stats(struct image_store *s, struct image_store_stats *ret)
{
    *ret = (struct image_store_stats){ .images = 1, .blobs = 1 };
}

void virtual_image_note(int data_dir)
{
    const struct image_programs facts = { .known = true, .arch = "amd64", .isa = 1 };
    const struct digest d = digest_named(VIRTUAL_IMAGE);
    AUTO_BUF struct buf text = BUF_INIT(8192);
    char hex[DIGEST_TEXT_CAP];
    struct json_w w;

    json_w_init(&w, &text, false);
    image_programs_write(&w, &facts, false);
    INSIST(sys_mkdirs(data_dir, "db/programs", 0700, NULL) == 0);
    AUTO_FD int dir = sys_open_dir(data_dir, "db/programs", false);
    AUTO_FD int fd = openat(dir, digest_hex(&d, hex), O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    INSIST(fd >= 0 && sys_write_full(fd, text.data, text.len) == 0);
}

/* ---- nothing is ever fetched ---- */

struct image_fetcher *image_fetcher_new(struct loop *l, struct image_store *store,
                                        struct http_client *client,
                                        const struct image_fetcher_options *opt)
{
    return (void *)virtual_host_of(l);
}

int image_fetch_start(struct image_fetcher *f, const struct image_fetch_request *req,
                      image_fetch_fn *fn, void *arg, struct image_fetch **ret, struct err *e)
{
    return err_say(e, -ENOENT, "no node has it");
}

int image_puller_new(struct loop *l, struct image_store *store,
                     const struct image_puller_options *opt, struct image_puller **ret,
                     struct err *e)
{
    *ret = (void *)virtual_host_of(l);
    return 0;
}

int image_puller_reload(struct image_puller *p, const struct image_puller_options *opt,
                        struct err *e)
{
    return 0;
}

void image_puller_set_secrets(struct image_puller *p, image_secret_fn *fn, void *arg)
{
}

bool image_puller_knows(const struct image_puller *p, const char *repository)
{
    return false;
}

int image_puller_alias(const struct image_puller *p, struct str host, uint16_t port,
                       char dst[IMAGE_NAME_MAX + 1])
{
    return -ENOENT;
}

int image_pull_start(struct image_puller *p, const struct image_ref *ref,
                     const struct image_layer_hook *on_layer, image_fetch_fn *fn, void *arg,
                     struct image_pull **ret, struct err *e)
{
    return err_say(e, -ENOENT, "no upstream has it");
}

void image_pull_limit_silence(struct image_pull *pull)
{
}

const char *image_puller_get_rate_limit(const struct image_puller *p)
{
    return NULL;
}

struct image_progress image_pull_get_progress(const struct image_pull *pull)
{
    return (struct image_progress){ 0, 0 };
}

void image_pull_cancel(struct image_pull *pull)
{
}

int image_pull_digest_of(struct image_puller *p, const struct image_ref *ref, image_fetch_fn *fn,
                         void *arg, struct image_pull **ret, struct err *e)
{
    return err_say(e, -ENOENT, "no upstream has it");
}

/* ---- the machine ---- */

int hardware_probe(struct hardware_facts *ret, const struct hardware_options *opt, struct err *e)
{
    *ret = (struct hardware_facts){ .arch = HARDWARE_ARCH_X86_64,
                                    .vendor = "GenuineIntel",
                                    .microarch_level = 3,
                                    .cpus_online = 8,
                                    .cpus_usable = 8,
                                    .memory_bytes = UINT64_C(16) << 30 };
    return 0;
}
