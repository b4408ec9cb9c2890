/* Reports the learned profiles, for the API and the status. */
#include "agent/cluster/rows.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/run_filter.h"
#include "agent/routing/failures.h"
#include "agent/routing/learn_json.h"
#include "agent/routing/savings.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { PROFILE_DECIMALS = 4 };

/* Builds the input with which route_size_decide() would size the next run of a profile. `name` is a
 * job's name, perhaps with "#" and a value of its profile_key, a workflow step or an image. */
static struct route_size_ask ask_next(const struct node *n, struct str name)
{
    struct table_row_view row;
    struct job *known = NULL;
    ptrdiff_t key = str_find(name, '#');

    name = str_slice(name, 0, key < 0 ? name.n : (size_t)key);
    /* Read the job from the table: n->jobs has only recently used documents. */
    if (table_get(table_core(n->table), TABLE_JOB, STR(""), name, &row)) {
        (void)row_job_parse(row.key, row.value, &known, NULL);
    }
    const bool is_image = !job_name_ok(name) && !route_is_step(name);
    struct route_size_ask ask = learn_ask(n, known != NULL ? &known->limits : NULL, is_image);

    ask.has_no_retry = known != NULL && known->policy.retries_asked_max == 0;
    job_free(known);
    return ask;
}

static void brand_add(struct route_brands *b, struct str class_id, struct str brand)
{
    for (size_t i = 0; i < b->len; i++) {
        if (str_eqs(class_id, b->v[i].class_id)) {
            return;
        }
    }
    if (brand.n != 0 && b->len < ARRAY_LEN(b->v)) {
        run_set_text(b->v[b->len].class_id, sizeof b->v[0].class_id, class_id);
        run_set_text(b->v[b->len++].brand, sizeof b->v[0].brand, brand);
    }
}

/* Collects the processor brand of each node class from the capability rows. */
static void brands_of(const struct node *n, struct route_brands *ret)
{
    struct row_capability *c = mem_zalloc(sizeof *c);
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (row_capability_parse(row.value, c, NULL) == 0) {
            brand_add(ret, c->class_id, c->brand);
            row_capability_release(c);
        }
    }
    mem_free(c);
}

void learn_savings(const struct node *n, struct route_savings *ret)
{
    struct row_capability *c = mem_zalloc(sizeof *c);
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct route_fleet fleet = { .len = 0 };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        const struct member *m = member_find(n, row.owner);
        bool lives = m != NULL ? m->alive : str_eqs(row.owner, n->settings.node.name);
        if (lives && row_capability_parse(row.value, c, NULL) == 0) {
            route_fleet_add(&fleet, c->class_id, facts_count_slots(&c->size, 0, 0));
            row_capability_release(c);
        }
    }
    mem_free(c);
    route_savings_of(learn_model(n), &fleet, ret);
}

/* Steps through the profiles' names. Workflow steps come last, so that they push no job off a list
 * that is cut short. */
static bool next_listed_name(const struct route_learn *l, struct str *name)
{
    static const char steps[] = { ROUTE_STEP_MARK, '\0' };

    if (!route_is_step(*name)) {
        while (route_learn_next(l, *name, name)) {
            if (!route_is_step(*name)) {
                return true;
            }
        }
        *name = str_of(steps);
    }
    return route_learn_next(l, *name, name) && route_is_step(*name);
}

void learn_profiles_json(struct node *n, struct str wanted, bool classes, struct json_w *w)
{
    struct route_brands brands = { .len = 0 };
    char before[RUN_JOB_CAP + 1];
    struct str name = run_filter_before_jobs(wanted, before);
    struct route_summary summary;

    if (classes) {
        brands_of(n, &brands);
    }
    json_w_obj(w);
    json_kv_arr(w, "profiles");
    size_t shown = 0;
    while (next_listed_name(learn_model(n), &name)) {
        if (!run_filter_has_job(wanted, name)) {
            continue;
        }
        const struct route_size_ask ask = ask_next(n, name);
        if (++shown > LEARN_SHOWN_MAX ||
            !route_learn_summary(learn_model(n), name, &ask, &summary)) {
            break;
        }
        json_w_obj(w);
        json_kv_str(w, "job", name);
        route_summary_to_json(&summary, PROFILE_DECIMALS, w);
        if (classes) {
            route_learn_classes_to_json(learn_model(n), name, summary.newest.variant, &brands, w);
        }
        json_w_end(w);
    }
    json_w_end(w);
    json_kv_bool(w, "more", shown > LEARN_SHOWN_MAX);
    json_kv_real(w, "health", route_learn_health_self(learn_model(n)), 3);
    json_w_end(w);
}

bool learn_profile_json(struct node *n, struct str job, struct json_w *w)
{
    struct route_size_ask ask = ask_next(n, job);
    struct route_brands brands = { .len = 0 };

    brands_of(n, &brands);
    return route_learn_to_json(learn_model(n), job, &ask, &brands, w);
}

bool learn_is_broken(const struct node *n)
{
    return route_failures_broken(learn_model(n), sys_wall_us());
}
