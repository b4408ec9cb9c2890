#include "common/sys/sys_tcp_owner.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "common/settings.h"
#include "common/sys/sys_lines.h"

enum { HEX_CAP = 48, LINE_MAX_BYTES = 512 };
/* The columns of /proc/net/tcp. */
enum { LOCAL = 1, REMOTE = 2, UID = 7, INODE = 9, COLUMNS };

/* Writes an address as the kernel's table has it. An IPv6 socket has the mapped form. */
static bool format_address(const char *addr, bool is_mapped, char dst[HEX_CAP])
{
    char host[SETTINGS_TEXT_MAX];
    uint16_t port = 0;
    struct in_addr ip;

    if (settings_addr_split(addr, host, sizeof host, &port) != 0 ||
        inet_pton(AF_INET, host, &ip) != 1) {
        return false;
    }
    (void)snprintf(dst, HEX_CAP, "%s%08X:%04X", is_mapped ? "0000000000000000FFFF0000" : "",
                   ip.s_addr, port);
    return true;
}

static bool is_own_socket(struct str line, const char *local, const char *remote)
{
    struct str words[COLUMNS];
    uint64_t uid = 0;

    for (size_t i = 0; i < COLUMNS; i++) {
        line = str_trim(line);
        if (!str_split(&line, ' ', &words[i])) {
            return false;
        }
    }
    /* A closed socket has the inode 0, and the uid 0 whoever had it. */
    return str_eqs(words[LOCAL], local) && str_eqs(words[REMOTE], remote) &&
           !str_eqs(words[INODE], "0") && str_u64(words[UID], &uid) == 0 && uid == geteuid();
}

static bool search_table(const char *client, const char *server, bool is_mapped)
{
    char local[HEX_CAP];
    char remote[HEX_CAP];
    struct sys_lines lines;
    struct str line;
    bool is_found = false;

    if (!format_address(client, is_mapped, local) || !format_address(server, is_mapped, remote)) {
        return false;
    }
    const int fd = open(is_mapped ? "/proc/net/tcp6" : "/proc/net/tcp", O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    sys_lines_open(&lines, fd, LINE_MAX_BYTES);
    while (!is_found && sys_lines_next(&lines, &line) == 1) {
        is_found = is_own_socket(line, local, remote);
    }
    sys_lines_close(&lines);
    return is_found;
}

bool sys_tcp_is_own_client(const char *client, const char *server)
{
    return search_table(client, server, false) || search_table(client, server, true);
}
