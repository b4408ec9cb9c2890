#include "agent/triggers/sensors/sensor.h"

static bool try_to_fire(struct trigger_sensor *s, const struct trigger_sensor_rule *r,
                        uint64_t now_ms)
{
    s->state = TRIGGER_SENSOR_SPENT;
    if (s->fired && now_ms - s->fired_ms < r->every_ms) {
        s->limited++;
        return false;
    }
    s->fired = true;
    s->fired_ms = now_ms;
    return true;
}

bool trigger_sensor_tick(struct trigger_sensor *s, const struct trigger_sensor_rule *r,
                         uint64_t now_ms)
{
    return s->state == TRIGGER_SENSOR_PENDING && now_ms >= s->pending_ms &&
           now_ms - s->pending_ms >= r->for_ms && try_to_fire(s, r, now_ms);
}

static bool should_rearm(const struct trigger_sensor_rule *r, bool holds, bool rearm)
{
    return r->has_rearm ? rearm : !holds;
}

static void rearm_if_fired(struct trigger_sensor *s, bool rearm)
{
    if (s->state == TRIGGER_SENSOR_SPENT && rearm) {
        s->state = TRIGGER_SENSOR_IDLE;
    }
}

void trigger_sensor_update_without_firing(struct trigger_sensor *s,
                                          const struct trigger_sensor_rule *r, bool holds,
                                          bool rearm, bool missing)
{
    if (missing) {
        rearm_if_fired(s, r->has_rearm && rearm);
        return;
    }
    if (s->state == TRIGGER_SENSOR_IDLE) {
        s->state =
            holds && !should_rearm(r, holds, rearm) ? TRIGGER_SENSOR_SPENT : TRIGGER_SENSOR_IDLE;
    } else if (s->state == TRIGGER_SENSOR_PENDING ? !holds : should_rearm(r, holds, rearm)) {
        s->state = TRIGGER_SENSOR_IDLE;
    }
}

bool trigger_sensor_process_reading(struct trigger_sensor *s, const struct trigger_sensor_rule *r,
                                    uint64_t now_ms, bool holds, bool rearm, bool missing)
{
    if (s->seen && now_ms < s->last_ms) {
        now_ms = s->last_ms;
    }
    if (missing) {
        rearm_if_fired(s, r->has_rearm && rearm);
        return false;
    }
    if (s->seen && now_ms - s->last_ms < r->debounce_ms) {
        s->debounced++;
        return false;
    }
    s->seen = true;
    s->last_ms = now_ms;
    const bool armed = should_rearm(r, holds, rearm);
    rearm_if_fired(s, armed);
    if (s->state == TRIGGER_SENSOR_IDLE && holds) {
        s->state = TRIGGER_SENSOR_PENDING;
        s->pending_ms = now_ms;
    } else if (s->state == TRIGGER_SENSOR_PENDING && !holds) {
        s->state = TRIGGER_SENSOR_IDLE;
    }
    const bool off = trigger_sensor_tick(s, r, now_ms);
    rearm_if_fired(s, armed);
    return off;
}

bool trigger_sensor_is_in_initial_state(const struct trigger_sensor *s,
                                        const struct trigger_sensor_rule *r, uint64_t now_ms)
{
    return s->state == TRIGGER_SENSOR_IDLE &&
           (!s->seen || (now_ms >= s->last_ms && now_ms - s->last_ms >= r->debounce_ms)) &&
           (!s->fired || (now_ms >= s->fired_ms && now_ms - s->fired_ms >= r->every_ms));
}
