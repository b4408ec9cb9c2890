/* Opens a restored database, so that `agent restore` can say what it contains. */
#include <sqlite3.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"

int cli_restore_open_database(const char *data_dir, const char *name, struct sqlite3 **ret)
{
    AUTO_BUF struct buf uri = BUF_INIT(4 * SETTINGS_PATH_MAX);

    (void)buf_adds(&uri, "file:");
    cli_escape_url(&uri, str_of(data_dir), false);
    (void)buf_addf(&uri, "/db/%s?immutable=1", name);
    return sqlite3_open_v2(buf_cstr(&uri), ret, SQLITE_OPEN_READONLY | SQLITE_OPEN_URI, NULL);
}
