/* cli_schema - the JSON Schema of the files that `agent apply` reads, for editors. Pure. */
#ifndef AGENT_CLI_CLI_SCHEMA_H
#define AGENT_CLI_CLI_SCHEMA_H

#include "common/buf.h"
#include "common/err.h"

/* Appends the schema, which is derived from the embedded openapi.json. Returns 0 or -Exxx. */
int cli_schema_write(struct buf *out, struct err *e);

#endif
