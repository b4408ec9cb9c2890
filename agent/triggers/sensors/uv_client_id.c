#include "agent/triggers/sensors/uv_client_id.h"

#include <inttypes.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "common/rendezvous.h"

enum { TEXT_CAP = 32 };

static struct str format_row_key(const char *filter, char dst[TEXT_CAP])
{
    (void)snprintf(dst, TEXT_CAP, "mqtt-%016" PRIx64, rendezvous_key(str_of(filter)));
    return str_of(dst);
}

uint64_t trigger_get_client_number(const struct node *n, const char *filter)
{
    struct table_row_view row;
    char key[TEXT_CAP];
    uint64_t number = 0;

    if (table_get(table_core(n->table), TABLE_SENSOR, STR(""), format_row_key(filter, key), &row) &&
        str_u64(row.value, &number) == 0) {
        return number;
    }
    return rendezvous_key(str_of(filter));
}

uint64_t trigger_choose_client_number(const struct node *n, const struct trigger_group *g)
{
    const struct trigger_entry *job = LIST_ITEM(g->refs.next, struct trigger_ref, link)->entry;
    /* Not random, because two nodes may take themselves for the filter's owner for a moment. */
    const uint64_t facts[] = { rendezvous_key(str_of(g->text)), (uint64_t)job->created_us,
                               roster_hash_cluster_id(n) };
    const uint64_t stored = trigger_get_client_number(n, g->text);

    return stored == facts[0] && cluster_supports_protocol(n, PROTOCOL_0_7)
               ? rendezvous_key((struct str){ (const char *)facts, sizeof facts })
               : stored;
}

void trigger_store_client_number(struct node *n, const char *filter, uint64_t number)
{
    const uint64_t shared = rendezvous_key(str_of(filter));
    char key[TEXT_CAP];
    char value[TEXT_CAP];

    if (number != shared && trigger_get_client_number(n, filter) == shared) {
        (void)snprintf(value, sizeof value, "%" PRIu64, number);
        (void)table_write(n->table, TABLE_SENSOR, format_row_key(filter, key), str_of(value), NULL,
                          NULL, NULL);
    }
}

void trigger_forget_client_number(struct node *n, const char *filter)
{
    char key[TEXT_CAP];

    (void)table_remove(n->table, TABLE_SENSOR, format_row_key(filter, key), NULL, NULL, NULL);
}
