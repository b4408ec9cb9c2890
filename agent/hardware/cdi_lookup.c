/* A cache, so that the host is queried only once about each path in the CDI files. */

#include "agent/hardware/cdi_internal.h"
#include "common/insist.h"
#include "common/mem.h"

enum { LOOKS_MAX = 8192 };

void hardware_cdi_lookups_init(struct cdi_lookups *l, const struct hardware_cdi_host *host)
{
    *l = (struct cdi_lookups){ .host = host };
    /* Only root chooses the paths, so the hash needs no secret key. */
    map_init(&l->seen, LOOKS_MAX, 0, 0);
}

void hardware_cdi_lookups_release(struct cdi_lookups *l)
{
    map_release_with_values(&l->seen);
}

struct cdi_lookup *hardware_cdi_lookup(struct cdi_lookups *l, const char *path)
{
    struct cdi_lookup *look = map_get(&l->seen, str_of(path));
    if (look != NULL) {
        return look;
    }
    l->spare = (struct cdi_lookup){ .error = 0 };
    (void)str_copy(l->spare.path, sizeof l->spare.path, str_of(path));
    l->spare.error = l->host->stat(l->host->arg, path, &l->spare.mode, &l->spare.number);
    if (l->seen.len == LOOKS_MAX) {
        return &l->spare;
    }
    look = mem_dup(&l->spare, sizeof *look);
    INSIST(map_add(&l->seen, str_of(look->path), look) == 0);
    return look;
}

const char *hardware_cdi_lookup_soname(struct cdi_lookups *l, const char *path)
{
    struct cdi_lookup *look = hardware_cdi_lookup(l, path);
    if (!look->soname_asked &&
        l->host->soname(l->host->arg, path, look->soname, sizeof look->soname) != 0) {
        look->soname[0] = '\0';
    }
    look->soname_asked = true;
    return look->soname;
}
