/*
 * gossip_wire - encodes and decodes memberlist's messages, and its LZW compression. Internal to
 * gossip/ and its tests.
 *
 * A message is a type byte and a msgpack map with named keys. One flat struct holds the fields of
 * all message types. Decoding does not copy: slices point into the input.
 */
#ifndef AGENT_GOSSIP_GOSSIP_WIRE_H
#define AGENT_GOSSIP_GOSSIP_WIRE_H

#include "agent/gossip/gossip.h"
#include "common/buf.h"
#include "common/cur.h"

enum gossip_type {
    GOSSIP_PING = 0,
    GOSSIP_INDIRECT = 1,
    GOSSIP_ACK = 2,
    GOSSIP_MSG_SUSPECT = 3,
    GOSSIP_MSG_ALIVE = 4,
    GOSSIP_MSG_DEAD = 5,
    GOSSIP_PULL = 6,
    GOSSIP_COMPOUND = 7,
    GOSSIP_USER = 8,
    GOSSIP_COMPRESSED = 9,
    GOSSIP_ENCRYPTED = 10,
    GOSSIP_NACK = 11,
    GOSSIP_CRC = 12,
    GOSSIP_ERROR = 13,
    GOSSIP_LABEL = 244,
};

enum {
    /* The most messages in one compound packet. The oldest memberlist peers accept no more. */
    GOSSIP_PARTS_MAX = 127,
    GOSSIP_UNPACKED_MAX = 65536,   /* bytes of a datagram after decompression */
    GOSSIP_NODES_MAX = 1 << 20,    /* the most records in a member list */
    GOSSIP_RECORD_MAX = 64 * 1024, /* bytes of one record in a member list */
};

struct gossip_ip {
    uint8_t b[16];
    uint8_t n; /* 0, 4 or 16 */
};

struct gossip_msg {
    struct str node;     /* the wire key Node, or Name in a member list's record */
    struct str from;     /* the wire key From: the accuser */
    struct str src_node; /* the wire key SourceNode */
    struct str payload;  /* the wire key Payload of an ack */
    struct str meta;
    struct str error;
    struct str buf; /* the LZW data of a compressed message */
    struct gossip_ip addr;
    struct gossip_ip target;
    struct gossip_ip src;
    uint32_t seq;
    uint32_t incarnation;
    uint32_t nodes;
    uint32_t user_len; /* the wire key UserStateLen or UserMsgLen */
    uint16_t port;
    uint16_t src_port;
    uint8_t state;
    uint8_t algo;
    uint8_t vsn[6];
    uint8_t vsn_len; /* bytes of vsn that were received: 0 to 6 */
    bool nack;
    bool join;
};

/* Decodes the map of a message whose type byte has already been read, and leaves c after the map.
 * Returns false if it is malformed, or if the type has no map (a compound, a user datagram, …). */
bool gossip_msg_read(struct cur *c, enum gossip_type type, struct gossip_msg *ret);
/* Decodes one record of a member list. Returns false if it is malformed. */
bool gossip_record_read(struct cur *c, struct gossip_msg *ret);

/* Writes the type byte and the map. Check b for errors. */
void gossip_msg_write(struct buf *b, enum gossip_type type, const struct gossip_msg *m);
void gossip_record_write(struct buf *b, const struct gossip_msg *m);
/* The header of a user message on a stream, which gives the length of the data that follows. */
void gossip_user_header_write(struct buf *b, uint32_t len);
bool gossip_user_header_read(struct cur *c, uint32_t *ret_len);

/* --- compounds: several messages in one packet --- */

/* An iterator over the messages in a compound. Initialize it with a cursor just after the type
 * byte. */
struct gossip_parts {
    struct cur lens;
    struct cur bodies;
    unsigned left;
};
/* Starts the iteration. Returns false if the compound's table of message lengths is truncated. */
bool gossip_parts_init(struct gossip_parts *p, struct cur *c);
/* Sets *ret to the next message. Returns false at the end, or if that message is truncated (p->left
 * is not 0 then). */
bool gossip_parts_next(struct gossip_parts *p, struct str *ret);

/* --- LZW as in GIF: LSB first, 8-bit literals, codes of 9 to 12 bits --- */

/* Appends the decompressed data to out. Errors: -EBADMSG (invalid, or no end code), -EFBIG (more
 * than max bytes), or out's error. */
int gossip_lzw_unpack(struct str in, size_t max, struct buf *out);
/* Appends the compressed data to out. Errors: or out's error. */
int gossip_lzw_pack(struct str in, struct buf *out);

/* zlib's CRC-32. */
uint32_t gossip_crc32(const void *p, size_t n);

#endif
