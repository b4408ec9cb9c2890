/* `agent doctor`: examines this machine as `agent serve` would find it. */
#include <string.h>
#include <unistd.h>

#include "agent/cli/doctor/sys_doctor.h"
#include "agent/cli/sys_cli.h"
#include "agent/hardware/hardware.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/settings.h"
#include "common/sys/sys_environment.h"
#include "common/sys/sys_outbound.h"

static void cgroup_rows(struct cli_doctor *d, const struct hardware_facts *f)
{
    static const struct {
        enum cli_check check;
        enum hardware_controller controller;
    } rows[] = {
        { CLI_CHECK_CGROUP_MEMORY, HARDWARE_CGROUP_MEMORY },
        { CLI_CHECK_CGROUP_CPU, HARDWARE_CGROUP_CPU },
        { CLI_CHECK_CGROUP_PIDS, HARDWARE_CGROUP_PIDS },
        { CLI_CHECK_CGROUP_IO, HARDWARE_CGROUP_IO },
    };
    bool v1 = false;
    bool v2 = f->cgroup2_mount[0] != '\0';
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        const struct hardware_cgroup *c = &f->cgroups[rows[i].controller];
        if (c->version == 0 || c->mount[0] == '\0') {
            cli_doctor_note(d, rows[i].check, CLI_WARN, "not there");
        } else {
            cli_doctor_note(d, rows[i].check, CLI_OK, "v%u, %s", (unsigned)c->version, c->mount);
        }
        v1 = v1 || (c->version == 1 && c->mount[0] != '\0');
    }
    cli_doctor_note(d, CLI_CHECK_CGROUP, v1 || v2 ? CLI_OK : CLI_WARN, "%s",
                    v1 && v2 ? "hybrid: v1 controllers, v2 beside them"
                    : v1     ? "v1"
                    : v2     ? "v2"
                             : "none mounted");
}

static void processor_rows(struct cli_doctor *d, const struct hardware_facts *f)
{
    unsigned raw = hardware_caps_count(&f->raw);
    unsigned usable = hardware_caps_count(&f->usable);
    cli_doctor_note(d, CLI_CHECK_CPU, CLI_OK, "%s, %u CPUs, %u of %u capabilities usable",
                    f->brand[0] != '\0' ? f->brand : "unknown model", f->cpus_usable, usable, raw);
    if (f->rdt.mounted) {
        cli_doctor_note(d, CLI_CHECK_RESCTRL, CLI_OK, "mounted, %u monitoring ids", f->rdt.rmids);
    } else {
        cli_doctor_note(d, CLI_CHECK_RESCTRL, CLI_WARN, "not mounted");
    }
}

static void hardware_rows(struct cli_doctor *d, const struct settings *s, const char *path)
{
    struct err e;
    struct hardware_facts *f = mem_zalloc(sizeof(*f));
    const char *resctrl = s->telemetry.resctrl_path;
    const struct hardware_options opt = {
        .resctrl_path = resctrl,
        .resctrl_any_fs = strcmp(resctrl, SETTINGS_RESCTRL_PATH) != 0,
        .data_dir = path,
    };
    if (hardware_probe(f, &opt, &e) == 0) {
        cgroup_rows(d, f);
        processor_rows(d, f);
    } else {
        cli_doctor_note(d, CLI_CHECK_CPU, CLI_WARN, "%s", e.text);
    }
    mem_free(f);
}

static void data_rows(struct cli_ctx *ctx, struct cli_doctor *d, const struct settings *s,
                      const char *path)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;
    struct err e;

    json_w_begin(&w, &text);
    int rc = ctx->scan(s, path, &w, &e);
    if (rc == 0) {
        json_w_end(&w);
        rc = json_parse(text.data, text.len, NULL, &doc, &e);
    }
    if (rc != 0) {
        cli_doctor_note(d, CLI_CHECK_DEVICES, CLI_WARN, "%s", e.text);
        return;
    }
    const char *why = json_text(json_root(doc), "no_disks");
    if (s->node.disk == 0) {
        cli_doctor_note(d, CLI_CHECK_RUN_DISKS, CLI_WARN, "node.disk is 0");
    } else if (d->why_skipped != NULL) {
        cli_doctor_note(d, CLI_CHECK_RUN_DISKS, CLI_SKIPPED, "%s", d->why_skipped);
    } else {
        cli_doctor_note(d, CLI_CHECK_RUN_DISKS, why[0] == '\0' ? CLI_OK : CLI_WARN, "%s",
                        why[0] == '\0' ? "loop devices and ext4 are there" : why);
    }
    if (json_text(json_root(doc), "no_limits")[0] != '\0') {
        cli_doctor_note(d, CLI_CHECK_CGROUP, CLI_BAD,
                        "this container may not make any: agent serve will not start");
        cli_doctor_fix(d, CLI_CHECK_CGROUP,
                       "a privileged container, or sandbox.allow_no_limits = yes");
    }
    why = json_text(json_root(doc), "exposed");
    cli_doctor_note(d, CLI_CHECK_VOLUMES, why[0] == '\0' ? CLI_OK : CLI_WARN, "%s",
                    why[0] == '\0' ? "no set-uid file of a job can reach local users" : why);
    cli_doctor_devices(d, json_root(doc));
}

