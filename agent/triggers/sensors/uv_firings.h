/*
 * uv_firings - keeps the firings of sensors until their runs are accepted.
 *
 * A firing is the TABLE_FIRING row "NODE/SLOT": a line of JSON, and then the reading. The node that
 * wrote the row submits the run, also after a restart. Another member does so if that node is gone
 * or draining. Slots are used again, so that removed rows do not pile up as tombstones.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_FIRINGS_H
#define AGENT_TRIGGERS_SENSORS_UV_FIRINGS_H

#include "common/list.h"
#include "common/map.h"

struct node;

struct trigger_sensor_firings {
    struct node *node;
    struct list all;
    struct list overflows; /* the firings that count others, for which there was no space */
    struct map by_row;     /* the firings that have a row, by its key */
    size_t bytes;
    unsigned free_slot; /* no lower slot is known to be free */
};

struct trigger_sensor_message {
    struct str job, sensor; /* the sensor's id */
    struct str topic;       /* empty for a node's own reading */
    struct str payload;
    int64_t created_us; /* of the sensor */
    uint64_t crossing;  /* see struct trigger_stream; 0: no other node can have this firing */
};

void trigger_sensor_firings_init(struct trigger_sensor_firings *all, struct node *n);
void trigger_sensor_firings_release(struct trigger_sensor_firings *all);
/* Begins a firing. With changes_state, the caller goes on to publish the sensor's new state; the
 * run is then submitted when the members have both rows. Otherwise the firing gets its row only if
 * it has to wait. */
void trigger_sensor_fire(struct trigger_sensor_firings *all, const struct trigger_sensor_message *m,
                         bool changes_state);
/* Writes the rows of the firings that have waited since the last call, or of all firings. */
void trigger_sensor_firings_store(struct trigger_sensor_firings *all, bool is_closing);
/* Begins the firings that an earlier process or an absent node has left in the table. */
void trigger_sensor_firings_adopt(struct trigger_sensor_firings *all);

#endif
