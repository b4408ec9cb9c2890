/*
 * uv_otlp - the part of a node that sends the traces and logs of the runs that it owns to an
 * OpenTelemetry collector. Without otlp.endpoint it does nothing. No run ever waits for it.
 */
#ifndef AGENT_OTLP_UV_OTLP_H
#define AGENT_OTLP_UV_OTLP_H

#include "agent/base/uv_base.h"

extern const struct node_part otlp_part;

/* Writes metrics on the records sent and dropped. Writes nothing if otlp.endpoint is not set. */
void otlp_metrics(const struct node *n, struct buf *out);

#endif
