#include "agent/triggers/sensors/uv_filters.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/triggers/sensors/uv_client_id.h"
#include "common/loop/tls.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"
#include "common/sys/sys_cert.h"
#include "common/text.h"

enum {
    RETURN_TICKS = 3,   /* see should_await_restarting_nodes() */
    BACKLOG_TICKS = 60, /* after so long a session that is never silent counts as read empty */
    AWAIT_MS = 1500,    /* an apply waits so long for a subscription, and 2 s for a member */
    LINES_MAX = 64 * 1024,
    CLIENT_ID_CAP = SETTINGS_TEXT_MAX + 24,
};

static const struct trigger_sensor_def *get_sensor(struct list *l)
{
    const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);

    return &r->entry->set->sensors[r->i];
}

/* Adds a subscription to the *len in v. No topic matches two of them afterwards, because a broker
 * may send a message once for each. */
static void add_subscription(struct trigger_subscription *v, size_t *len, const char *filter,
                             unsigned qos)
{
    struct trigger_subscription next = { .qos = qos };

    (void)str_copy(next.filter, sizeof next.filter, str_of(filter));
    for (size_t i = 0; i < *len;) {
        struct trigger_subscription both = { .qos = v[i].qos > next.qos ? v[i].qos : next.qos };
        if (trigger_join_topic_filters(str_of(v[i].filter), str_of(next.filter), both.filter)) {
            next = both;
            v[i] = v[--*len];
            i = 0;
        } else {
            i++;
        }
    }
    v[(*len)++] = next;
}

/* Returns the subscriptions of the group's session, which the caller frees. */
static struct trigger_subscription *list_subscriptions(const struct trigger_group *g,
                                                       size_t *ret_len)
{
    size_t most = 0;

    LIST_EACH (l, &g->refs) {
        most += 1 + get_sensor(l)->merged_len;
    }
    struct trigger_subscription *v = mem_zalloc(most * sizeof *v);
    *ret_len = 0;
    LIST_EACH (l, &g->refs) {
        const struct trigger_sensor_def *s = get_sensor(l);
        if (strcmp(s->session, g->text) == 0) {
            add_subscription(v, ret_len, s->mqtt, s->qos);
            continue;
        }
        for (size_t i = 0; i < s->merged_len; i++) {
            if (strcmp(s->merged[i].session, g->text) == 0) {
                add_subscription(v, ret_len, s->merged[i].filter, s->qos);
            }
        }
    }
    return v;
}

/* Subscribes the session to the filters of its sensors, and to no other. Its row lists the filters,
 * so that the session's next owner can unsubscribe from those that no sensor has by then. */
static void update_session_subscriptions(struct filter *f)
{
    struct node *n = f->s->node;
    const struct trigger_group *g = triggers_find_group(n, TRIGGER_SENSORS, true, f->text);
    AUTO_BUF struct buf lines = BUF_INIT(LINES_MAX);

    if (g == NULL) {
        /* Not only at the next tick: the node may stop before that. */
        trigger_forget_client_number(n, f->text);
        return;
    }
    size_t len = 0;
    struct trigger_subscription *v = list_subscriptions(g, &len);
    for (size_t i = 0; i < len; i++) {
        (void)buf_addf(&lines, "%s\n", v[i].filter);
    }
    if (strcmp(f->shown, v[0].filter) != 0) {
        (void)str_copy(f->shown, sizeof f->shown, str_of(v[0].filter));
        log_info("subscribed to '%s'", f->shown);
    }
    f->is_edited = f->is_edited || len > 1 || strcmp(f->text, v[0].filter) != 0 ||
                   trigger_get_session_filters(n, f->text).n != 0;
    trigger_store_session(n, f->text, f->client_number, buf_str(&lines));
    buf_reset(&lines);
    if (f->is_edited) {
        (void)buf_addf(&lines, "%s\n%.*s", f->text,
                       STR_ARG(trigger_get_session_filters(n, f->text)));
    }
    trigger_mqtt_set_subscriptions(f->mqtt, v, len, buf_str(&lines));
    mem_free(v);
}

