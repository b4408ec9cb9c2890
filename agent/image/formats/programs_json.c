/* Converts struct image_programs (what an image needs from the processor) to and from JSON. That
 * form is used in the cluster's shared table, in the node's file of image facts, and in the API. */
#include <errno.h>

#include "agent/image/programs.h"
#include "common/fields.h"
#include "common/insist.h"

enum { LEVEL_MAX = 4 };

static const char *const features[] = { "aes", "clmul", "sha", "avx2", "avx512", NULL };
_Static_assert(IMAGE_FEATURE_AES == BIT(0) && IMAGE_FEATURE_AVX512 == BIT(4), "the names' order");

static void platforms_write(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct image_programs *p = s;
    const struct image_platforms *all = &p->platforms;
    char text[IMAGE_PLATFORM_CAP];

    json_kv_arr(w, f->name.p);
    for (size_t i = 0; i < all->n; i++) {
        json_w_cstr(w, image_platform_format(all->v[i].arch, all->v[i].level, text));
    }
    json_w_end(w);
    if (p->platform < all->n) {
        json_kv_cstr(
            w, "platform",
            image_platform_format(all->v[p->platform].arch, all->v[p->platform].level, text));
    }
}

/* Reads "platforms" completely or not at all: a partial list would wrongly exclude machines. */
static void platforms_of(const struct json *v, struct image_programs *p)
{
    const struct json *list = json_get(v, "platforms");
    struct image_platforms all = { .n = 0 };
    struct str chosen = STR("");
    struct str text;
    bool found = !json_str(json_get(v, "platform"), &chosen); /* no "platform": none was scanned */

    if (list == NULL || list->type != JSON_ARRAY || list->count > IMAGE_PLATFORMS_MAX) {
        return;
    }
    p->platform = (uint8_t)list->count;
    JSON_EACH (one, list) {
        if (!json_str(one, &text) ||
            image_platform_parse(text, all.v[all.n].arch, &all.v[all.n].level) != 0) {
            return;
        }
        if (str_eq(text, chosen)) {
            p->platform = (uint8_t)all.n;
            found = true;
        }
        all.n++;
    }
    if (found) {
        p->platforms = all;
    }
}

#define HITS(member) FIELD(image_elf_counts, member, #member, UINT)

static const struct fields_row hits_fields[] = {
    HITS(aes), HITS(clmul), HITS(sha), HITS(avx2), HITS(avx512), HITS(code_bytes), FIELDS_END,
};

static const struct fields_row program_fields[] = {
    FIELD(image_program, path, "path", TEXT, .flags = FIELDS_REQUIRED),
    FIELD(image_program, isa, "x86_64_level", UINT, .max = LEVEL_MAX),
    FIELDS_END,
};

#define FACT(...) FIELD(image_programs, __VA_ARGS__)
/* Two rows for one JSON member: the full form (FIELDS_EXTERNAL) always has it, and the brief form
 * (FIELDS_INTERNAL) omits it when it is empty. */
#define BRIEF(...) \
    FACT(__VA_ARGS__, .flags = FIELDS_EXTERNAL), \
        FACT(__VA_ARGS__, .flags = FIELDS_INTERNAL | FIELDS_OMIT)

static const struct fields_row scan_fields[] = {
    FACT(arch, "arch", TEXT),
    FACT(isa, "x86_64_level", UINT, .max = LEVEL_MAX),
    BRIEF(script, "script", BOOL),
    BRIEF(entrypoint, "entrypoint", BOOL),
    FACT(platforms.n, "platforms", CUSTOM, .flags = FIELDS_OMIT, .write = platforms_write),
    FACT(owners_replaced, "owners_replaced", UINT, .flags = FIELDS_OMIT),
    FACT(features, "features", BITS, .words = features),
    FACT(files, "files", UINT, .flags = FIELDS_EXTERNAL),
    FACT(counts, "hits", OBJECT, .rows = hits_fields, .flags = FIELDS_EXTERNAL),
    BRIEF(programs, "programs", LIST, FIELDS_LEN(image_programs, programs, programs_len),
          .rows = program_fields),
    FIELDS_END,
};

void image_programs_write(struct json_w *w, const struct image_programs *p, bool brief)
{
    json_w_obj(w);
    json_kv_bool(w, "scanned", p->known);
    if (p->known) {
        fields_write(w, scan_fields, p, brief ? FIELDS_INTERNAL : FIELDS_EXTERNAL);
    }
    json_w_end(w);
}

int image_programs_parse(const struct json *v, struct image_programs *ret, struct err *e)
{
    struct image_programs p = { .features = IMAGE_FEATURES_ALL };

    if (v == NULL || v->type != JSON_OBJECT || !json_bool(json_get(v, "scanned"), &p.known)) {
        return err_say(e, -EINVAL, "the saved list of the image's programs is malformed");
    }
    if (p.known) {
        (void)fields_read(v, scan_fields, &p, true, "", NULL); /* no member is required */
        platforms_of(v, &p);
    }
    *ret = p;
    return 0;
}
