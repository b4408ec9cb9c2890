/*
 * sys_reading - what this machine says of itself, for sensors: "load1", "memory.available_bytes",
 * "temperature.celsius", "memory.pressure_some_avg10", …
 */
#ifndef AGENT_TRIGGERS_SENSORS_SYS_READING_H
#define AGENT_TRIGGERS_SENSORS_SYS_READING_H

#include <stdbool.h>

/* False: there is no such reading here. */
bool trigger_reading(const char *name, double *ret);

#endif
