/* uv_disk - the health of the disk that holds this node's databases. */
#ifndef AGENT_BASE_UV_DISK_H
#define AGENT_BASE_UV_DISK_H

#include <stdbool.h>
#include <stddef.h>

struct node;

enum disk_fault {
    DISK_OK,
    DISK_FULL,    /* less than store.min_free_bytes is free, or a write found no space */
    DISK_FAILING, /* a database had an I/O error, and no probe has succeeded since */
    DISK_HUNG,    /* writes wait, and none has ended for 30 s */
    DISK_DAMAGED, /* a database is corrupt; this lasts until the node is restarted */
};

/* Call it on every tick. It is cheap, and starts the probes that find a fault of an idle node and
 * the end of a fault. */
enum disk_fault disk_find_fault(struct node *n);
/* Writes a sentence about the last result of disk_find_fault(), with the file and the remedy; ""
 * for DISK_OK. It takes up to 180 bytes and the file's path. Returns dst. */
const char *disk_explain_fault(const struct node *n, char *dst, size_t cap);
/* Have writes waited for a second, with none ending? Then a write on the loop's thread would
 * probably block too, so put it off. */
bool disk_is_stalled(const struct node *n);

#endif
