/*
 * cli_ca - the list of certificates that an authority has issued: the file `issued` beside its key.
 * Pure. Each line has this form:
 *
 *   SERIAL NAME until=2027-01-31T00:00:00Z by=SERIAL [revoked=2026-12-01T10:00:00Z]
 *
 * `by` is the serial number of the issuing authority; during a rotation there are two authorities.
 */
#ifndef AGENT_CLI_ADMIN_CLI_CA_H
#define AGENT_CLI_ADMIN_CLI_CA_H

#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum {
    CLI_CA_SERIAL_CAP = 43,
    CLI_CA_NAME_CAP = 65,
    CLI_CA_ENTRIES_MAX = 100000,
    CLI_CA_FILE_MAX = 32 * 1024 * 1024,
};

struct cli_ca_entry {
    char serial[CLI_CA_SERIAL_CAP]; /* hex, upper case */
    char name[CLI_CA_NAME_CAP];
    char by[CLI_CA_SERIAL_CAP];
    int64_t until_s;   /* seconds since 1970 */
    int64_t revoked_s; /* 0: not revoked */
};

struct cli_ca_list {
    struct cli_ca_entry *items;
    size_t len, cap;
};

/* Parses the text of the file `issued` into *ret. On -EINVAL or -E2BIG, *ret is empty and e says
 * "issued:LINE: what is wrong". */
int cli_ca_parse(struct str text, struct cli_ca_list *ret, struct err *e);
/* Appends an entry. Returns 0 or -E2BIG. */
int cli_ca_add(struct cli_ca_list *list, const struct cli_ca_entry *entry, struct err *e);
/* Removes the entries that the authority with the serial number `by` issued. */
void cli_ca_drop(struct cli_ca_list *list, const char *by);
/* Revokes the entries whose name is `which`, or whose serial number begins with it (at least 8
 * digits). Returns how many were newly revoked. */
size_t cli_ca_revoke(struct cli_ca_list *list, struct str which, int64_t now_s);
void cli_ca_write(const struct cli_ca_list *list, struct buf *out);
void cli_ca_release(struct cli_ca_list *list);

#endif
