/* What puts the cluster at risk, for the Status and the metrics: missing nodes, items that are
 * short of replicas, and schedules whose runs are refused. */
#include "agent/node/uv_node_internal.h"

enum { REFUSED_MAX = 100 }; /* limit for the listed schedules; the count includes all */

static const char *const kinds[ROSTER_ITEMS] = {
    [ROSTER_RUNS] = "runs", [ROSTER_IMAGES] = "images"
};

static void report_lacking_replicas(struct node *n, const struct problem_sink *sink,
                                    const char *lost_tags)
{
    static const char *const one[ROSTER_ITEMS] = {
        [ROSTER_RUNS] = "run", [ROSTER_IMAGES] = "image"
    };
    uint64_t lacking[ROSTER_ITEMS];

    roster_count_all_missing_replicas(n, lacking);
    for (size_t i = 0; i < ROSTER_ITEMS; i++) {
        const struct problem p = { PROBLEM_REPLICAS_LACKING, .part = str_of(kinds[i]) };
        if (lacking[i] != 0 && i == ROSTER_IMAGES && lost_tags[0] != '\0') {
            problem_report(
                sink, p,
                "%llu %s too few replicas. No live node has%s: start the missing nodes, push again, or use 'agent images rm'",
                (unsigned long long)lacking[i], lacking[i] == 1 ? "image has" : "images have",
                lost_tags);
        } else if (lacking[i] != 0) {
            problem_report(sink, p, "%llu %s%s too few replicas: take no further node away",
                           (unsigned long long)lacking[i], one[i],
                           lacking[i] == 1 ? " has" : "s have");
        }
    }
}

void node_risks_report(struct node *n, const struct problem_sink *sink)
{
    report_lacking_replicas(n, sink, supply_list_lost_tags(n));
}

static void write_detail(void *writer, const struct problem *p)
{
    json_w_cstr(writer, p->detail);
}

static void lacking_write(struct node *n, struct json_w *w)
{
    uint64_t lacking[ROSTER_ITEMS];

    roster_count_all_missing_replicas(n, lacking);
    json_kv_obj(w, "lacking_replicas");
    for (size_t i = 0; i < ROSTER_ITEMS; i++) {
        json_kv_u64(w, kinds[i], lacking[i]);
    }
    json_w_end(w);
    json_kv_arr(w, "warnings");
    /* Without the tags: only the list of problems hides them from tenants. */
    report_lacking_replicas(n, &(struct problem_sink){ .fn = write_detail, .arg = w }, "");
    json_w_end(w);
}

void node_risks_json(struct node *n, struct str wanted, struct json_w *w)
{
    struct triggers_refused refused;
    size_t count = 0;

    json_kv_arr(w, "refused_schedules");
    for (size_t pos = 0; triggers_next_schedule_refusal(n, &pos, &refused);) {
        if (run_filter_has_job(wanted, refused.job) && count++ < REFUSED_MAX) {
            json_w_obj(w);
            json_kv_str(w, "job", refused.job);
            json_kv_str(w, "schedule", refused.schedule);
            json_kv_str(w, "detail", refused.reason);
            json_w_end(w);
        }
    }
    json_w_end(w);
    json_kv_u64(w, "refused_schedules_count", count);
    if (wanted.n == 0) {
        lacking_write(n, w);
    }
}

static void member_metrics(struct node *n, struct buf *out)
{
    static const char missing[] = "agent_node_missing_seconds";
    uint64_t counts[GOSSIP_LEFT + 1] = { [GOSSIP_ALIVE] = 1 }; /* the 1 is this node */
    struct roster_absent absent;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        counts[m->is_runner && m->state == GOSSIP_DEAD ? GOSSIP_LEFT : m->state]++;
    }
    telemetry_prom_family(out, missing, TELEMETRY_GAUGE,
                          "How long this node has seen a node of the roster missing.");
    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        const struct telemetry_label label = { "node", str_of(absent.name) };
        if (absent.is_missing) {
            telemetry_prom_u64(out, missing, &label, 1, absent.away_ms / 1000);
            counts[GOSSIP_DEAD] += member_find(n, label.value) == NULL;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(counts); i++) {
        telemetry_gauge(n->metrics, TELEMETRY_MEMBERS,
                        TELEMETRY_LABELS(gossip_state_name((enum gossip_state)i)), counts[i]);
    }
}

void node_risks_metrics(struct node *n, struct buf *out)
{
    static const char short_of[] = "agent_items_lacking_replicas";
    static const char refusing[] = "agent_schedule_refused";
    struct telemetry_label labels[TELEMETRY_JOB_LABELS + 1];
    struct triggers_refused refused;
    uint64_t lacking[ROSTER_ITEMS];

    member_metrics(n, out);
    roster_count_all_missing_replicas(n, lacking);
    telemetry_prom_family(out, short_of, TELEMETRY_GAUGE,
                          "Runs and images of the whole cluster that have too few replicas.");
    for (size_t i = 0; i < ROSTER_ITEMS; i++) {
        labels[0] = (struct telemetry_label){ "kind", str_of(kinds[i]) };
        telemetry_prom_u64(out, short_of, labels, 1, lacking[i]);
    }
    telemetry_prom_family(out, refusing, TELEMETRY_GAUGE,
                          "1 for a schedule whose last run was refused when it was due.");
    for (size_t pos = 0; triggers_next_schedule_refusal(n, &pos, &refused);) {
        telemetry_job_labels(labels, refused.job);
        labels[TELEMETRY_JOB_LABELS] = (struct telemetry_label){ "schedule", refused.schedule };
        telemetry_prom_u64(out, refusing, labels, ARRAY_LEN(labels), 1);
    }
}
