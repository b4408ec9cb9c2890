/*
 * uv_streams - the states of sensors. A "stream" is one sensor's state for one "place" that its
 * readings come from: an MQTT topic or a node.
 *
 * Any state but the initial one is published as the row "JOB/SENSOR/PLACE" of the shared table. So
 * it survives a restart, and the next owner of a topic filter continues with it. Rows are written
 * when a state changes, not for each reading, and a cluster has space for some 20,000. A stream
 * whose row does not fit, or whose key is too long for the table, starts anew after a restart.
 */
#ifndef AGENT_TRIGGERS_SENSORS_UV_STREAMS_H
#define AGENT_TRIGGERS_SENSORS_UV_STREAMS_H

#include "agent/table/table.h"
#include "agent/triggers/triggers.h"
#include "common/buf.h"
#include "common/ids.h"
#include "common/list.h"
#include "common/log.h"
#include "common/map.h"

struct node;

struct trigger_streams {
    struct node *node;
    struct map map;
    struct list all; /* struct trigger_stream */
    struct log_limit limit;
};

struct trigger_stream {
    struct list link;
    char *key;        /* "JOB/SENSOR/PLACE": the map's key, owned */
    struct str place; /* points into key */
    char job[TRIGGER_NAME_MAX + 1];
    char sensor[TRIGGER_NAME_MAX + 1]; /* its id */
    int64_t created_us;                /* of the sensor that the state belongs to */
    struct trigger_sensor state;
    struct trigger_sensor reported; /* the state last published in the row */
    /* While pending: a random number for the firing's key, which all owners share. */
    uint64_t crossing;
    bool has_row;
    bool heard;      /* this node has had a reading, so it ignores other nodes' rows from now on */
    struct buf last; /* while pending: the reading that becomes the run's payload */
};

void trigger_streams_init(struct trigger_streams *ss, struct node *n, uint64_t k0, uint64_t k1);
void trigger_streams_release(struct trigger_streams *ss);
/* The streams' clock. It is monotonic, and offset from 0 so that times before the process started
 * are positive. */
uint64_t trigger_streams_get_time_ms(const struct trigger_streams *ss);

/* Finds or creates a stream. Returns NULL if this node has too many streams. */
struct trigger_stream *trigger_stream_find_or_add(struct trigger_streams *ss, struct str job,
                                                  struct str sensor, struct str place);
/* Resets the state if it is that of a deleted sensor, whose id `sensor` has now. */
void trigger_stream_reset_if_stale(struct trigger_stream *x, const struct trigger *sensor);
/* Frees the stream, but leaves its row in the table. */
void trigger_stream_free(struct trigger_streams *ss, struct trigger_stream *x);
/* Writes the stream's row if the state has changed. With rule NULL (the sensor is gone) it removes
 * the row. Returns false if there was nothing to publish. */
bool trigger_stream_publish_state(struct trigger_streams *ss, struct trigger_stream *x,
                                  const struct trigger_sensor_rule *rule);

/* The parts of a row's key. trigger_stream_parse_key() returns false if the key has another form.
 */
struct trigger_stream_name {
    struct str job, sensor, place;
};
bool trigger_stream_parse_key(struct str key, struct trigger_stream_name *ret);
/* Sets the stream's state from a row that another process published. With row NULL it resets the
 * state. */
void trigger_stream_load_state(struct trigger_streams *ss, struct trigger_stream *x,
                               const struct table_row_view *row);

#endif
