/*
 * doc - job documents in memory: reference-counted values, and small caches of them. Pure.
 */
#ifndef AGENT_BASE_DOC_H
#define AGENT_BASE_DOC_H

#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/jobs.h"
#include "common/list.h"
#include "common/map.h"

/* A parsed job document. It is reference-counted and immutable. */
struct doc {
    unsigned refs;
    struct job *job;
};
struct doc *doc_new(struct job *job); /* takes ownership of job, even when it returns NULL */
struct doc *doc_ref(struct doc *d);
struct doc *doc_unref(struct doc *d); /* NULL is fine; returns NULL */

/* A small LRU cache from a text key to a document. */
struct docs {
    struct map map;
    struct list lru; /* the entries, least recently used first */
    size_t max;
};
void docs_init(struct docs *d, size_t max, uint64_t k0, uint64_t k1);
void docs_release(struct docs *d);
/* Returns a new reference to the cached document, or NULL. */
struct doc *docs_get(struct docs *d, struct str key);
/* Caches doc under key, and takes a reference of its own. */
void docs_put(struct docs *d, struct str key, struct doc *doc);
void docs_drop(struct docs *d, struct str key);

#endif
