/* sys_otlp - reads the files that the otlp settings name. These calls block. */
#ifndef AGENT_OTLP_SYS_OTLP_H
#define AGENT_OTLP_SYS_OTLP_H

#include "agent/otlp/otlp.h"

/* Reads otlp.headers_file; if it is not set, there are no headers. Fails with -Exxx and a message
 * that names the setting. */
int otlp_headers_load(const struct settings_otlp *s, struct otlp_headers *ret, struct err *e);
/* Checks the endpoint and the headers as a starting node would. Fails with -Exxx and a message that
 * names the setting. */
int otlp_settings_check(const struct settings_otlp *s, struct err *e);

#endif