/* The broker may have missed the last acknowledgements, and another node may connect next. */
static void store_seen_messages(struct filter *f)
{
    AUTO_BUF struct buf seen = BUF_INIT(LINES_MAX);

    trigger_mqtt_write_seen(f->mqtt, &seen);
    trigger_store_seen_messages(f->s->node, f->text, buf_str(&seen));
}

static void on_broker_state_changed(void *arg, bool connected, const char *why)
{
    struct filter *f = arg;
    const char *url = f->s->node->settings.mqtt.url;

    f->was_connected |= connected;
    if (f->stage == SESSION_DELETING && connected) {
        log_info("the former session for '%s' is deleted", f->text);
    }
    if (f->stage != SESSION_IN_USE) {
        return;
    }
    if (connected && f->mqtt != NULL && !f->leaving) {
        update_session_subscriptions(f); /* no node knows whether the broker has been told */
    }
    LIST_EACH (l, &f->s->filters) {
        struct filter *former = LIST_ITEM(l, struct filter, link);
        if (connected && former->stage == SESSION_REPLACED && former->mqtt != NULL &&
            strcmp(former->text, f->text) == 0) {
            trigger_mqtt_set_subscriptions(former->mqtt, NULL, 0, STR(""));
            former->stage = SESSION_UNSUBSCRIBED;
            former->connected_ticks = 0;
        }
    }
    if (!connected && f->why == NULL && f->was_connected && f->mqtt != NULL && !f->leaving) {
        store_seen_messages(f);
    }
    f->why = connected ? NULL : why;
    if (connected) {
        log_info("connected to the broker %s for '%s'", url, f->shown);
    } else {
        log_warn("broker %s, '%s': %s; trying again", url, f->shown, why);
    }
}

static void on_mqtt_session_closed(void *arg)
{
    struct filter *f = arg;
    struct node *n = f->s->node;

    list_remove(&f->link);
    f->s->filters_len--;
    mem_free(f);
    loop_drop(&n->owner);
}

void trigger_close_mqtt_session(struct filter *f)
{
    struct trigger_mqtt *mqtt = f->mqtt;
    struct trigger_mqtt_counters c;

    trigger_mqtt_get_counters(mqtt, &c);
    f->s->past.received += c.received;
    f->s->past.dropped += c.dropped;
    f->s->past.refused += c.refused;
    f->mqtt = NULL;
    trigger_mqtt_close(mqtt, on_mqtt_session_closed, f);
}

bool trigger_owns_topic_filter(const char *filter, const struct node *n, const uint32_t *ids,
                               size_t len)
{
    uint32_t first = 0;

    return rendezvous_pick(rendezvous_key(str_of(filter)), ids, len, &first, 1) == 1 &&
           first == n->id32;
}

struct trigger_mqtt *trigger_connect_to_broker(struct triggers_sensors *s, uint64_t client_number,
                                               struct trigger_mqtt_options opt)
{
    const struct settings_mqtt *m = &s->node->settings.mqtt;
    char client_id[CLIENT_ID_CAP];
    struct trigger_mqtt *mqtt = NULL;
    struct err e = { 0 };

    (void)snprintf(client_id, sizeof client_id, "%s-%016llx", m->session,
                   (unsigned long long)client_number);
    opt.loop = s->node->loop;
    opt.url = m->url;
    opt.client_id = client_id;
    opt.username = m->username;
    opt.password = s->password;
    opt.ca_file = m->ca_file;
    opt.cert_file = m->cert_file;
    opt.key_file = m->key_file;
    opt.outbound = &s->node->settings.outbound;
    if (trigger_mqtt_start(&opt, &mqtt, &e) != 0) {
        log_error("%s", err_text(&e));
        return NULL;
    }
    loop_hold(&s->node->owner);
    return mqtt;
}

