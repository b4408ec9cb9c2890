/* MQTT topic filters: their syntax, and the topics that they match (triggers.h). */
#include <errno.h>
#include <string.h>

#include "agent/triggers/triggers.h"

/* Strips the prefix of a shared subscription, "$share/GROUP/FILTER" or EMQX's "$queue/FILTER", and
 * returns FILTER. */
static struct str strip_mqtt_share_prefix(struct str filter)
{
    const size_t levels = str_starts(filter, "$share/") ? 2 : str_starts(filter, "$queue/");
    struct str unused;

    for (size_t i = 0; i < levels; i++) {
        (void)str_split(&filter, '/', &unused);
    }
    return filter;
}

size_t trigger_extract_topic_wildcards(struct str filter, struct str topic, struct str *ret,
                                       size_t max)
{
    struct str f;
    struct str t;
    size_t n = 0;

    filter = strip_mqtt_share_prefix(filter);
    while (n < max && str_split(&filter, '/', &f)) {
        if (str_eqs(f, "#")) {
            ret[n++] = topic;
        } else if (!str_split(&topic, '/', &t)) {
            t = STR("");
        }
        if (str_eqs(f, "+")) {
            ret[n++] = t;
        }
    }
    return n;
}

/* Takes the next level off *rest, whose p is NULL after the last. Unlike str_split(), it gives an
 * empty last level too. */
static bool take_level(struct str *rest, struct str *ret)
{
    if (rest->p == NULL) {
        return false;
    }
    const char *slash = memchr(rest->p, '/', rest->n);
    *ret = (struct str){ rest->p, slash != NULL ? (size_t)(slash - rest->p) : rest->n };
    *rest = slash != NULL ? (struct str){ slash + 1, rest->n - ret->n - 1 } : (struct str){ 0 };
    return true;
}

bool trigger_topic_matches(struct str filter, struct str topic)
{
    struct str f;
    struct str t;

    filter = strip_mqtt_share_prefix(filter);
    if (topic.n != 0 && topic.p[0] == '$' && (filter.n == 0 || filter.p[0] != '$')) {
        return false;
    }
    while (take_level(&filter, &f)) {
        if (str_eqs(f, "#")) {
            return true;
        }
        if (!take_level(&topic, &t) || (!str_eqs(f, "+") && !str_eq(f, t))) {
            return false;
        }
    }
    return topic.p == NULL;
}

const char *trigger_find_topic_session(const struct trigger_sensor_def *s, struct str topic)
{
    for (size_t i = 0; i < s->merged_len; i++) {
        if (trigger_topic_matches(str_of(s->merged[i].filter), topic)) {
            return s->merged[i].session;
        }
    }
    return s->session;
}

const char *trigger_get_sensor_session(const struct trigger_sensor_def *s, size_t k)
{
    if (s->mqtt[0] == '\0' || k > s->merged_len) {
        return NULL;
    }
    return k == 0 ? s->session : s->merged[k - 1].session;
}

bool trigger_join_topic_filters(struct str a, struct str b, char dst[TRIGGER_JOINED_CAP])
{
    size_t len = 0;

    if (str_starts(a, "$") != str_starts(b, "$")) {
        return false;
    }
    for (;;) {
        struct str x = STR("");
        struct str y = STR("");
        const bool has_x = take_level(&a, &x);
        const bool has_y = take_level(&b, &y);
        if (str_eqs(x, "#") || str_eqs(y, "#")) {
            return str_copy(dst + len, TRIGGER_JOINED_CAP - len, STR("#")) == 0;
        }
        if (!has_x || !has_y) {
            dst[len - (len != 0)] = '\0';
            return has_x == has_y;
        }
        const struct str wider = str_eqs(x, "+") ? x : y;
        if ((!str_eqs(wider, "+") && !str_eq(x, y)) ||
            str_copy(dst + len, TRIGGER_JOINED_CAP - len - 1, wider) != 0) {
            return false;
        }
        len += wider.n;
        dst[len++] = '/';
    }
}

int trigger_check_topic_filter(struct str filter, struct err *e)
{
    if (filter.n == 0 || filter.n > TRIGGER_TOPIC_MAX || !str_is_utf8(filter)) {
        return err_say(e, -EINVAL, "a topic filter must be 1 to %d bytes of valid UTF-8",
                       TRIGGER_TOPIC_MAX);
    }
    for (size_t i = 0; i < filter.n; i++) {
        char c = filter.p[i];
        bool first = i == 0 || filter.p[i - 1] == '/';
        bool last = i + 1 == filter.n || filter.p[i + 1] == '/';
        if (c == '+' && !(first && last)) {
            return err_say(e, -EINVAL, "'+' in a topic filter must be a whole level");
        }
        if (c == '#' && !(first && i + 1 == filter.n)) {
            return err_say(e, -EINVAL, "'#' in a topic filter must be its last level");
        }
    }
    return 0;
}
