/* Limits that a program reaches without being ended for it, as they can be seen from inside.
 *
 * A file system without room fails a write, and what the program makes of that is its own. It may
 * also tidy up before it ends, so init looks whenever something is written to stderr, too: that is
 * where programs complain. */
#include <sys/vfs.h>

#include "agent/sandbox/sys_sandbox.h"

static uint8_t hits_of(const struct statfs *s, uint8_t full)
{
    enum { REST = 4096 }; /* the last part of so many: what is too small for the next write */

    return (uint8_t)((s->f_blocks != 0 && s->f_bavail <= s->f_blocks / REST ? full : 0) |
                     (s->f_files != 0 && s->f_ffree == 0 ? SANDBOX_HIT_FILES : 0));
}

/* An overlay answers for its upper layer. */
void sandbox_hits_look(struct sandbox_result *r, bool hits)
{
    struct statfs s;

    if (statfs("/", &s) == 0) {
        const uint64_t bytes = (s.f_blocks - s.f_bfree) * (uint64_t)s.f_bsize;
        const uint64_t files = s.f_files - s.f_ffree;
        r->disk_peak_bytes = bytes > r->disk_peak_bytes ? bytes : r->disk_peak_bytes;
        r->disk_peak_files = files > r->disk_peak_files ? files : r->disk_peak_files;
        r->hits |= hits ? hits_of(&s, SANDBOX_HIT_DISK) : 0;
    }
    if (hits && statfs("/dev/shm", &s) == 0) {
        r->hits |= hits_of(&s, SANDBOX_HIT_SHM);
    }
}
