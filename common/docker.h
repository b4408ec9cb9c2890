/*
 * docker - hints for users who write Docker, Compose or Kubernetes options: what to use instead.
 *
 * One table serves the command line and job documents, so that their errors can show the hint.
 */
#ifndef COMMON_DOCKER_H
#define COMMON_DOCKER_H

#include <stdbool.h>

#include "common/str.h"

/* Returns the hint for an option ("-v", "--rm") or a document member ("volumes"), or NULL if there
 * is none. */
const char *docker_hint(struct str word);
/* Is this a port mapping as `docker run -p` takes it, such as "80:80" or "127.0.0.1:8080:80/tcp"?
 */
bool docker_is_ports(struct str text);

#endif
