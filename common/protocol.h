/*
 * protocol - the level that a node announces: which fields, rows and messages it understands.
 *
 * Each release has one level, and understands everything of the levels below it. The first commit
 * after a release adds the next level here. The numbers are sent to other nodes and never change.
 */
#ifndef COMMON_PROTOCOL_H
#define COMMON_PROTOCOL_H

enum protocol_level {
    PROTOCOL_NONE = 0, /* releases before 0.4 announce no level */
    PROTOCOL_0_6 = 4,
    PROTOCOL_0_7 = 5,

    PROTOCOL_OLDEST = PROTOCOL_0_6, /* a cluster member below this level is refused */
    PROTOCOL_CURRENT = PROTOCOL_0_7,
};
#define PROTOCOL_OLDEST_RELEASE "0.6.0" /* the release of PROTOCOL_OLDEST, for messages */

#endif
