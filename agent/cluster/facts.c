#include "agent/cluster/facts.h"

#include <stdio.h>

#include "agent/routing/data.h"
#include "common/insist.h"

static const struct {
    const char *fact;
    uint8_t bit;
} feature_facts[] = {
    { "cpu-cpuid.AESNI", ROUTE_HAS_AES },      { "cpu-cpuid.AES", ROUTE_HAS_AES },
    { "cpu-cpuid.SHA", ROUTE_HAS_SHA },        { "cpu-cpuid.SHA2", ROUTE_HAS_SHA },
    { "cpu-cpuid.AVX512F", ROUTE_HAS_AVX512 }, { "cpu-cpuid.SVE2", ROUTE_HAS_AVX512 },
    { "cpu-cpuid.AVX2", ROUTE_HAS_AVX2 },      { "cpu-cpuid.SVE", ROUTE_HAS_AVX2 },
};

static uint64_t parse_bounded_number(struct str value, uint64_t max)
{
    uint64_t v;

    return str_u64(value, &v) == 0 && v <= max ? v : 0;
}

/* Returns a fact's part of the machine's kind, or 0. The parts are added, so their order does not
 * matter. Single devices are left out, because their names are often serial numbers. */
static uint32_t hash_kind_fact(const struct route_fact *f)
{
    if (str_eqs(f->name, FACT_CPUS) || str_eqs(f->name, FACT_POOL)) {
        return route_kind_hash(f->name) ^ route_kind_hash(f->value);
    }
    if (!str_starts(f->name, ROUTE_FACT_DEVICE)) {
        return 0;
    }
    const struct str after_vendor =
        str_slice(f->name, (size_t)(str_find(f->name, '/') + 1), f->name.n);
    return str_find(after_vendor, '/') < 0 ? route_kind_hash(f->name) : 0;
}

void facts_read_machine_class(const struct route_fact *facts, size_t n, struct facts_class *ret)
{
    struct facts_class c = { .isa = 0 };

    for (size_t i = 0; i < n; i++) {
        const struct route_fact *f = &facts[i];
        c.kind += hash_kind_fact(f);
        if (str_eqs(f->name, "node.class") && f->value.n < ROUTE_CLASS_CAP) {
            c.class_id = f->value;
        } else if (str_eqs(f->name, "kubernetes.io/arch")) {
            c.arch = f->value;
        } else if (str_eqs(f->name, FACT_LEVEL)) {
            c.isa = (uint8_t)parse_bounded_number(f->value, 4);
        } else if (str_eqs(f->name, FACT_LLC)) {
            c.features.llc_mib = (float)parse_bounded_number(f->value, 1 << 20);
        } else if (str_eqs(f->name, FACT_MHZ)) {
            c.features.ghz = (float)parse_bounded_number(f->value, 100000) / 1000;
        } else if (str_eqs(f->name, ROUTE_FACT_DISK)) {
            c.disk_bytes = parse_bounded_number(f->value, INT64_MAX);
        } else if (str_eqs(f->name, FACT_LEAVES)) {
            c.leaves_when_idle = str_eqs(f->value, "true");
        } else if (str_starts(f->name, ROUTE_FACT_DEVICE)) {
            c.has_devices = c.has_devices || parse_bounded_number(f->value, UINT32_MAX) != 0;
        } else {
            for (size_t k = 0; k < ARRAY_LEN(feature_facts); k++) {
                if (str_eqs(f->name, feature_facts[k].fact) && !str_eqs(f->value, "false")) {
                    c.features.bits |= feature_facts[k].bit;
                }
            }
        }
    }
    *ret = c;
}

void facts_copy_class_to_candidate(const struct facts_class *from, struct route_candidate *to)
{
    to->class_id = from->class_id;
    to->kind = from->kind;
    to->features = from->features;
    to->isa = from->isa;
    to->arch = from->arch;
    to->disk_bytes = from->disk_bytes;
    to->has_devices = from->has_devices;
}

unsigned facts_count_slots(const struct facts_size *size, unsigned used, uint32_t cpu_held_milli)
{
    const uint32_t room = size->cpu_room_milli;
    const uint64_t fit =
        (uint64_t)used + (room > cpu_held_milli ? room - cpu_held_milli : 0) / 1000;

    return room != 0 && fit < size->slots ? (unsigned)fit : size->slots;
}

/* A load row has little space, so a share is a list of numbers. */
enum { SHARE_TEXT_MAX = 5 * 11 + 8 }; /* with the brackets that close the row */
#define SHARE(member) FIELD(route_share, member, #member, UINT)
static const struct fields_row share_items[] = {
    SHARE(key), SHARE(runs), SHARE(busy_milli), SHARE(held_milli), SHARE(priority), FIELDS_END,
};

static void write_shares(struct json_w *w, const struct fields_row *f, const void *p)
{
    const struct route_sharing *s = p;

    json_kv_arr(w, f->name.p);
    /* Write as many shares as fit: a load row that lists many devices has little space left. An
     * owner gets all shares when this node refuses an offer. */
    for (size_t i = 0; i < s->len && w->out->len + SHARE_TEXT_MAX < w->out->max; i++) {
        FIELDS_EACH (item, share_items) {
            json_w_u64(w, fields_get(item, &s->shares[i]));
        }
    }
    json_w_end(w);
}