/* Returns NULL on failure. */
static struct filter *connect_to_session(struct triggers_sensors *s, const char *text,
                                         uint64_t client_number, enum session_stage stage)
{
    struct filter *f = s->filters_len < SESSIONS_MAX ? mem_zalloc(sizeof *f) : NULL;

    if (f == NULL) {
        log_limit_reached(s, "topic filter", text, s->filters_len);
        return NULL; /* tried again at the next tick */
    }
    (void)str_copy(f->text, sizeof f->text, str_of(text));
    f->s = s;
    f->client_number = client_number;
    f->stage = stage;
    const struct trigger_mqtt_options opt = { .is_clean = stage == SESSION_DELETING,
                                              .seen = trigger_get_seen_messages(s->node, text),
                                              .on_message = s->on_message,
                                              .on_state = on_broker_state_changed,
                                              .arg = f };
    f->mqtt = trigger_connect_to_broker(s, client_number, opt);
    if (f->mqtt == NULL) {
        return mem_free(f);
    }
    list_init(&f->link);
    list_push_back(&s->filters, &f->link);
    s->filters_len++;
    return f;
}

static void open_mqtt_session(struct triggers_sensors *s, const char *text, uint64_t client_number)
{
    struct filter *f = connect_to_session(s, text, client_number, SESSION_IN_USE);

    if (f == NULL) {
        return;
    }
    INSIST(map_add(&s->mine, str_of(f->text), f) == 0);
    f->ours = f->used = s->newly = true;
    update_session_subscriptions(f);
}

bool triggers_is_mqtt_broker_down(const struct node *n)
{
    const struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];

    LIST_EACH (l, &s->filters) {
        const struct filter *f = LIST_ITEM(l, struct filter, link);
        if (f->mqtt != NULL && f->why != NULL) {
            return true;
        }
    }
    return false;
}

bool triggers_sensors_have_broker(const struct node *n)
{
    bool heard = n->settings.mqtt.url[0] != '\0' && !base_is_runner(n);

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        heard = heard ||
                (!m->is_runner && str_eqs(runs_get_member_fact(n, m->name, FACT_MQTT), "true"));
    }
    return heard;
}

size_t trigger_list_members_with_broker(const struct node *n, uint32_t ids[MEMBERS_MAX])
{
    /* A minority owns no filter: it may still reach the broker, and would take the sessions, and so
     * the messages, from the majority. */
    const size_t len = fitness_is_in_minority(n) ? 0 : member_list_active_ids(n, ids, MEMBERS_MAX);
    size_t kept = 0;

    for (size_t i = 0; i < len; i++) {
        const char *name = member_get_name(n, ids[i]);
        if (name == NULL || !str_eqs(runs_get_member_fact(n, name, FACT_MQTT), "false")) {
            ids[kept++] = ids[i];
        }
    }
    return kept;
}

/* Returns 0 for a member that may own sessions, 1 for one that may only if no other does, and 2 for
 * one that may not. A drained node can listen, because its firings wait in the shared table. */
static unsigned rank_session_owner(const struct node *n, uint32_t id)
{
    const bool is_self = id == n->id32;

    if (trigger_has_member_stepped_back(n, id) || (is_self && runs_is_node_ending(n))) {
        return 2;
    }
    return member_can_take_work(n, is_self ? NULL : member_find_live_by_id(n, id)) ? 0 : 1;
}

size_t trigger_list_session_owners(const struct node *n, uint32_t ids[MEMBERS_MAX])
{
    const size_t len = trigger_list_members_with_broker(n, ids);
    unsigned best = 1;
    size_t kept = 0;

    for (size_t i = 0; i < len; i++) {
        const unsigned rank = rank_session_owner(n, ids[i]);
        if (rank < best) {
            best = rank;
            kept = 0;
        }
        if (rank == best) {
            ids[kept++] = ids[i];
        }
    }
    return kept;
}

