/* Reads and parses the inventory's memory file, for spawners and for the agent process. */
#include <errno.h>
#include <sys/stat.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/json.h"
#include "common/mem.h"

int sandbox_inventory_read(int fd, struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .nodes_max = SANDBOX_INVENTORY_MAX / 8 };
    struct stat st;

    if (fstat(fd, &st) < 0 || st.st_size > SANDBOX_INVENTORY_MAX) {
        return err_say(e, -EINVAL, "the node's list of volumes, devices and caches is too long");
    }
    AUTO_MEM char *text = mem_alloc((size_t)st.st_size + 1);
    ssize_t n = sys_pread_full(fd, text, (size_t)st.st_size, 0);
    return n < 0 ? err_set(e, (int)n, "cannot read the node's inventory of volumes and devices")
                 : json_parse(text, (size_t)n, &limits, ret, e);
}
