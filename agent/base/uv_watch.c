/* Watches: callbacks that subscribe to the state changes of runs. */
#include "agent/base/uv_base_internal.h"
#include "common/insist.h"
#include "common/list.h"
#include "common/mem.h"

enum { WATCHES_MAX = 65536, LISTS = 256 };

struct watch {
    struct list link; /* in its run's list of watches.by_run, or in watches.all */
    struct list dead_link;
    struct watches *of;
    struct ulid id;
    bool all;
    bool dead; /* ended during watch_notify(), which frees it afterwards */
    watch_fn *fn;
    void *arg;
};

struct watches {
    struct list by_run[LISTS]; /* hash buckets, by the last byte of the run's id */
    struct list all;
    struct list dead;
    size_t len;
    unsigned calling; /* nesting depth of watch_notify() */
};

struct watches *watch_new(void)
{
    struct watches *v = mem_zalloc(sizeof *v);

    for (size_t i = 0; i < LISTS; i++) {
        list_init(&v->by_run[i]);
    }
    list_init(&v->all);
    list_init(&v->dead);
    return v;
}

static struct list *list_of(struct watches *v, const struct ulid *id)
{
    return id == NULL ? &v->all : &v->by_run[id->b[sizeof id->b - 1] % LISTS];
}

struct watch *watch_run(struct node *n, const struct ulid *id, watch_fn *fn, void *arg)
{
    struct watches *v = n->watches;
    struct watch *w = id == NULL || v->len < WATCHES_MAX ? mem_zalloc(sizeof *w) : NULL;

    if (w != NULL) {
        *w = (struct watch){ .of = v, .all = id == NULL, .fn = fn, .arg = arg };
        if (id != NULL) {
            w->id = *id;
        }
        v->len++;
        list_init(&w->dead_link);
        /* Insert at the front, so that a watch created during a notification does not receive it.
         */
        list_push_front(list_of(v, id), &w->link);
    }
    return w;
}

static void watch_free(struct watch *w)
{
    list_remove(&w->link);
    list_remove(&w->dead_link);
    w->of->len--;
    mem_free(w);
}

struct watch *watch_end(struct watch *w)
{
    if (w != NULL && w->of->calling > 0) {
        INSIST(!w->dead);
        w->dead = true;
        list_push_back(&w->of->dead, &w->dead_link);
    } else if (w != NULL) {
        watch_free(w);
    }
    return NULL;
}

static void notify_each(struct list *watches, const struct run *run)
{
    LIST_EACH (pos, watches) {
        struct watch *w = LIST_ITEM(pos, struct watch, link);
        if (!w->dead && (w->all || ulid_eq(w->id, run->id))) {
            w->fn(w->arg, run);
        }
    }
}

void watch_notify(struct node *n, const struct run *run)
{
    struct watches *v = n->watches;

    feed_run(n, run);
    v->calling++;
    notify_each(list_of(v, &run->id), run);
    notify_each(&v->all, run);
    if (--v->calling > 0) {
        return;
    }
    while (!list_empty(&v->dead)) {
        watch_free(LIST_ITEM(v->dead.next, struct watch, dead_link));
    }
}

struct watches *watch_free_all(struct watches *v)
{
    for (size_t i = 0; v != NULL && i <= LISTS; i++) {
        struct list *l = i < LISTS ? &v->by_run[i] : &v->all;
        while (!list_empty(l)) {
            watch_free(LIST_ITEM(l->next, struct watch, link));
        }
    }
    return mem_free(v);
}