static int read_shares(struct fields_reader *r, const struct json *list, void *p)
{
    const struct fields_row *item = share_items;
    struct route_share share = { .key = 0 };
    uint64_t value;

    for (const struct json *v = json_at(list, 0); json_uint(v, UINT32_MAX, &value); v = v->next) {
        fields_set(item++, &share, value);
        if (item->name.p == NULL) {
            route_list_share(p, &share);
            item = share_items;
        }
    }
    return 0;
}

/* The shares' disk time follows in a list of its own, as pairs with the key: 0.6.0 reads the list
 * above in fives. */
static bool holds_disk(const void *p)
{
    const struct route_sharing *s = p;

    return s->disk_milli != 0;
}

static void write_disk_shares(struct json_w *w, const struct fields_row *f, const void *p)
{
    const struct route_sharing *s = p;

    if (w->out->len + SHARE_TEXT_MAX >= w->out->max) {
        return;
    }
    json_kv_arr(w, f->name.p);
    for (size_t i = 0; i < s->len && w->out->len + SHARE_TEXT_MAX / 2 < w->out->max; i++) {
        if (s->shares[i].disk_milli != 0) {
            json_w_u64(w, s->shares[i].key);
            json_w_u64(w, s->shares[i].disk_milli);
        }
    }
    json_w_end(w);
}

static int read_disk_shares(struct fields_reader *r, const struct json *list, void *p)
{
    uint64_t key;
    uint64_t milli;

    for (const struct json *v = json_at(list, 0);
         json_uint(v, UINT32_MAX, &key) && json_uint(v->next, UINT32_MAX, &milli);
         v = v->next->next) {
        struct route_share share = route_find_share(p, (uint32_t)key);
        share.disk_milli = (uint32_t)milli;
        route_list_share(p, &share);
    }
    return 0;
}

#define SHARING(member, key, ...) \
    FIELD(route_sharing, member, key, __VA_ARGS__, .flags = FIELDS_OMIT)
const struct fields_row facts_sharing_fields[] = {
    SHARING(presumed_milli, "idle", UINT),
    SHARING(short_milli, "short", UINT),
    SHARING(kept_slots, "free", UINT),
    SHARING(kept_memory_bytes, "mem", UINT),
    SHARING(full_priority, "prio", UINT),
    SHARING(parents, "par", UINT),
    SHARING(parents_bytes, "parmem", UINT),
    SHARING(disk_milli, "io", UINT),
    SHARING(disk_width, "iow", UINT),
    SHARING(disk_ways, "ion", UINT),
    SHARING(len, "jobs", CUSTOM, .write = write_shares, .read = read_shares),
    SHARING(len, "ios", CUSTOM, .write = write_disk_shares, .read = read_disk_shares,
            .has = holds_disk),
    FIELDS_END,
};

/* ---- this node's facts ---- */

void facts_add(struct facts *f, struct str name, struct str value)
{
    if (f->len < FACTS_MAX) {
        f->v[f->len++] = (struct route_fact){ .name = name, .value = value };
    }
}

static void add_labels(struct facts *f)
{
    struct str rest = str_of(f->labels);
    struct str piece;

    while (str_split(&rest, ',', &piece)) {
        ptrdiff_t eq = str_find(piece, '=');
        if (eq > 0) {
            facts_add(f, str_slice(piece, 0, (size_t)eq),
                      str_slice(piece, (size_t)eq + 1, piece.n));
        }
    }
}

void facts_build_for_node(const struct settings *s, const struct hardware_facts *machine,
                          const char *class_id, struct facts *ret)
{
    ret->len = 0;
    (void)snprintf(ret->labels, sizeof ret->labels, "%s", s->node.labels);
    (void)snprintf(ret->cpus, sizeof ret->cpus, "%u", machine->cpus_usable);
    (void)snprintf(ret->llc, sizeof ret->llc, "%llu",
                   (unsigned long long)(hardware_llc_bytes(machine) >> 20));
    (void)snprintf(ret->mhz, sizeof ret->mhz, "%u", machine->base_mhz);
    (void)snprintf(ret->level, sizeof ret->level, "%u", machine->microarch_level);
    facts_add(ret, STR("node.name"), str_of(s->node.name));
    facts_add(ret, STR("node.class"), str_of(class_id));
    facts_add(ret, STR(FACT_CPUS), str_of(ret->cpus));
    facts_add(ret, STR(FACT_MQTT), s->mqtt.url[0] != '\0' ? STR("true") : STR("false"));
    facts_add(ret, STR("kubernetes.io/arch"),
              machine->arch == HARDWARE_ARCH_ARM64 ? STR("arm64") : STR("amd64"));
    facts_add(ret, STR("cpu-model.vendor_id"), str_of(machine->vendor));
    facts_add(ret, STR(FACT_LLC), str_of(ret->llc));
    facts_add(ret, STR(FACT_MHZ), str_of(ret->mhz));
    if (machine->microarch_level != 0) {
        facts_add(ret, STR(FACT_LEVEL), str_of(ret->level));
    }
    for (int c = 0; c < HARDWARE_CAP_COUNT; c++) {
        const char *name = hardware_cap_name((enum hardware_cap)c);
        if (name != NULL && hardware_caps_has(&machine->usable, (enum hardware_cap)c)) {
            facts_add(ret, str_of(name), STR("true"));
        }
    }
    add_labels(ret);
}
