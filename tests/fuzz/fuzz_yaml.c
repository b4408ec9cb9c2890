/* What YAML becomes is JSON that parses, a value a line, and that comes back from the YAML which we
 * print of it. What is refused names its place. */
#include <errno.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Aliases can nest a value deeper than the reader takes it written out. */
static bool is_deep(struct str json)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json_limits limits = { .depth_max = 31, .nodes_max = 1 << 24 };

    return json_parse(json.p, json.n, &limits, &doc, NULL) != 0;
}

static void comes_back(struct str json)
{
    AUTO_BUF struct buf yaml = BUF_INIT(1 << 26);
    AUTO_BUF struct buf again = BUF_INIT(1 << 26);
    size_t documents = 0;

    INSIST(cli_json_to_yaml(json, &documents, &yaml) == 0);
    INSIST(cli_text_is_safe_document(buf_str(&yaml)));
    int rc = cli_yaml_to_json(buf_str(&yaml), &again, NULL);
    INSIST(rc == 0 ? str_eq(str_trim(buf_str(&again)), json) : rc == -EINVAL && is_deep(json));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    AUTO_BUF struct buf json = BUF_INIT(1 << 24);
    const struct json_limits limits = { .depth_max = 64, .nodes_max = 1 << 24 };
    struct err e = { 0 };
    int rc = cli_yaml_to_json((struct str){ (const char *)data, size }, &json, &e);

    if (rc != 0) {
        INSIST(rc == -EINVAL || rc == -ENOBUFS);
        INSIST(strncmp(err_text(&e), "line ", 5) == 0 || strncmp(err_text(&e), "byte ", 5) == 0 ||
               rc == -ENOBUFS);
        return 0;
    }
    struct str rest = buf_str(&json);
    struct str line;
    while (str_split(&rest, '\n', &line)) {
        AUTO_JSON struct json_doc *doc = NULL;
        INSIST(line.n == 0 || json_parse(line.p, line.n, &limits, &doc, &e) == 0);
        if (line.n != 0) {
            comes_back(line);
        }
    }
    return 0;
}
