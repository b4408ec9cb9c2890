/*
 * origin - the number that tells data which were never one cluster's apart.
 *
 * The first users' rows in a shared table give it an origin: the time at which the table began. It
 * is stored as the decision row "origin:NUMBER", so every member and every backup has it.
 * Members that write such a row at once leave several, all of which are the cluster's. 0 stands for
 * a table without users' rows.
 */
#ifndef COMMON_ORIGIN_H
#define COMMON_ORIGIN_H

#include <stdint.h>

#define ORIGIN_KEY "origin:"

/* Numbers of enum table_type, for programs that read table.db. The first is that of the origin's
 * row. The others are those of the rows that users write: jobs, tokens, secrets, pauses, quotas,
 * schedules of /2, and tags. Their tombstones count too. */
enum { ORIGIN_ROW_TYPE = 30 };
static const uint8_t origin_row_types[] = { 8, 9, 10, 14, 19, 21, 22 };

/* Returns the origin for a table with users' rows, and with this table_sizes.created_ms. */
static inline uint64_t origin_from_creation(uint64_t created_ms)
{
    return created_ms != 0 ? created_ms : 1;
}

#endif
