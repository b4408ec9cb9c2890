/* Looks devices up in a node's inventory, the JSON that describes its disk, volumes, caches and
 * devices (README.md). Pure. */
#include "agent/sandbox/sandbox.h"

const struct json *sandbox_inventory_device(const struct json_doc *inventory, struct str id)
{
    const struct json *d = json_first(json_root(inventory), "devices");
    struct str wanted_kind = { NULL, 0 };

    (void)str_split(&id, '=', &wanted_kind);
    for (; d != NULL; d = d->next) {
        struct str name;
        if (str_eqs(wanted_kind, json_text(d, "kind")) && json_str(json_first(d, "names"), &name) &&
            str_eq(name, id)) {
            return d;
        }
    }
    return NULL;
}
