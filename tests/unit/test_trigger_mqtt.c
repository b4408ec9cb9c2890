/* One connection to a broker; the test itself is the broker. */

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "agent/triggers/sensors/uv_mqtt.h"
#include "tests/lib/cases.h"
#include "tests/lib/peer.h"

struct world {
    struct peer peer;
    struct loop loop;
    struct trigger_mqtt *mqtt;
    int listener, fd;
    bool connected, closed;
    unsigned messages;
    bool old; /* the last message */
    char why[96];
    char last[4];
};

static void on_message(void *arg, struct str topic, struct str payload, bool old)
{
    struct world *w = arg;

    assert_true(str_eqs(topic, "t"));
    w->messages++;
    w->old = old;
    (void)str_copy(w->last, sizeof w->last, str_slice(payload, 0, 3));
}

static void on_state(void *arg, bool connected, const char *why)
{
    struct world *w = arg;

    w->connected = connected;
    (void)str_copy(w->why, sizeof w->why, str_of(why));
}

static void on_closed(void *arg)
{
    ((struct world *)arg)->closed = true;
}

/* Takes a connection. session: the broker says that it has kept the last one's. */
static void take_connection(struct world *w, bool session)
{
    const uint8_t connack[] = { 0x20, 2, session ? 1 : 0, 0 };
    char hello[256];

    do {
        peer_turn(&w->peer, 1);
        w->fd = accept(w->listener, NULL, NULL);
    } while (w->fd < 0);
    assert_true(read(w->fd, hello, sizeof hello) > 0);
    assert_int_equal(write(w->fd, connack, sizeof connack), sizeof connack);
}

static void await_connected(struct world *w)
{
    while (!w->connected) {
        peer_turn(&w->peer, 1);
    }
}

static void welcome(struct world *w, bool session)
{
    take_connection(w, session);
    await_connected(w);
}

static void begin(struct world *w)
{
    char url[64];

    *w = (struct world){ 0 };
    peer_init(&w->peer, &w->listener);
    assert_int_equal(listen(w->listener, 1), 0);
    assert_int_equal(loop_init(&w->loop, &w->peer.loop), 0);
    (void)snprintf(url, sizeof url, "mqtt://127.0.0.1:%u", ntohs(w->peer.addr.sin_port));
    const struct trigger_mqtt_options opt = { .loop = &w->loop,
                                              .url = url,
                                              .client_id = "test",
                                              .cert_file = "",
                                              .key_file = "",
                                              .on_message = on_message,
                                              .on_state = on_state,
                                              .arg = w };
    assert_int_equal(trigger_mqtt_start(&opt, &w->mqtt, NULL), 0);
    welcome(w, false);
}

static void end(struct world *w)
{
    trigger_mqtt_close(w->mqtt, on_closed, w);
    while (!w->closed) {
        peer_turn(&w->peer, 1);
    }
    (void)close(w->fd);
    (void)close(w->listener);
    loop_close(&w->loop);
    peer_release(&w->peer);
}

/* At QoS 0, with topic "t": the text, filled up with blanks to n bytes. */
static void publish(struct world *w, const char *text, size_t n)
{
    char *packet = malloc(n + 8);
    size_t left = n + 3;

    assert_non_null(packet);
    packet[0] = 0x30;
    for (size_t i = 1; i <= 4; i++, left >>= 7) {
        packet[i] = (char)((left & 0x7f) | (i < 4 ? 0x80 : 0));
    }
    memcpy(packet + 5, "\0\1t", 3);
    memset(packet + 8, ' ', n);
    memcpy(packet + 8, text, strlen(text));
    for (size_t at = 0; at < n + 8;) {
        ssize_t some = write(w->fd, packet + at, n + 8 - at);
        assert_true(some > 0);
        at += (size_t)some;
    }
    free(packet);
}

static uint64_t looked_at(struct world *w)
{
    struct trigger_mqtt_counters c;

    trigger_mqtt_get_counters(w->mqtt, &c);
    return c.received + c.refused;
}

