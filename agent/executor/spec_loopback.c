/* What a sandbox finds on its own loopback: the node's API, and the services that its job lists. */
#include <errno.h>

#include "agent/executor/spec.h"
#include "common/service.h"

static bool has_api(const struct spec_input *in)
{
    return in->token != NULL && (in->job->submits.n != 0 || spec_task_has_socket(in));
}

static int find_service(const struct spec_input *in, size_t i, struct service *ret, struct err *e)
{
    return service_find(in->settings->services.lines, job_service_name(in->job->services.v[i]),
                        in->run->job, ret, e);
}

int spec_loopback_ports(const struct spec_input *in, struct sandbox_spec *s, struct err *e)
{
    struct service service;

    if (has_api(in)) {
        s->ports[s->ports_len++] = NEEDS_API_PORT;
    }
    for (size_t i = 0; i < in->job->services.n && s->ports_len < SANDBOX_PORTS_MAX; i++) {
        if (find_service(in, i, &service, e) != 0) {
            return -EINVAL;
        }
        s->ports[s->ports_len++] = service.run_port;
    }
    return 0;
}

/* Appends the variable with a service's address: "read-db" gives
 * AGENT_SERVICE_READ_DB=127.0.0.1:PORT. */
static void add_service_variable(const struct service *s, struct buf *out)
{
    (void)buf_adds(out, "AGENT_SERVICE_");
    for (size_t i = 0; i < s->name.n; i++) {
        const char c = s->name.p[i];
        const bool is_lower = c >= 'a' && c <= 'z';
        (void)buf_addc(out, (char)(is_lower ? c - 'a' + 'A' : c == '-' || c == '.' ? '_' : c));
    }
    (void)buf_addf(out, "=127.0.0.1:%u%c", s->run_port, '\0');
}

void spec_loopback_env(const struct spec_input *in, struct buf *out)
{
    struct service service;

    if (in->token != NULL && in->job->submits.n != 0) {
        (void)buf_addf(out, "AGENT_ADDR=http://127.0.0.1:%d%c", NEEDS_API_PORT, '\0');
        (void)buf_addf(out, "AGENT_TOKEN=%s%c", in->token, '\0');
    }
    for (size_t i = 0; i < in->job->services.n; i++) {
        if (find_service(in, i, &service, NULL) == 0) {
            add_service_variable(&service, out);
        }
    }
}