/* Loads the settings. If they are invalid, reports that and uses the defaults, so that the other
 * checks can run. */
static void load(struct cli_ctx *ctx, struct cli_doctor *d, struct settings *s)
{
    const struct cli_args *a = &ctx->args;
    char found[PATH_MAX];
    const char *file = cli_settings_find(cli_args_value(a, "config"), found);
    struct err e;
    if (cli_settings_load(file, a->pos, a->pos_len, s, &e) == 0) {
        cli_doctor_note(d, CLI_CHECK_SETTINGS, CLI_OK, "%s", file != NULL ? file : "the defaults");
        return;
    }
    cli_doctor_note(d, CLI_CHECK_SETTINGS, CLI_BAD, "%s", e.text);
    settings_defaults(s);
    sys_outbound_read(&s->outbound);
}

static void check_pool(struct cli_doctor *d, const struct settings *s)
{
    struct err e;

    if (cli_settings_check_pool(s, &e) != 0) {
        cli_doctor_note(d, CLI_CHECK_VETH, CLI_WARN, "%s", e.text);
        cli_doctor_fix(d, CLI_CHECK_VETH,
                       "set sandbox.nat_pool4 to an unused network with two addresses per slot");
    }
}

/* Puts what `agent serve` would say about this environment into the row of its subject. */
static void note_obstacle(struct cli_doctor *d, const struct sys_obstacle *o)
{
    static const enum cli_check checks[] = {
        [SYS_OBSTACLE_PRIVILEGES] = CLI_CHECK_ROOT, [SYS_OBSTACLE_KERNEL] = CLI_CHECK_KERNEL,
        [SYS_OBSTACLE_OVERLAY] = CLI_CHECK_OVERLAY, [SYS_OBSTACLE_USERNS] = CLI_CHECK_USERNS,
        [SYS_OBSTACLE_IDS] = CLI_CHECK_IDS,         [SYS_OBSTACLE_DATA_DIR] = CLI_CHECK_DATA_DIR,
    };
    const enum cli_check check = checks[o->kind];

    if (o->kind == SYS_OBSTACLE_NOT_ROOT) {
        cli_doctor_note(d, CLI_CHECK_ROOT, CLI_WARN, "no");
        return;
    }
    cli_doctor_note(d, CLI_CHECK_ROOT, CLI_OK, "yes");
    if (o->kind == SYS_OBSTACLE_NONE || (!o->is_fatal && d->rows[check].verdict == CLI_BAD)) {
        return;
    }
    cli_doctor_note(d, check, o->is_fatal ? CLI_BAD : CLI_WARN, "%s", o->cause.text);
    cli_doctor_fix(d, check, o->cure);
    d->rows[check].lost = o->is_fatal ? "agent serve will not start" : "some runs cannot start";
}

int cli_cmd_doctor(struct cli_ctx *ctx)
{
    struct cli_doctor *d = mem_zalloc(sizeof(*d));
    struct settings *s = mem_zalloc(sizeof(*s));
    char path[SETTINGS_PATH_MAX];
    load(ctx, d, s);
    const struct sys_obstacle obstacle = sys_environment_find_obstacle(s);
    if (obstacle.is_fatal) {
        d->why_skipped = geteuid() != 0 ? "needs root to try" : "not tried: no node can start";
    }
    sys_environment_find_existing_dir(s->node.data_dir, path);
    cli_doctor_kernel(d, path, s->sandbox.uid_base);
    cli_doctor_network(d, s);
    check_pool(d, s);
    hardware_rows(d, s, path);
    cli_doctor_machine(d, s, path);
    data_rows(ctx, d, s, path);
    note_obstacle(d, &obstacle);
    cli_doctor_view(d, &ctx->view);
    const int code = cli_print(ctx, cli_doctor_exit(d));
    mem_free(d);
    mem_free(s);
    return code;
}
