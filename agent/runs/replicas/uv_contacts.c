/* Keeps a struct contact for each node that owns runs with replicas here, or was asked about runs.
 */
#include "agent/runs/replicas/uv_ownership.h"
#include "common/mem.h"
#include "common/sys/sys.h"

static struct str make_id_key(const uint32_t *id)
{
    return (struct str){ (const char *)id, sizeof *id };
}

/* If the list of contacts is full, its oldest entry is reused. */
static struct runs_contact *add_contact(struct runs_replicas *r, uint32_t id)
{
    struct runs_contact *c;

    if (r->contacts.by_id.len < MEMBER_IDS_MAX) {
        c = mem_zalloc(sizeof *c);
    } else {
        c = LIST_ITEM(r->contacts.list.next, struct runs_contact, link);
        (void)map_remove(&r->contacts.by_id, make_id_key(&c->id));
        list_remove(&c->link);
    }
    *c = (struct runs_contact){ .id = id };
    list_push_back(&r->contacts.list, &c->link);
    const int added = map_add(&r->contacts.by_id, make_id_key(&c->id), c);
    INSIST(added == 0);
    return c;
}

static enum contact_state get_contact_state(const struct member *m)
{
    if (!m->alive) {
        return m->state == GOSSIP_LEFT ? CONTACT_LEFT : CONTACT_DEAD;
    }
    if (m->hidden) {
        return member_is_alive(m) ? CONTACT_HIDDEN : CONTACT_FOREIGN;
    }
    return CONTACT_REACHABLE;
}

struct runs_contact *runs_get_contact(const struct node *n, uint32_t id)
{
    const char *name = member_get_name(n, id);
    const struct member *m = name != NULL ? member_find(n, str_of(name)) : NULL;
    struct runs_contact *c = map_get(&n->replicas->contacts.by_id, make_id_key(&id));

    c = c != NULL ? c : add_contact(n->replicas, id);
    c->core.state = m != NULL ? get_contact_state(m) : CONTACT_UNKNOWN;
    c->core.gone_ms = m != NULL ? m->gone_ms : 0;
    c->core.unfit_ms = m != NULL ? m->unfit_ms : 0;
    return c;
}

struct contact_observer runs_get_contact_observer(const struct node *n)
{
    return (struct contact_observer){ .now_ms = loop_now_ms(n->loop),
                                      .started_ms = n->started_ms,
                                      .retention_ms = n->settings.store.retention_ms };
}

void runs_init_contacts(struct node *n)
{
    list_init(&n->replicas->contacts.list);
    map_init(&n->replicas->contacts.by_id, MEMBER_IDS_MAX, sys_random_u64(), sys_random_u64());
}

void runs_free_contacts(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->replicas->contacts.list) {
        mem_free(LIST_ITEM(pos, struct runs_contact, link));
    }
    map_release(&n->replicas->contacts.by_id);
}

void runs_ask_owner_soon(struct node *n, uint32_t owner)
{
    const uint64_t now = loop_now_ms(n->loop);
    uint64_t *asked_ms = &runs_get_contact(n, owner)->asked_ms;

    if (now - *asked_ms >= RUNS_ASK_AGAIN_MS) {
        *asked_ms = now - CONTACT_ASK_MS;
    }
}
