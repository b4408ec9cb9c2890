/*
 * code_probe - named counters in rare branches. `make unit` fails if no scenario reaches one of
 * them (tests/sim/README.md). A probe counts only in builds with AddressSanitizer; in the product
 * it is nothing, so its condition must have no side effect.
 */
#ifndef COMMON_CODE_PROBE_H
#define COMMON_CODE_PROBE_H

#include <stddef.h>

#if defined(__SANITIZE_ADDRESS__)
#define CODE_PROBES_COUNT
#elif defined(__has_feature)
#if __has_feature(address_sanitizer)
#define CODE_PROBES_COUNT
#endif
#endif

/* tests/lib/scenario.c defines this function. Other programs lack it. */
__attribute__((weak)) void code_probe_count(const char *name);

#ifdef CODE_PROBES_COUNT
#define CODE_PROBE_IF(name, cond) \
    (code_probe_count != NULL && (cond) ? code_probe_count(#name) : (void)0)
#else
#define CODE_PROBE_IF(name, cond) ((void)0)
#endif

#define CODE_PROBE(name) CODE_PROBE_IF(name, 1)

#endif