/* More than there is room for, while the loop is busy: what comes later is not held up by it. */
TEST(a_flood_does_not_delay_what_comes_after_it)
{
    const size_t fit = TRIGGER_MQTT_QUEUE_BYTES / TRIGGER_MQTT_MESSAGE_MAX;
    struct world w;

    begin(&w);
    for (size_t i = 0; i < fit + 3; i++) {
        publish(&w, "old", TRIGGER_MQTT_MESSAGE_MAX);
    }
    while (looked_at(&w) < fit + 3) {
        uv_sleep(1);
    }
    peer_turn(&w.peer, 1);
    assert_int_equal(w.messages, fit);
    publish(&w, "new", 3);
    while (w.messages == fit) {
        peer_turn(&w.peer, 1);
    }
    assert_string_equal(w.last, "new");
    end(&w);
}

/* The broker has its acknowledgement, and will not send the message to the next node. */
TEST(a_message_that_has_arrived_is_handled_before_the_close)
{
    struct world w;

    begin(&w);
    publish(&w, "end", 3);
    while (looked_at(&w) == 0) {
        uv_sleep(1);
    }
    end(&w);
    assert_int_equal(w.messages, 1);
}

/* Does the client send anything within a moment? */
static bool sends_soon(struct world *w)
{
    struct pollfd p = { .fd = w->fd, .events = POLLIN };

    for (int i = 0; i < 30 && poll(&p, 1, 0) == 0; i++) {
        peer_turn(&w->peer, 10);
    }
    return poll(&p, 1, 0) != 0;
}

/* paho can hold a packet back for a second, so there is no time limit here. */
static void await_packet(struct world *w)
{
    while (!sends_soon(w)) {
    }
}

static void subscribe(struct world *w, struct trigger_subscription only)
{
    trigger_mqtt_set_subscriptions(w->mqtt, &only, 1, STR(""));
}

static void grant_subscription(struct world *w)
{
    uint8_t packet[64];

    await_packet(w);
    assert_true(read(w->fd, packet, sizeof packet) > 4);
    assert_int_equal(packet[0], 0x82);
    const uint8_t suback[] = { 0x90, 3, packet[2], packet[3], 1 };
    assert_int_equal(write(w->fd, suback, sizeof suback), sizeof suback);
}

static void cut(struct world *w)
{
    (void)close(w->fd);
    while (w->connected) {
        peer_turn(&w->peer, 1);
    }
}

static void hears(struct world *w, bool retained, bool old)
{
    const uint8_t packet[] = { retained ? 0x31 : 0x30, 4, 0, 1, 't', '7' };
    unsigned before = w->messages;

    assert_int_equal(write(w->fd, packet, sizeof packet), sizeof packet);
    while (w->messages == before) {
        peer_turn(&w->peer, 1);
    }
    assert_int_equal(w->old, old);
}

/* A broker that has the session needs no SUBSCRIBE, which would bring all retained messages again.
 * What comes after it had lost a session of ours is what we missed. */
TEST(it_subscribes_as_often_as_it_has_to)
{
    struct world w;

    begin(&w);
    subscribe(&w, (struct trigger_subscription){ "t", 1 });
    grant_subscription(&w);
    hears(&w, true, true);
    hears(&w, false, false);
    cut(&w);
    welcome(&w, true);
    assert_false(sends_soon(&w));
    hears(&w, true, true);
    cut(&w);
    take_connection(&w, false);
    grant_subscription(&w);
    hears(&w, true, false);
    /* Another quality is another subscription, and its retained messages are no news again. */
    subscribe(&w, (struct trigger_subscription){ "t", 2 });
    grant_subscription(&w);
    hears(&w, true, true);
    end(&w);
}

/* What is published between CONNACK and SUBACK never arrives. */
TEST(a_connection_is_reported_when_its_subscription_is_granted)
{
    struct world w;

    begin(&w);
    cut(&w);
    subscribe(&w, (struct trigger_subscription){ "t", 1 });
    take_connection(&w, false);
    await_packet(&w);
    assert_false(w.connected);
    grant_subscription(&w);
    await_connected(&w);
    end(&w);
}

