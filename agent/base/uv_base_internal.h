/* uv_base_internal - creates and frees the watch table and the event feed; private to base/. */
#ifndef AGENT_BASE_UV_BASE_INTERNAL_H
#define AGENT_BASE_UV_BASE_INTERNAL_H

#include "agent/base/uv_base.h"
#include "agent/base/uv_feed.h"

struct watches *watch_new(void);
struct watches *watch_free_all(struct watches *v);
struct feed *feed_new(struct node *n);
struct feed *feed_free(struct feed *v); /* NULL is fine */

#endif
