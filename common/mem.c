#include "common/mem.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"

static void *abort_if_null(void *p, size_t n)
{
    if (p == NULL) {
        fprintf(stderr, "agent: out of memory: cannot allocate %zu bytes\n", n);
        abort();
    }
    return p;
}

/* A large block begins at a cache line. malloc() would begin it 16 bytes into a page, and some AMD
 * processors copy a file's pages to that offset over ten times as slowly. */
void *mem_try_alloc(size_t n)
{
    enum { LARGE = 64 * 1024, CACHE_LINE = 64 };
    void *p = NULL;

    if (n < LARGE) {
        return malloc(n != 0 ? n : 1);
    }
    return posix_memalign(&p, CACHE_LINE, n) == 0 ? p : NULL;
}

void *mem_alloc(size_t n)
{
    return abort_if_null(mem_try_alloc(n), n);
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
    REQUIRE(n <= SIZE_MAX / size);
    return abort_if_null(calloc(n, size), n * size);
}

void *mem_realloc(void *p, size_t n)
{
    return abort_if_null(realloc(p, n != 0 ? n : 1), n);
}

void *mem_dup(const void *p, size_t n)
{
    void *copy = mem_alloc(n);

    if (n != 0) {
        memcpy(copy, p, n);
    }
    return copy;
}

char *mem_strndup(const char *s, size_t n)
{
    REQUIRE(n != SIZE_MAX);
    char *copy = mem_alloc(n + 1);

    if (n != 0) {
        memcpy(copy, s, n);
    }
    copy[n] = '\0';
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
