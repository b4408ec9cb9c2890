/* facts - a node's description of its machine, as name/value strings: hardware capabilities,
 * labels, and the few figures that decide how fast runs are on that machine. Pure. */
#ifndef AGENT_CLUSTER_FACTS_H
#define AGENT_CLUSTER_FACTS_H

#include <stddef.h>
#include <stdint.h>

#include "agent/hardware/hardware.h"
#include "agent/routing/learn.h"
#include "agent/routing/routing.h"
#include "common/fields.h"
#include "common/settings.h"

enum { FACTS_MAX = 320 }; /* per node */

#define FACT_LLC "cpu-cache.llc-mib"
#define FACT_MHZ "cpu-model.base-mhz"
#define FACT_LEVEL "cpu-model.x86-64-level"
/* A fact whose value is "true" or "false": does the node have an MQTT broker (setting mqtt.url)? */
#define FACT_MQTT "node.mqtt"
/* "true" unless the node's registry.docker_hub is "no"; then the fact is absent. */
#define FACT_HUB "node.docker-hub"
/* "false" if the node cannot give runs the network "nat"; otherwise the fact is absent. */
#define FACT_NAT "node.nat"
#define FACT_NAT_REQUIREMENT FACT_NAT "!=false"
#define FACT_CPUS "node.cpus"
#define FACT_POOL "pool" /* a label */
/* "true" on a runner with cluster.leave_when_idle; otherwise the fact is absent. */
#define FACT_LEAVES "node.leaves-when-idle"

/* The resources that a machine offers to runs. */
struct facts_size {
    unsigned slots; /* the most runs at a time */
    uint64_t memory_bytes;
    uint32_t cpu_milli;      /* 1000: one processor */
    uint32_t cpu_room_milli; /* processors that all runs together may hold; 0: only slots count */
};
/* Returns the slot count that is shown to users. It is the `used` slots, whose runs reserve
 * cpu_held_milli together, plus one slot for each whole processor that is still unreserved, and at
 * most size->slots. */
unsigned facts_count_slots(const struct facts_size *size, unsigned used, uint32_t cpu_held_milli);

/* How much of a node's processor capacity is reserved, as its load row and its responses report. */
struct facts_cpu {
    uint32_t held_milli;
    /* The number of free slots for which no whole processor is left, so that only mostly idle runs
     * can use them. Rows and messages count these slots apart from the other free slots. */
    unsigned light_slots;
    struct route_sharing sharing;
};
/* The members of struct route_sharing in rows and messages. */
extern const struct fields_row facts_sharing_fields[];

/* The facts of this node. */
struct facts {
    size_t len;
    struct route_fact v[FACTS_MAX];
    char labels[SETTINGS_LIST_MAX]; /* storage that the label facts point into */
    char cpus[16], llc[24], mhz[16], level[16];
};
/* Builds this node's facts: capabilities, labels and the few values that users select nodes by. The
 * strings point into the arguments and into *ret. */
void facts_build_for_node(const struct settings *s, const struct hardware_facts *machine,
                          const char *class_id, struct facts *ret);
/* Appends a fact, if there is space. The strings are not copied. */
void facts_add(struct facts *f, struct str name, struct str value);

/* The properties that decide how fast a node's runs are. The strings point into the facts. */
struct facts_class {
    struct str class_id; /* empty: the node has not published a class */
    uint32_t kind;       /* route_candidate.kind */
    struct str arch;
    struct route_features features;
    uint8_t isa; /* x86-64 level; 0: not known */
    /* Not part of the node class, but every placement decision needs these. */
    uint64_t disk_bytes;
    bool has_devices;
    bool leaves_when_idle;
};
void facts_read_machine_class(const struct route_fact *facts, size_t n, struct facts_class *ret);
/* Copies a node's class, disk and device figures into `to`, which describes that node to the code
 * that chooses a node for a run. */
void facts_copy_class_to_candidate(const struct facts_class *from, struct route_candidate *to);

#endif
