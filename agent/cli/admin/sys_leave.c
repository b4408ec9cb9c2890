/* agent leave: takes a node out of the cluster, and waits until nothing depends on it. */
#include <stdio.h>

#include "agent/cli/sys_cli.h"
#include "agent/jobs/run.h"
#include "common/sys/sys.h"

enum {
    POLL_MS = 200, /* short, because the node exits one second after it has handed its data over */
    SAY_MS = 2000, /* the interval between progress lines */
    SILENT_MS = 5 * 1000, /* the node counts as gone after this long without a response */
    ROOM_MS = 30 * 1000,  /* --wait fails if no other node has had room for this long */
    LEFT_CAP = 160,
};

static void describe(const struct json *root, char dst[LEFT_CAP])
{
    (void)snprintf(dst, LEFT_CAP,
                   "%.0f unfinished runs, %.0f ended runs, %.0f replicas, %.0f images",
                   cli_json_num(root, "unfinished_runs"), cli_json_num(root, "ended_runs"),
                   cli_json_num(root, "replicas"), cli_json_num(root, "images"));
}

/* The node tells the members of its stop before it closes its API. A machine that is switched off
 * earlier would be listed as missing. */
static void await_stop(struct cli_ctx *ctx, const char *target, uint64_t deadline_ms)
{
    const uint64_t until_ms = sys_mono_ms() + SILENT_MS;
    struct err e = { .code = 0 };

    for (; sys_mono_ms() < until_ms && sys_mono_ms() < deadline_ms; sys_sleep_ms(POLL_MS)) {
        AUTO_JSON struct json_doc *doc = NULL;
        if (cli_get(ctx, target, &doc, &e) != 0) {
            return;
        }
    }
}

static int report_left(struct cli_ctx *ctx, struct str node, struct str volume)
{
    if (volume.n != 0) {
        return cli_fail(CLI_EXIT_FAILED,
                        "%.*s has left, but no other node has the volume '%.*s': copy its "
                        "data before you delete the machine, then run 'agent nodes rm %.*s'",
                        STR_ARG(node), STR_ARG(volume), STR_ARG(node));
    }
    cli_text_line(&ctx->out, "%.*s has left: nothing depends on it", STR_ARG(node));
    return cli_print(ctx, CLI_EXIT_OK);
}

static int await_safe(struct cli_ctx *ctx, struct str node, uint64_t deadline_ms)
{
    char left[LEFT_CAP] = "not known";
    uint64_t heard_ms = sys_mono_ms();
    uint64_t said_ms = heard_ms;
    uint64_t room_ms = heard_ms; /* when something could last be handed over */
    struct err e = { .code = 0 };

    const char *target = CLI_TARGET("/v1/nodes/", node, "/leave");
    for (uint64_t now = heard_ms; now < deadline_ms; sys_sleep_ms(POLL_MS), now = sys_mono_ms()) {
        AUTO_JSON struct json_doc *doc = NULL;
        if (cli_get(ctx, target, &doc, &e) != 0) {
            if (now - heard_ms < SILENT_MS) {
                continue;
            }
            return cli_fail(
                CLI_EXIT_FAILED,
                "node %.*s has not confirmed that it handed over its data (remaining: %s): %s",
                STR_ARG(node), left, e.text);
        }
        const struct str state = json_slice(json_root(doc), "state");
        const struct str audit_error = json_slice(json_root(doc), "audit_error");
        heard_ms = now;
        describe(json_root(doc), left);
        if (audit_error.n != 0 && !str_eqs(state, "safe")) {
            return cli_fail(CLI_EXIT_FAILED,
                            "keep the disk of %.*s: %.*s (left: %s, the audit trail)",
                            STR_ARG(node), STR_ARG(audit_error), left);
        }
        if (audit_error.n != 0) {
            (void)cli_fail(CLI_EXIT_OK, "copy db/audit from %.*s if you need it: %.*s",
                           STR_ARG(node), STR_ARG(audit_error));
        }
        if (str_eqs(state, "safe")) {
            await_stop(ctx, target, deadline_ms);
            return report_left(ctx, node, json_slice(json_root(doc), "volume"));
        }
        if (!str_eqs(state, "leaving")) {
            return cli_fail(CLI_EXIT_FAILED, "keep the disk of %.*s: %s (left: %s)", STR_ARG(node),
                            str_eqs(state, "none") ? "it is being stopped, or was started again"
                                                   : "no other node is available to take its data",
                            left);
        }
        if (!json_flag(json_root(doc), "awaits_room")) {
            room_ms = now;
        } else if (now - room_ms >= ROOM_MS) {
            return cli_fail(
                CLI_EXIT_FAILED,
                "keep %.*s running: no other node has room for its data (left: %s). Free "
                "disk space there, or add a node; the leave then goes on by itself",
                STR_ARG(node), left);
        }
        if (now - said_ms >= SAY_MS) {
            said_ms = now;
            (void)cli_fail(CLI_EXIT_OK, "%.*s is leaving; still to hand over: %s", STR_ARG(node),
                           left);
        }
    }
    return cli_fail(CLI_EXIT_FAILED,
                    "%.*s is still leaving at the deadline (still to hand over: %s)", STR_ARG(node),
                    left);
}

int cli_cmd_leave(struct cli_ctx *ctx)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const char *deadline = cli_args_value(&ctx->args, "deadline");
    const bool waits = deadline != NULL || cli_args_has(&ctx->args, "wait");
    const uint64_t began_ms = sys_mono_ms();
    struct str node = str_of(ctx->args.pos_len > 0 ? ctx->args.pos[0] : "");
    char what[80] = "/leave";
    uint64_t ms = 0;
    struct err e;

    if (deadline != NULL &&
        (str_duration_ms(str_of(deadline), &ms) != 0 || ms == 0 || ms > RUN_DELAY_MAX_MS)) {
        return cli_fail(CLI_EXIT_USAGE, "--deadline takes a duration such as 110s, up to 90d");
    }
    /* no NODE given: use the node that we talk to, which lists itself first */
    if (ctx->args.pos_len == 0) {
        if (cli_get(ctx, "/v1/nodes", &doc, &e) != 0) {
            return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
        }
        const struct json *nodes = json_get(json_root(doc), "nodes");
        node = json_slice(nodes != NULL ? nodes->child : NULL, "name");
    }
    if (deadline != NULL) {
        /* The last third is for handing the data over. */
        const unsigned long long runs_ms = ms - ms / 3;
        (void)snprintf(what, sizeof what, "/leave?grace=%llums&deadline=%llums", runs_ms, runs_ms);
    } else if (waits) {
        (void)snprintf(what, sizeof what, "/leave?grace=unlimited");
    }
    const int code = cli_node_post(ctx, node, what, STR("{}"));
    return code != CLI_EXIT_OK || !waits
               ? code
               : await_safe(ctx, node, deadline != NULL ? began_ms + ms : UINT64_MAX);
}
