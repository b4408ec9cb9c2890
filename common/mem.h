/*
 * mem - heap memory. Allocation never fails: without memory, the process says so on stderr and
 * aborts. That loses nothing, because accepted runs are in the store and sandboxes keep running.
 *
 * So cap every size that comes from outside before you allocate it, or a client can end the node.
 * -ENOMEM never comes from here: it means that a library, the kernel or a budget has run out.
 */
#ifndef COMMON_MEM_H
#define COMMON_MEM_H

#include <stddef.h>

#define MEM_NEVER_NULL __attribute__((returns_nonnull, warn_unused_result))

void *mem_alloc(size_t n) MEM_NEVER_NULL __attribute__((malloc, alloc_size(1)));
void *mem_zalloc(size_t n) MEM_NEVER_NULL __attribute__((malloc, alloc_size(1)));
/* n elements of size bytes, zeroed. n * size must not overflow. */
void *mem_calloc(size_t n, size_t size) MEM_NEVER_NULL __attribute__((malloc, alloc_size(1, 2)));
/* As realloc(), but n == 0 is treated as 1. */
void *mem_realloc(void *p, size_t n) MEM_NEVER_NULL __attribute__((alloc_size(2)));
void *mem_dup(const void *p, size_t n) MEM_NEVER_NULL __attribute__((malloc));
/* n bytes of s and a NUL. */
char *mem_strndup(const char *s, size_t n) MEM_NEVER_NULL __attribute__((malloc));
char *mem_strdup(const char *s) MEM_NEVER_NULL __attribute__((malloc));
/* Returns NULL without memory. Only for the unpacker of layers, which runs under RLIMIT_AS. */
void *mem_try_alloc(size_t n) __attribute__((malloc, alloc_size(1), warn_unused_result));
/* free(NULL) is fine. Returns NULL, so `p = mem_free(p)` forgets the pointer. */
void *mem_free(void *p);

static inline void mem_cleanup(void *pp)
{
    void **p = (void **)pp;
    *p = mem_free(*p);
}
/* char AUTO_MEM *s = mem_strdup(...): freed at the end of the scope. */
#define AUTO_MEM __attribute__((cleanup(mem_cleanup)))
/* Hands a pointer out of an AUTO_ variable. */
#define TAKE(p) \
    __extension__({ \
        __typeof__(p) take_tmp_ = (p); \
        (p) = NULL; \
        take_tmp_; \
    })

#endif
