/* Adds to the learned profiles where each job runs best (routing/ranking.h). */
#include "agent/cluster/facts.h"
#include "agent/node/uv_node_internal.h"
#include "agent/routing/ranking.h"
#include "common/mem.h"

enum { JSON_VALUES_MAX = 8 * 1024 * 1024 };

struct machines {
    struct route_ranked_machine *v;
    struct json_doc **docs; /* the capability rows that v points into */
    size_t len;
};

static struct machines list_machines(const struct node *n)
{
    AUTO_MEM struct row_capability *is = mem_zalloc(sizeof *is);
    struct table_walk walk = { .type = TABLE_CAPABILITY };
    struct machines all = { .len = 0 };
    struct table_row_view row;
    struct facts_class class;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (row.key.n != 0 || row_capability_parse(row.value, is, NULL) != 0) {
            continue;
        }
        const struct member *m = member_find(n, row.owner);
        facts_read_machine_class(is->facts, is->facts_len, &class);
        all.v = mem_realloc(all.v, (all.len + 1) * sizeof *all.v);
        all.docs = mem_realloc(all.docs, (all.len + 1) * sizeof(struct json_doc *));
        all.docs[all.len] = TAKE(is->doc);
        all.v[all.len++] = (struct route_ranked_machine){
            .name = row.owner,
            .class_id = is->class_id,
            .brand = is->brand,
            .kind = class.kind,
            .is_alive = m != NULL ? m->alive : base_is_self(n, row.owner),
        };
    }
    return all;
}

static void release_machines(struct machines *all)
{
    for (size_t i = 0; i < all->len; i++) {
        json_free(all->docs[i]);
    }
    mem_free(all->docs);
    mem_free(all->v);
}

static void write_profile(struct node *n, const struct machines *all, const struct json *profile,
                          struct json_w *w)
{
    struct route_ranking_args args = { .job = json_slice(profile, "job"),
                                       .machines = all->v,
                                       .machines_len = all->len };
    struct str rest = args.job;
    struct table_row_view row;
    struct job *job = NULL;
    struct str name;

    (void)str_split(&rest, '#', &name); /* a value of the job's profile_key may follow */
    if (table_get(table_core(n->table), TABLE_JOB, STR(""), name, &row) &&
        row_job_parse(row.key, row.value, &job, NULL) == 0 && job->needs != NULL &&
        job->needs->devices_len != 0) {
        args.device = str_of(job->needs->devices[0].kind);
    }
    json_w_obj(w);
    json_w_members(w, profile, "");
    route_ranking_write(learn_model(n), &args, w);
    json_w_end(w);
    job_free(job);
}

void node_write_rankings(struct node *n, struct str text, struct buf *out)
{
    const struct json_limits limits = { .nodes_max = JSON_VALUES_MAX, .keep_numbers = true };
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;

    if (json_parse(text.p, text.n, &limits, &doc, NULL) != 0) {
        (void)buf_addstr(out, text);
        return;
    }
    const struct json *root = json_root(doc);
    struct machines all = list_machines(n);
    json_w_init(&w, out, false);
    if (json_get(root, "profiles") == NULL) {
        write_profile(n, &all, root, &w);
    } else {
        json_w_obj(&w);
        json_kv_arr(&w, "profiles");
        JSON_EACH (profile, json_list(root, "profiles")) {
            write_profile(n, &all, profile, &w);
        }
        json_w_end(&w);
        json_w_members(&w, root, "profiles");
        json_w_end(&w);
    }
    release_machines(&all);
}
