/*
 * sandbox_mask - replaces a run's secrets in its log with "***". Pure.
 *
 * It finds each line of a secret, and the values and logins in it, from SANDBOX_MASK_MIN bytes on.
 * It keeps only hashes of them, so the process that copies the log does not hold the secrets.
 */
#ifndef AGENT_SANDBOX_SANDBOX_MASK_H
#define AGENT_SANDBOX_SANDBOX_MASK_H

#include "common/buf.h"

enum { SANDBOX_MASK_MIN = 8 }; /* a shorter text would be found by chance */

struct sandbox_mask;

/* Adds a secret, which the run has as this file. A NULL *mask is created if there is something to
 * find. */
int sandbox_mask_add(struct sandbox_mask **mask, struct str file, struct str secret);
/* The same for all secrets that sandbox_secrets_encode() has written. Also returns -EBADMSG. */
int sandbox_mask_add_encoded(struct sandbox_mask **mask, struct str encoded);
struct sandbox_mask *sandbox_mask_free(struct sandbox_mask *mask);

/* Takes the next bytes of the log, and returns those that can be stored, valid until the next call.
 * The last bytes of an unfinished line are held back, because they may begin a secret, unless
 * is_last is set. */
struct str sandbox_mask_feed(struct sandbox_mask *mask, struct str bytes, bool is_last);
/* Appends a whole text, masked, to out. It does not touch the log's state. mask may be NULL. */
void sandbox_mask_text(struct sandbox_mask *mask, struct str text, struct buf *out);

/* Calls fn for each login in a secret that is a URL, or a file such as pip.conf, .npmrc or .netrc.
 */
void sandbox_mask_each_login(struct str secret, void (*fn)(void *arg, struct str login), void *arg);

#endif