/* Call once a tick. Returns whether the messages that the broker had kept have been read. */
static bool update_session_counters(struct filter *f)
{
    const struct trigger_mqtt_counters before = f->counted;

    trigger_mqtt_get_counters(f->mqtt, &f->counted);
    if (f->counted.dropped != before.dropped) {
        record_message_loss(f, "a message of more than 1 MiB was dropped");
    } else if (f->counted.refused != before.refused) {
        record_message_loss(
            f, "messages were dropped, because they came faster than the node read them");
    }
    f->connected_ticks += f->was_connected;
    return f->connected_ticks > (f->counted.received == before.received ? 1 : BACKLOG_TICKS);
}

/* A session that stayed at the broker without its subscription would leave another cluster that
 * still shares it without messages. A deleted one makes that cluster subscribe again. */
static void tick_former_session(struct filter *f)
{
    const bool is_empty = update_session_counters(f);

    if (f->stage == SESSION_UNSUBSCRIBED && is_empty) {
        trigger_close_mqtt_session(f);
        (void)connect_to_session(f->s, f->text, f->client_number, SESSION_DELETING);
    } else if (f->stage == SESSION_DELETING ? f->was_connected
                                            : map_get(&f->s->mine, str_of(f->text)) == NULL) {
        trigger_close_mqtt_session(f);
    }
}

/* Nodes that return together do not see each other at once, so each would read a part of the
 * messages that have queued up. A node therefore waits for the others, for a few ticks at most. */
static bool should_await_restarting_nodes(const struct triggers_sensors *s)
{
    uint32_t ids[MEMBERS_MAX];

    return s->duty_ticks <= RETURN_TICKS && member_list_schedulable_ids(s->node, ids, MEMBERS_MAX) <
                                                roster_count_replica_nodes(s->node);
}

/* Decides whether this node owns the group's session, and if so opens it. ids: the
 * members that could own it. */
static void subscribe_if_owner(struct triggers_sensors *s, const struct trigger_group *g,
                               const uint32_t *ids, size_t len)
{
    bool own = trigger_owns_topic_filter(g->text, s->node, ids, len);
    struct filter *f = map_get(&s->mine, str_of(g->text));

    if (f != NULL) {
        f->ours = own;
        f->used = true;
        /* Another cluster on the same session keeps ending the connection. */
        const bool may_move =
            update_session_counters(f) || (f->was_connected && !f->counted.connected);
        if (f->counted.connected && f->why == NULL) {
            trigger_store_seen_messages(s->node, g->text, STR(""));
        }
        const uint64_t shared = rendezvous_key(str_of(g->text));
        const struct trigger_entry *job = LIST_ITEM(g->refs.next, struct trigger_ref, link)->entry;
        const uint64_t number =
            f->client_number == shared
                ? trigger_choose_client_number(s->node, g->text, job->updated_us)
                : trigger_get_client_number(s->node, g->text);
        if (own && may_move && number != f->client_number && number != shared) {
            (void)map_remove(&s->mine, str_of(f->text));
            f->stage = SESSION_REPLACED;
            f->why = NULL;
            open_mqtt_session(s, g->text, number);
        } else if (own && f->was_connected) { /* the table may have been full */
            trigger_store_session(s->node, g->text, f->client_number, STR(""));
        }
    } else if (own && !should_await_restarting_nodes(s)) {
        open_mqtt_session(s, g->text, trigger_get_client_number(s->node, g->text));
    }
}

