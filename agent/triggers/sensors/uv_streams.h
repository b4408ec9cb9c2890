/*
 * uv_streams - what sensors remember: the state of each for each place that it has readings of (a
 * topic, a node).
 *
 * A state that a new stream does not have is told to all nodes, as the row "JOB/SENSOR/PLACE" of
 * the shared table. So it outlives the process, and the next owner of a topic filter goes on with
 * it. Rows are written when a state changes, not with each reading, and there is room for some
 * 20,000 in a cluster. What finds none, or has a longer key than the table takes, begins anew with
 * the next process.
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
    struct str place; /* in it */
    char job[TRIGGER_NAME_MAX + 1];
    char sensor[TRIGGER_NAME_MAX + 1];
    struct trigger_sensor state;
    struct trigger_sensor reported; /* what its row says */
    bool has_row;
    bool heard;      /* this node had a reading of it: others' rows count no more */
    struct buf last; /* while it is pending: the reading that it would go off with */
};

void trigger_streams_init(struct trigger_streams *ss, struct node *n, uint64_t k0, uint64_t k1);
void trigger_streams_release(struct trigger_streams *ss);
/* Their clock: monotonic, and far enough from 0 for all that began before the process. */
uint64_t trigger_streams_now_ms(const struct trigger_streams *ss);

/* A new one when there is none. NULL: this node has too many. */
struct trigger_stream *trigger_stream_get(struct trigger_streams *ss, struct str job,
                                          struct str sensor, struct str place);
/* Its row stays. */
void trigger_stream_free(struct trigger_streams *ss, struct trigger_stream *x);
/* Tells its state when the row says another one. rule NULL: its sensor is gone, and the row goes.
 * False: there was nothing to tell. */
bool trigger_stream_publish(struct trigger_streams *ss, struct trigger_stream *x,
                            const struct trigger_sensor_rule *rule);

/* What a row's key names. False: nothing of ours. */
struct trigger_stream_name {
    struct str job, sensor, place;
};
bool trigger_stream_name(struct str key, struct trigger_stream_name *ret);
/* Takes over what another process has told. row NULL: that it is as a new one. */
void trigger_stream_learn(struct trigger_streams *ss, struct trigger_stream *x,
                          const struct table_row_view *row);

#endif
