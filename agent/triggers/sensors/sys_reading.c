#include "agent/triggers/sensors/sys_reading.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/str.h"
#include "common/sys/sys.h"

/* Reads a /proc/pressure file ("some avg10=0.12 avg60=…"): the number after `name` in the line that
 * begins with `line`. */
static bool read_proc_pressure(const char *file, const char *line, const char *name, double *ret)
{
    char text[512];
    char path[64];

    (void)snprintf(path, sizeof path, "/proc/pressure/%s", file);
    if (sys_read_text(AT_FDCWD, path, text, sizeof text) < 0) {
        return false;
    }
    const char *at = strstr(text, line);
    at = at != NULL ? strstr(at, name) : NULL;
    if (at == NULL) {
        return false;
    }
    *ret = strtod(at + strlen(name) + 1, NULL);
    return true;
}

static bool read_meminfo(const char *name, double *ret)
{
    char text[8192];

    if (sys_read_text(AT_FDCWD, "/proc/meminfo", text, sizeof text) < 0) {
        return false;
    }
    const char *at = strstr(text, name);
    if (at == NULL) {
        return false;
    }
    *ret = strtod(at + strlen(name), NULL) * 1024;
    return true;
}

static bool read_temperature(double *ret)
{
    char text[32];

    if (sys_read_text(AT_FDCWD, "/sys/class/thermal/thermal_zone0/temp", text, sizeof text) < 0) {
        return false;
    }
    *ret = strtod(text, NULL) / 1000;
    return true;
}

bool trigger_read_system_metric(const char *name, double *ret)
{
    struct str s = str_of(name);
    ptrdiff_t dot = str_find(s, '.');
    double load[3];

    if (str_starts(s, "load") && getloadavg(load, 3) == 3) {
        *ret = strcmp(name, "load15") == 0  ? load[2]
               : strcmp(name, "load5") == 0 ? load[1]
                                            : load[0];
        return strcmp(name, "load1") == 0 || strcmp(name, "load5") == 0 ||
               strcmp(name, "load15") == 0;
    }
    if (strcmp(name, "memory.available_bytes") == 0) {
        return read_meminfo("MemAvailable:", ret);
    }
    if (strcmp(name, "temperature.celsius") == 0) {
        return read_temperature(ret);
    }
    /* A name such as memory.pressure_some_avg10 gives the file, the line and the average. */
    if (dot > 0 && str_starts(str_slice(s, (size_t)dot, s.n), ".pressure_")) {
        char file[16];
        bool some = strstr(name, "_some_") != NULL;
        const char *average = strrchr(name, '_') + 1;
        return str_copy(file, sizeof file, str_slice(s, 0, (size_t)dot)) == 0 &&
               read_proc_pressure(file, some ? "some" : "full", average, ret);
    }
    return false;
}
