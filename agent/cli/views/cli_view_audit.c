/* The audit trail as a table. */
#include "agent/cli/cli_internal.h"
#include "common/insist.h"

void cli_view_audit(struct cli_view *v, const struct json *list)
{
    static const char *const heads[] = { "4ID",    "AT",   "2NODE",   "TOKEN", "1FROM",
                                         "METHOD", "PATH", ">STATUS", "3MADE", NULL };
    const struct json *records = json_get(list, "records");
    struct cli_table t;

    if (records == NULL || cli_no_table(v, list, records, "record", "id")) {
        return;
    }
    cli_table_init(&t, heads);
    JSON_EACH (m, records) {
        const char *from = json_text(m, "via")[0] != '\0' ? "via" : "from";
        const char *const keys[] = { "id",     "at",   "node", "token", from,
                                     "method", "path", NULL,   "made" };
        for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
            if (keys[i] == NULL) {
                cli_table_cellf(&t, CLI_PLAIN, "%.0f", cli_json_num(m, "status"));
            } else {
                const struct str text = json_slice(m, keys[i]);
                cli_table_text(&t, text);
            }
        }
    }
    cli_table_finish(&t, v);
}