bool trigger_update_subscriptions(struct triggers_sensors *s)
{
    uint32_t ids[MEMBERS_MAX];

    if (fitness_get_own_state(s->node) == FITNESS_CATCHING_UP && !fitness_is_in_minority(s->node)) {
        return false;
    }
    trigger_update_probe(s);
    const size_t len = trigger_list_session_owners(s->node, ids);
    LIST_EACH (l, &s->filters) {
        LIST_ITEM(l, struct filter, link)->used = false;
    }
    LIST_EACH (l, &s->node->triggers->texts[TRIGGER_SENSORS][true].all) {
        subscribe_if_owner(s, LIST_ITEM(l, struct trigger_group, link), ids, len);
    }
    const size_t owned = s->mine.len;
    LIST_EACH_SAFE (l, &s->filters) {
        struct filter *f = LIST_ITEM(l, struct filter, link);
        if (f->mqtt != NULL && f->stage != SESSION_IN_USE) {
            tick_former_session(f);
            continue;
        }
        if (f->mqtt == NULL || (f->used && f->ours && !f->leaving) ||
            trigger_mqtt_holds_messages(f->mqtt)) {
            continue;
        }
        if (!f->leaving) {
            (void)map_remove(&s->mine, str_of(f->text));
        }
        if (!f->used && !f->leaving) {
            /* No job has the filter any more. Unsubscribe, so that the broker stops queueing for
             * it. */
            trigger_mqtt_set_subscriptions(f->mqtt, NULL, 0, STR(""));
            trigger_forget_client_number(s->node, f->text);
            f->leaving = true;
            log_info("no longer subscribed to '%s'", f->shown);
            continue;
        }
        if (!f->leaving) {
            log_info("no longer subscribed to '%s': another node has taken over the subscription",
                     f->shown);
        }
        if (!f->leaving && s->probe.has_stepped_back) {
            store_seen_messages(f); /* the connection may not know yet that it is lost */
        }
        trigger_close_mqtt_session(f);
    }
    return s->mine.len < owned;
}

/* The connection of a removed filter stays open for a tick, to unsubscribe. If an apply brings the
 * filter back meanwhile, that connection is closed before the new one opens. */
static void close_leaving_session(struct triggers_sensors *s, const char *text)
{
    LIST_EACH (l, &s->filters) {
        struct filter *f = LIST_ITEM(l, struct filter, link);
        if (f->mqtt != NULL && f->leaving && strcmp(f->text, text) == 0) {
            trigger_close_mqtt_session(f);
        }
    }
}

/* Updates those of the job's sessions that this node has. x may be NULL. */
static void update_sessions_of_job(struct triggers_sensors *s, const struct trigger_entry *x)
{
    for (size_t i = 0; x != NULL && i < x->set->sensors_len; i++) {
        const char *session;
        for (size_t k = 0; (session = trigger_get_sensor_session(&x->set->sensors[i], k)) != NULL;
             k++) {
            struct filter *f = map_get(&s->mine, str_of(session));
            if (f != NULL) {
                update_session_subscriptions(f);
                f->awaited_ms = loop_now_ms(s->node->loop) + AWAIT_MS;
            }
        }
    }
}

static void open_new_sessions(struct triggers_sensors *s, const struct trigger_set *set)
{
    struct node *n = s->node;
    uint32_t ids[MEMBERS_MAX];
    const size_t len = trigger_list_session_owners(n, ids);

    for (size_t i = 0; i < set->sensors_len; i++) {
        const char *session = set->sensors[i].session;
        if (session[0] != '\0' && map_get(&s->mine, str_of(session)) == NULL) {
            close_leaving_session(s, session);
            subscribe_if_owner(s, triggers_find_group(n, TRIGGER_SENSORS, true, session), ids, len);
        }
    }
}

void trigger_follow_job_change(struct triggers_sensors *s, const struct trigger_entry *before,
                               const struct trigger_entry *now)
{
    const struct node *n = s->node;

    if (now != NULL && now->set->sensors_len != 0 && !n->closing && n->triggers->loaded &&
        fitness_is_active(n) && n->settings.mqtt.url[0] != '\0') {
        open_new_sessions(s, now->set);
    }
    update_sessions_of_job(s, before);
    update_sessions_of_job(s, now);
}

bool triggers_is_subscribing(const struct node *n)
{
    const struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];

    LIST_EACH (l, &s->filters) {
        const struct filter *f = LIST_ITEM(l, struct filter, link);
        if (f->mqtt != NULL && loop_now_ms(n->loop) < f->awaited_ms &&
            trigger_mqtt_is_subscribing(f->mqtt)) {
            return true;
        }
    }
    return false;
}

