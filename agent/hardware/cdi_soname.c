/*
 * Finds the SONAME of a library with four small reads. A driver's libraries have hundreds of
 * megabytes, and agent/image/formats/elf.c needs a whole file in memory and scans its code.
 */
#include <elf.h>
#include <errno.h>

#include "agent/hardware/cdi_internal.h"
#include "common/cur.h"

enum { SEGMENTS_MAX = 64, DYNAMIC_BYTES_MAX = 8192 };

struct elf {
    const struct cdi_bytes *file;
    bool big;
    size_t segments_len;
    struct segment {
        uint64_t type, offset, address, bytes;
    } segments[SEGMENTS_MAX];
};

static uint64_t number(const struct elf *f, struct cur *c, size_t bytes)
{
    uint64_t v = 0;
    for (size_t i = 0; i < bytes; i++) {
        v |= (uint64_t)cur_u8(c) << 8 * (f->big ? bytes - 1 - i : i);
    }
    return v;
}

/* Reads an address, an offset or a size. */
static uint64_t word(const struct elf *f, struct cur *c)
{
    return number(f, c, 8);
}

static struct cur read_at(const struct elf *f, uint64_t offset, void *dst, size_t n)
{
    struct cur c;
    cur_init(&c, dst, f->file->read(f->file->arg, offset, dst, n));
    return c;
}

static void read_segments(struct elf *f)
{
    uint8_t bytes[SEGMENTS_MAX * sizeof(Elf64_Phdr)];
    struct cur c = read_at(f, 0, bytes, sizeof(Elf64_Ehdr));

    if (!str_eq(cur_bytes(&c, SELFMAG), STR(ELFMAG)) || cur_u8(&c) != ELFCLASS64) {
        return;
    }
    f->big = cur_u8(&c) == ELFDATA2MSB;
    cur_skip(&c, 18);  /* the rest of e_ident, e_type, e_machine, e_version */
    (void)word(f, &c); /* e_entry */
    uint64_t table = word(f, &c);
    (void)word(f, &c); /* e_shoff */
    cur_skip(&c, 6);   /* e_flags, e_ehsize */
    uint64_t each = number(f, &c, 2);
    uint64_t count = number(f, &c, 2);
    if (!cur_ok(&c) || each != sizeof(Elf64_Phdr)) {
        return;
    }
    c = read_at(f, table, bytes, sizeof bytes);
    while (f->segments_len < count && f->segments_len < SEGMENTS_MAX && cur_left(&c) >= each) {
        struct segment *s = &f->segments[f->segments_len++];
        s->type = number(f, &c, 4);
        cur_skip(&c, 4); /* p_flags */
        s->offset = word(f, &c);
        s->address = word(f, &c);
        (void)word(f, &c); /* p_paddr */
        s->bytes = word(f, &c);
        cur_skip(&c, 16); /* the rest of the entry */
    }
}

/* Finds the address that the SONAME string has once the library is loaded. Returns false if the
 * dynamic segment names none. */
static bool find_address(const struct elf *f, const struct segment *dynamic, uint64_t *ret)
{
    uint8_t bytes[DYNAMIC_BYTES_MAX];
    struct cur c = read_at(f, dynamic->offset, bytes,
                           dynamic->bytes < sizeof bytes ? (size_t)dynamic->bytes : sizeof bytes);
    uint64_t table = 0;
    uint64_t name = 0;

    for (;;) {
        uint64_t tag = word(f, &c);
        uint64_t value = word(f, &c);
        if (!cur_ok(&c) || tag == DT_NULL) {
            break;
        }
        table = tag == DT_STRTAB ? value : table;
        name = tag == DT_SONAME ? value : name;
    }
    *ret = table + name;
    return table != 0 && name != 0;
}

int hardware_cdi_soname(const struct cdi_bytes *file, char *dst, size_t cap)
{
    struct elf f = { .file = file };
    uint64_t address = 0;
    bool found = false;

    read_segments(&f);
    for (size_t i = 0; i < f.segments_len && !found; i++) {
        found = f.segments[i].type == PT_DYNAMIC && find_address(&f, &f.segments[i], &address);
    }
    for (size_t i = 0; i < f.segments_len && found; i++) {
        const struct segment *s = &f.segments[i];
        if (s->type == PT_LOAD && address >= s->address && address - s->address < s->bytes) {
            size_t n = file->read(file->arg, s->offset + (address - s->address), dst, cap);
            return memchr(dst, '\0', n) != NULL && dst[0] != '\0' ? 0 : -ENOENT;
        }
    }
    return -ENOENT;
}
