/* MQTT topic filters: their syntax, and the topics that they match (triggers.h). */
#include <errno.h>

#include "agent/triggers/triggers.h"

/* Strips the prefix of a shared subscription, "$share/GROUP/FILTER", and returns FILTER. */
static struct str strip_mqtt_share_prefix(struct str filter)
{
    const size_t levels = str_starts(filter, "$share/") ? 2 : 0;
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

bool trigger_topic_matches(struct str filter, struct str topic)
{
    struct str f;
    struct str t;
    bool more;

    filter = strip_mqtt_share_prefix(filter);
    if (topic.n != 0 && topic.p[0] == '$' && (filter.n == 0 || filter.p[0] != '$')) {
        return false;
    }
    /* Count the levels first: str_split() drops an empty last piece, which MQTT counts as a level.
     */
    size_t levels_f = 1;
    size_t levels_t = 1;
    for (size_t i = 0; i < filter.n; i++) {
        levels_f += filter.p[i] == '/';
    }
    for (size_t i = 0; i < topic.n; i++) {
        levels_t += topic.p[i] == '/';
    }
    for (; levels_f != 0; levels_f--) {
        if (!str_split(&filter, '/', &f)) {
            f = (struct str){ 0 };
        }
        if (str_eqs(f, "#")) {
            return true;
        }
        more = levels_t != 0;
        if (!more) {
            return false;
        }
        levels_t--;
        if (!str_split(&topic, '/', &t)) {
            t = (struct str){ 0 };
        }
        if (!str_eqs(f, "+") && !str_eq(f, t)) {
            return false;
        }
    }
    return levels_t == 0;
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
