#include "common/ustar.h"

#include <inttypes.h>
#include <stdio.h>

enum { NAME_MAX_BYTES = 99, NUMBER_BITS = 33, SUM_AT = 148, PAX_TYPE = 'x' };

/* Fills a field of 12 bytes: in octal, or if that does not fit, in GNU tar's base 256. */
static void put_number(char *dst, uint64_t v)
{
    if (v >> NUMBER_BITS == 0) {
        (void)snprintf(dst, 12, "%011" PRIo64, v & 077777777777);
        return;
    }
    dst[0] = (char)0x80;
    for (size_t i = 11; i > 0; i--, v >>= 8) {
        dst[i] = (char)(v & 0xff);
    }
}

static void block_of_type(const struct ustar_entry *entry, char type, char dst[USTAR_BLOCK])
{
    unsigned sum = 0;

    memset(dst, 0, USTAR_BLOCK);
    (void)str_copy(dst, NAME_MAX_BYTES + 1, str_slice(entry->name, 0, NAME_MAX_BYTES));
    (void)snprintf(dst + 100, 8, "%07o", entry->mode & 07777);
    (void)snprintf(dst + 108, 8, "%07o", entry->uid);
    (void)snprintf(dst + 116, 8, "%07o", entry->gid);
    put_number(dst + 124, entry->size);
    put_number(dst + 136, entry->mtime_s >> NUMBER_BITS == 0 ? entry->mtime_s : 0);
    memset(dst + SUM_AT, ' ', 8);
    dst[156] = type;
    (void)str_copy(dst + 157, NAME_MAX_BYTES + 1, str_slice(entry->link, 0, NAME_MAX_BYTES));
    memcpy(dst + 257, "ustar", 6);
    dst[263] = dst[264] = '0';
    for (size_t i = 0; i < USTAR_BLOCK; i++) {
        sum += (unsigned char)dst[i];
    }
    (void)snprintf(dst + SUM_AT, 7, "%06o", sum & 0777777);
}

void ustar_block(const struct ustar_entry *entry, char dst[USTAR_BLOCK])
{
    block_of_type(entry, (char)entry->type, dst);
}

size_t ustar_padding(uint64_t size)
{
    return (size_t)((USTAR_BLOCK - size % USTAR_BLOCK) % USTAR_BLOCK);
}

/* Returns the length of the pax record "LENGTH key=value\n". LENGTH counts the whole record,
 * including its own digits. */
static size_t record_len(const char *key, struct str value)
{
    const size_t rest = strlen(key) + value.n + 3;
    size_t digits = 1;

    for (size_t limit = 10; rest + digits >= limit; limit *= 10) {
        digits++;
    }
    return rest + digits;
}

void ustar_head(const struct ustar_entry *entry, struct buf *out)
{
    static const char zeroes[USTAR_BLOCK];
    char block[USTAR_BLOCK];
    char size[24];
    struct ustar_entry pax = { .name = STR("PaxHeader"), .mode = 0644 };

    (void)snprintf(size, sizeof size, "%" PRIu64, entry->size);
    const struct {
        const char *key;
        struct str value;
        bool needed;
    } records[] = {
        { "path", entry->name, entry->name.n > NAME_MAX_BYTES },
        { "linkpath", entry->link, entry->link.n > NAME_MAX_BYTES },
        { "SCHILY.xattr." USTAR_SAME_AS, entry->same_as, entry->same_as.n != 0 },
        { "size", str_of(size), entry->size >> NUMBER_BITS != 0 },
    };
    const size_t n = sizeof records / sizeof records[0];

    for (size_t i = 0; i < n; i++) {
        pax.size += records[i].needed ? record_len(records[i].key, records[i].value) : 0;
    }
    if (pax.size != 0) {
        block_of_type(&pax, PAX_TYPE, block);
        buf_add(out, block, sizeof block);
    }
    for (size_t i = 0; i < n; i++) {
        if (records[i].needed) {
            buf_addf(out, "%zu %s=%.*s\n", record_len(records[i].key, records[i].value),
                     records[i].key, STR_ARG(records[i].value));
        }
    }
    buf_add(out, zeroes, ustar_padding(pax.size));
    ustar_block(entry, block);
    buf_add(out, block, sizeof block);
}

bool ustar_link_stays_inside(struct str name, struct str target)
{
    size_t depth = 0;
    struct str part;

    if (target.n == 0 || str_starts(target, "/")) {
        return false;
    }
    for (struct str dir = str_slice(name, 0, (size_t)(str_rfind(name, '/') + 1));
         str_split(&dir, '/', &part);) {
        if (str_eqs(part, "..")) {
            return false;
        }
        depth += part.n != 0 && !str_eqs(part, ".") ? 1 : 0;
    }
    while (str_split(&target, '/', &part)) {
        if (str_eqs(part, "..")) {
            if (depth == 0) {
                return false;
            }
            depth--;
        } else if (part.n != 0 && !str_eqs(part, ".")) {
            depth = 0; /* the name may be a link, so its ".." is unknown */
        }
    }
    return true;
}
