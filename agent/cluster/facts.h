/*
 * facts - what a node says of its machine, as pairs of text: hardware capabilities, labels, and the
 * few figures that decide how fast runs are there. Pure.
 */
#ifndef AGENT_CLUSTER_FACTS_H
#define AGENT_CLUSTER_FACTS_H

#include <stddef.h>
#include <stdint.h>

#include "agent/hardware/hardware.h"
#include "agent/routing/learn.h"
#include "agent/routing/routing.h"
#include "common/settings.h"

enum { FACTS_MAX = 320 }; /* of one node */

#define FACT_LLC "cpu-cache.llc-mib"
#define FACT_MHZ "cpu-model.base-mhz"
#define FACT_LEVEL "cpu-model.x86-64-level"
/* "true" or "false": does the node have a broker (mqtt.url)? */
#define FACT_MQTT "node.mqtt"

/* What a machine gives to runs. */
struct facts_size {
    unsigned slots; /* the most runs at a time */
    uint64_t memory_bytes;
    uint32_t cpu_milli;      /* 1000: one processor */
    uint32_t cpu_room_milli; /* processors that all runs together may hold; 0: only slots count */
};
/* The slots that people and members of release 0.3.0 are told of: the `used` ones, whose runs hold
 * cpu_held_milli, and one for each further run that fits if it keeps a processor busy. */
unsigned facts_slots(const struct facts_size *size, unsigned used, uint32_t cpu_held_milli);

/* How much of a node's processors is held, as its load row and its answers tell it. */
struct facts_cpu {
    bool
        reported; /* false: a member of release 0.3.0, where each used slot counts as a processor */
    uint32_t held_milli;
    /* Of the free slots, those for which no whole processor is left: only runs that mostly wait can
     * use them. Members of release 0.3.0 are not told of these slots. */
    unsigned light_slots;
};

/* This node's own. */
struct facts {
    size_t len;
    struct route_fact v[FACTS_MAX];
    char labels[SETTINGS_LIST_MAX]; /* what some of them point into */
    char cpus[16], llc[24], mhz[16], level[16];
};
/* Capabilities, labels and the few facts that people select by. Their texts are in what is given
 * here, and in *ret. */
void facts_make(const struct settings *s, const struct hardware_facts *machine,
                const char *class_id, struct facts *ret);

/* What decides how fast a node's runs are. Texts are the facts' own. */
struct facts_class {
    struct str class_id; /* empty: the node did not say */
    struct str arch;
    struct route_features features;
    uint8_t isa; /* x86-64 level; 0: not known */
    /* Not of its class, but asked for at every decision, too. */
    uint64_t disk_bytes;
    uint32_t disk_mib_per_s;
    bool has_devices;
};
void facts_class_of(const struct route_fact *facts, size_t n, struct facts_class *ret);
/* Fills in what placement wants to know of a node's class. */
void facts_class_publish(const struct facts_class *from, struct route_candidate *to);

#endif