/* ---- settings and metrics ---- */

static int client_certificate_check(const struct settings_mqtt *m, struct err *e)
{
    AUTO_BUF struct buf cert = BUF_INIT(SYS_CERT_PEM_MAX);
    AUTO_BUF struct buf key = BUF_INIT(SYS_CERT_PEM_MAX);
    const char *key_file = m->key_file[0] != '\0' ? m->key_file : m->cert_file;
    int rc = sys_read_file(AT_FDCWD, m->cert_file, SYS_CERT_PEM_MAX, &cert, e);

    rc = rc == 0 ? sys_read_file(AT_FDCWD, key_file, SYS_CERT_PEM_MAX, &key, e) : rc;
    if (rc == 0 && !sys_cert_matches(buf_str(&cert), buf_str(&key))) {
        rc =
            err_say(e, -EINVAL,
                    "'%s' does not hold the certificate's private key (PEM, without a pass phrase)",
                    key_file);
    }
    return rc != 0 ? err_prefix(e, "mqtt.cert_file '%s'", m->cert_file) : 0;
}

int trigger_load_mqtt_settings(struct triggers_sensors *s, struct err *e)
{
    const struct settings_mqtt *m = &s->node->settings.mqtt;
    AUTO_BUF struct buf password = BUF_INIT(PASSWORD_MAX - 1);

    if (m->url[0] == '\0') {
        return 0;
    }
    if (m->password_file[0] != '\0') {
        int rc = sys_read_file(AT_FDCWD, m->password_file, PASSWORD_MAX - 1, &password, e);
        if (rc != 0) {
            return err_prefix(e, "mqtt.password_file");
        }
        struct str rest = text_unmarked(buf_str(&password));
        struct str first = STR("");
        (void)str_split(&rest, '\n', &first);
        (void)str_copy(s->password, sizeof s->password, str_trim(first));
        buf_wipe(&password);
    }
    if (m->ca_file[0] != '\0') {
        struct tls_context *unused = NULL;
        int rc = tls_context_of_file(m->ca_file, &unused, e);
        tls_context_unref(unused);
        if (rc != 0) {
            return err_prefix(e, "mqtt.ca_file '%s'", m->ca_file);
        }
    }
    const int rc = m->cert_file[0] != '\0' ? client_certificate_check(m, e) : 0;
    return rc == 0 ? trigger_mqtt_check_url(m->url, e) : rc;
}

void triggers_write_sensor_metrics(struct node *n, struct buf *out)
{
    struct trigger_mqtt_counters c;

    if (n->settings.mqtt.url[0] == '\0') {
        return;
    }
    const struct triggers_sensors *s = n->triggers->own[TRIGGER_SENSORS];
    c = s->past;
    c.connected = !s->probe.has_stepped_back;
    LIST_EACH (l, &s->filters) {
        struct trigger_mqtt_counters one = { .connected = true };
        const struct filter *f = LIST_ITEM(l, struct filter, link);
        if (f->mqtt != NULL) {
            trigger_mqtt_get_counters(f->mqtt, &one);
        }
        c.connected = c.connected && one.connected;
        c.received += one.received;
        c.dropped += one.dropped;
        c.refused += one.refused;
    }
    (void)buf_addf(
        out,
        "# HELP agent_mqtt_connected Does this node reach the broker for its topic filters?\n"
        "# TYPE agent_mqtt_connected gauge\nagent_mqtt_connected %d\n"
        "# HELP agent_mqtt_messages_total Messages of the broker. dropped: too long; "
        "refused: they came faster than they were looked at.\n"
        "# TYPE agent_mqtt_messages_total counter\n"
        "agent_mqtt_messages_total{result=\"received\"} %llu\n"
        "agent_mqtt_messages_total{result=\"dropped\"} %llu\n"
        "agent_mqtt_messages_total{result=\"refused\"} %llu\n",
        c.connected, (unsigned long long)c.received, (unsigned long long)c.dropped,
        (unsigned long long)c.refused);
}
