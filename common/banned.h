/*
 * banned - library functions that this project must not call. The Makefile includes this file
 * before every source of agent/ and common/, so a call does not compile. Names that are also
 * ordinary words (rand, random, system) cannot be forbidden here, because library headers use them;
 * tests/check/symbols.py looks for those.
 *
 * Use instead: str and buf for text, cur for untrusted bytes, str_u64() and related functions for
 * numbers, rng (or sys_random) for random numbers, time_format() of ids.h for dates, err_name() and
 * err_set() for errno, and the sys_* wrappers for the rest.
 */
#ifndef COMMON_BANNED_H
#define COMMON_BANNED_H

/* Include the headers that declare these functions first: a poisoned name may not even be
 * mentioned. */
#include <alloca.h>
#include <arpa/inet.h>
#include <netdb.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>
#include <wchar.h>

#undef alloca
#undef gets
#undef sprintf
#undef vsprintf

/* These do not check bounds. */
#pragma GCC poison strcpy strcat stpcpy strncpy strncat sprintf vsprintf gets alloca
/* These keep hidden state or modify their argument. */
#pragma GCC poison strtok strtok_r strsep localtime gmtime asctime ctime asctime_r ctime_r strerror
/* These hide errors or depend on the locale. */
#pragma GCC poison atoi atol atoll atof strtol strtoll strtoul strtoull scanf fscanf sscanf vsscanf
/* These are predictable, or are seeded outside our control. */
#pragma GCC poison srand srandom rand_r drand48 mktemp tmpnam tempnam tmpfile
/* popen runs a shell, vfork shares memory with our threads, usleep blocks; the others are obsolete
 * address functions. */
#pragma GCC poison popen vfork usleep gethostbyname gethostbyaddr inet_ntoa inet_addr inet_aton

#endif
