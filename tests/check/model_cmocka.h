/*
 * model_cmocka - tells the analyser of clang-tidy that a failed assertion of cmocka does not
 * return. Put before the unit tests in its run, and in no other.
 */
#ifndef TESTS_CHECK_MODEL_CMOCKA_H
#define TESTS_CHECK_MODEL_CMOCKA_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define _assert_true(result, text, file, line) ((result) ? (void)0 : __builtin_trap())
#define _assert_int_equal(a, b, file, line) ((a) == (b) ? (void)0 : __builtin_trap())
#define _fail(file, line) __builtin_trap()

#endif
