/*
 * sys_reading - this machine's own measurements, for sensors: "load1", "memory.available_bytes",
 * "temperature.celsius", "memory.pressure_some_avg10", …
 */
#ifndef AGENT_TRIGGERS_SENSORS_SYS_READING_H
#define AGENT_TRIGGERS_SENSORS_SYS_READING_H

#include <stdbool.h>

/* Takes the measurement with this name. Returns false if this machine has no such reading. */
bool trigger_read_system_metric(const char *name, double *ret);

#endif
