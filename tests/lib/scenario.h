/*
 * scenario - a test case that brings about a rare situation step by step, on a virtual clock and
 * one thread. Only scenarios count code probes (common/code_probe.h), and in a scenario test_seed()
 * is constant, so the counts never depend on chance.
 */
#ifndef TESTS_LIB_SCENARIO_H
#define TESTS_LIB_SCENARIO_H

#include <stdbool.h>

#include "tests/lib/cases.h"

#define SCENARIO(name) TEST_BETWEEN(name, scenario_begin, scenario_end)

int scenario_begin(void **state);
/* Prints "code probe NAME: COUNT" for each probe that the scenario has reached. */
int scenario_end(void **state);
bool scenario_is_running(void);

#endif
