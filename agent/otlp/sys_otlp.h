/* sys_otlp - the files that the settings of otlp name. These calls block. */
#ifndef AGENT_OTLP_SYS_OTLP_H
#define AGENT_OTLP_SYS_OTLP_H

#include "agent/otlp/otlp.h"

/* Reads otlp.headers_file; without one there are no headers. -Exxx with the key's name. */
int otlp_headers_load(const struct settings_otlp *s, struct otlp_headers *ret, struct err *e);
/* Would a node take this endpoint and these headers? -Exxx with the key's name. */
int otlp_settings_check(const struct settings_otlp *s, struct err *e);

#endif
