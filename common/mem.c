#include "common/mem.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* Fault injection for tests. Atomic, because pool threads allocate while a test has a fault armed.
 */
static struct {
    _Atomic bool armed;
    _Atomic bool forever;
    _Atomic long left;
    _Atomic long count;
} mem_fault;

void mem_fail_after(long after, int forever)
{
    mem_fault.forever = forever != 0;
    mem_fault.left = after;
    mem_fault.count = 0;
    mem_fault.armed = after >= 0;
}

long mem_fail_count(void)
{
    return mem_fault.count;
}

static bool mem_refused(void)
{
    if (!mem_fault.armed) {
        return false;
    }
    mem_fault.count++;
    if (mem_fault.left > 0) {
        mem_fault.left--;
        return false;
    }
    mem_fault.armed = mem_fault.forever;
    return true;
}

/* A large block begins at a cache line. malloc() would begin it 16 bytes into a page, and some AMD
 * processors copy a file's pages to that offset over ten times as slowly. */
void *mem_alloc(size_t n)
{
    enum { LARGE = 64 * 1024, CACHE_LINE = 64 };
    void *p = NULL;

    if (mem_refused()) {
        return NULL;
    }
    if (n < LARGE) {
        return malloc(n != 0 ? n : 1);
    }
    return posix_memalign(&p, CACHE_LINE, n) == 0 ? p : NULL;
}

void *mem_zalloc(size_t n)
{
    return mem_calloc(1, n);
}

void *mem_calloc(size_t n, size_t size)
{
    if (n == 0 || size == 0) {
        n = 1;
        size = 1;
    }
    return mem_refused() ? NULL : calloc(n, size);
}

void *mem_realloc(void *p, size_t n)
{
    return mem_refused() ? NULL : realloc(p, n != 0 ? n : 1);
}

void *mem_dup(const void *p, size_t n)
{
    void *copy = mem_alloc(n);
    if (copy != NULL && n != 0) {
        memcpy(copy, p, n);
    }
    return copy;
}

char *mem_strndup(const char *s, size_t n)
{
    if (n == SIZE_MAX) {
        return NULL;
    }
    char *copy = mem_alloc(n + 1);
    if (copy != NULL) {
        if (n != 0) {
            memcpy(copy, s, n);
        }
        copy[n] = '\0';
    }
    return copy;
}

char *mem_strdup(const char *s)
{
    return mem_strndup(s, strlen(s));
}

void *mem_free(void *p)
{
    free(p);
    return NULL;
}
