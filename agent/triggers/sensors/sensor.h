/*
 * sensor - edge detection on a stream of readings: a sensor fires once when its condition becomes
 * true (a "crossing"), not once per reading.
 *
 * A sensor is idle until its condition holds. After it has held for `for_ms` without a break, the
 * sensor fires once and is spent. It is armed again when the `rearm` condition holds, or without
 * one when the condition is false. `every_ms` is the least time between two firings: a crossing
 * that comes sooner does not fire and is counted as limited. Readings within `debounce_ms` of the
 * last accepted reading are ignored.
 *
 *            holds                  for_ms passed          rearm
 *   IDLE ------------> PENDING ------------------> SPENT --------> IDLE
 *     ^    (for_ms 0: straight to SPENT, firing)     |
 *     +------ no longer holds ------+                +-- stays until rearmed
 *
 * A reading that satisfies both conditions fires and rearms at once. So with a `rearm` that always
 * holds, a sensor fires on each message.
 *
 * A reading with a missing operand changes nothing, unless it satisfies `rearm`. Pure: time is a
 * parameter. Time never goes back here: a reading with an earlier time gets the time of the last
 * reading.
 */
#ifndef AGENT_TRIGGERS_SENSORS_SENSOR_H
#define AGENT_TRIGGERS_SENSORS_SENSOR_H

#include <stdbool.h>
#include <stdint.h>

struct trigger_sensor_rule {
    uint64_t for_ms;
    uint64_t debounce_ms;
    uint64_t every_ms;
    bool has_rearm;
};

enum trigger_sensor_state {
    TRIGGER_SENSOR_IDLE,
    TRIGGER_SENSOR_PENDING,
    TRIGGER_SENSOR_SPENT,
};

/* A sensor's state for one MQTT topic or one node. All zeroes is the initial state. */
struct trigger_sensor {
    enum trigger_sensor_state state;
    bool seen;           /* last_ms is valid */
    bool fired;          /* fired_ms is valid */
    uint64_t last_ms;    /* time of the last accepted reading */
    uint64_t pending_ms; /* when the condition became true */
    uint64_t fired_ms;
    uint64_t limited;   /* firings suppressed by every_ms */
    uint64_t debounced; /* readings ignored because of debounce_ms */
};

/* Feeds one reading, given as the results of the condition (holds) and the rearm condition.
 * missing: an operand was missing. Returns true if the sensor fires. */
bool trigger_sensor_process_reading(struct trigger_sensor *s, const struct trigger_sensor_rule *r,
                                    uint64_t now_ms, bool holds, bool rearm, bool missing);
/* Feeds a reading from before the subscription began. The sensor may have fired for it already, so
 * it updates the state but never fires. */
void trigger_sensor_update_without_firing(struct trigger_sensor *s,
                                          const struct trigger_sensor_rule *r, bool holds,
                                          bool rearm, bool missing);
/* Advances time without a reading. Returns true if the sensor fires because for_ms has passed. */
bool trigger_sensor_tick(struct trigger_sensor *s, const struct trigger_sensor_rule *r,
                         uint64_t now_ms);
/* Is the state equivalent to the initial state? Then it may be discarded. */
bool trigger_sensor_is_in_initial_state(const struct trigger_sensor *s,
                                        const struct trigger_sensor_rule *r, uint64_t now_ms);

#endif