/* The broker may refuse the new filter, and other sensors may need the former. */
TEST(a_former_filter_stays_until_the_new_one_is_granted)
{
    uint8_t packet[64];
    struct world w;

    begin(&w);
    subscribe(&w, (struct trigger_subscription){ "t", 1 });
    grant_subscription(&w);
    subscribe(&w, (struct trigger_subscription){ "#", 1 });
    await_packet(&w);
    assert_int_equal(read(w.fd, packet, sizeof packet), 8);
    assert_false(sends_soon(&w));
    assert_true(trigger_mqtt_is_subscribing(w.mqtt));
    const uint8_t suback[] = { 0x90, 3, packet[2], packet[3], 1 };
    assert_int_equal(write(w.fd, suback, sizeof suback), sizeof suback);
    await_packet(&w);
    assert_int_equal(read(w.fd, packet, sizeof packet), 7);
    assert_true(packet[0] == 0xa2 && packet[6] == 't');
    assert_false(trigger_mqtt_is_subscribing(w.mqtt));
    end(&w);
}

/* At QoS 1, with topic "t". */
static void publish_packet(struct world *w, uint8_t id, bool repeated, char text)
{
    const uint8_t packet[] = { repeated ? 0x3a : 0x32, 6, 0, 1, 't', 0, id, (uint8_t)text };

    assert_int_equal(write(w->fd, packet, sizeof packet), sizeof packet);
}

/* Equal messages are several; one that the broker sends again is not. */
TEST(a_repeated_packet_is_one_message)
{
    struct world w;

    begin(&w);
    for (uint8_t i = 1; i <= 6; i++) {
        publish_packet(&w, i, false, '7');
    }
    publish_packet(&w, 6, true, '7');
    publish_packet(&w, 6, true, '8'); /* another one, whose first copy never came */
    publish_packet(&w, 7, false, '9');
    while (w.last[0] != '9') {
        peer_turn(&w.peer, 1);
    }
    assert_int_equal(w.messages, 8);
    end(&w);
}

/* Two clusters with one session name end each other's connections. */
TEST(connections_that_do_not_last)
{
    struct world w;

    begin(&w);
    cut(&w);
    assert_string_equal(w.why, "the connection was lost");
    welcome(&w, true);
    cut(&w);
    welcome(&w, true);
    cut(&w);
    assert_non_null(strstr(w.why, "mqtt.session"));
    end(&w);
}

/* A broker that lets nobody hear anything is no healthy one. */
TEST(what_the_broker_refuses_is_said)
{
    static const uint8_t refuses[] = { 0x20, 2, 0, 4 };
    struct trigger_mqtt_counters c;
    uint8_t packet[64];
    struct world w;

    begin(&w);
    subscribe(&w, (struct trigger_subscription){ "t", 1 });
    while (read(w.fd, packet, sizeof packet) <= 4) {
        peer_turn(&w.peer, 1);
    }
    const uint8_t suback[] = { 0x90, 3, packet[2], packet[3], 0x80 };
    assert_int_equal(write(w.fd, suback, sizeof suback), sizeof suback);
    while (w.connected) {
        peer_turn(&w.peer, 1);
    }
    assert_string_equal(w.why, "it refuses the subscription");
    trigger_mqtt_get_counters(w.mqtt, &c);
    assert_false(c.connected);
    (void)close(w.fd);
    do {
        peer_turn(&w.peer, 1);
        w.fd = accept(w.listener, NULL, NULL);
    } while (w.fd < 0);
    assert_true(read(w.fd, packet, sizeof packet) > 0);
    assert_int_equal(write(w.fd, refuses, sizeof refuses), sizeof refuses);
    while (strstr(w.why, "password") == NULL) {
        peer_turn(&w.peer, 1);
    }
    end(&w);
}
