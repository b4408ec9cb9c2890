/*
 * Divides a folder that is to be pushed into image layers; see cli_folder.h. A directory's small
 * entries stay in the directory's layer. These move to layers of their own:
 *
 *   - each large file and each large directory, which is then divided in the same way;
 *   - small entries of one kind (one file extension, or directories) that are large together.
 *
 * Directories nearer to the top are divided first, until CLI_FOLDER_LAYERS_MAX layers are used.
 */
#include "agent/cli/push/cli_folder.h"

#include "common/insist.h"
#include "common/map.h"

enum {
    LARGE_BYTES = 256 * 1024,
    /* If a directory has more large files, or more large subdirectories, than this, they are spread
     * over this many layers by a hash of their names. */
    SHARED_LAYERS = 8,
    KINDS_MAX = 64,
    TEXT_MAX = 512 * 1024 * 1024,
};

/* Package managers fill these directories. They change as a whole, so dividing them would only use
 * up layers. */
#define PACKAGES "node_modules site-packages .venv venv vendor"

void cli_folder_init(struct cli_folder *f)
{
    buf_init(&f->entries, CLI_FOLDER_ENTRIES_MAX * sizeof(struct cli_entry));
    buf_init(&f->text, TEXT_MAX);
    buf_init(&f->left_out, TEXT_MAX);
    f->ignore_file = ".gitignore";
}

void cli_folder_release(struct cli_folder *f)
{
    buf_release(&f->entries);
    buf_release(&f->text);
    buf_release(&f->left_out);
}

size_t cli_folder_len(const struct cli_folder *f)
{
    return f->entries.len / sizeof(struct cli_entry);
}

struct cli_entry *cli_folder_at(const struct cli_folder *f, size_t i)
{
    REQUIRE(i < cli_folder_len(f));
    return (void *)(f->entries.data + i * sizeof(struct cli_entry));
}

struct str cli_folder_path(const struct cli_folder *f, const struct cli_entry *x)
{
    return (struct str){ f->text.data + x->path_at, x->path_len };
}

struct str cli_folder_link(const struct cli_folder *f, const struct cli_entry *x)
{
    return (struct str){ f->text.data + x->path_at + x->path_len + 1, x->link_len };
}

const struct cli_entry *cli_folder_find_at_top(const struct cli_folder *f, const char *name)
{
    for (size_t i = 1; name != NULL && i < cli_folder_len(f); i = cli_folder_at(f, i)->end) {
        if (str_eqs(cli_folder_path(f, cli_folder_at(f, i)), name)) {
            return cli_folder_at(f, i);
        }
    }
    return NULL;
}

bool cli_folder_is_left_out(const struct cli_folder *f, const char *name)
{
    return name != NULL && str_is_listed(str_of(name), buf_str(&f->left_out), '\0');
}

int cli_folder_add(struct cli_folder *f, const struct cli_entry *x, struct str path,
                   struct str link)
{
    struct cli_entry added = *x;

    added.path_at = f->text.len;
    added.path_len = path.n;
    added.link_len = link.n;
    added.end = cli_folder_len(f) + 1;
    (void)buf_addstr(&f->text, path);
    (void)buf_addc(&f->text, '\0');
    (void)buf_addstr(&f->text, link);
    return buf_error(&f->text) != 0 ? buf_error(&f->text)
                                    : buf_add(&f->entries, &added, sizeof added);
}

/* ---- dividing ---- */

#define EACH_CHILD(i, f, dir) \
    for (size_t i = (dir) + 1; (i) < cli_folder_at(f, dir)->end; (i) = cli_folder_at(f, i)->end)

struct division {
    struct cli_folder *folder;
    unsigned layers; /* the number of layers assigned so far */
    /* entry indexes of the directories to divide: those that have a layer of their own */
    size_t queue[CLI_FOLDER_LAYERS_MAX];
    size_t queue_len;
};

/* Entries of one directory that go into the same layer. */
struct group {
    struct str kind;
    uint64_t bytes;
    uint32_t layer; /* a bit of cli_entry.layers; 0: not assigned yet */
};

/* Allocates a layer. Returns its bit for cli_entry.layers, or 0 if all layers are used. */
static uint32_t layer_new(struct division *d)
{
    return d->layers < CLI_FOLDER_LAYERS_MAX ? UINT32_C(1) << d->layers++ : 0;
}

/* Finds or adds the group for a small entry's kind: its file extension, or "/" for a directory.
 * Returns NULL if all KINDS_MAX groups are taken by other kinds. */
static struct group *group_of(const struct cli_folder *f, const struct cli_entry *x,
                              struct group groups[KINDS_MAX])
{
    const struct str name = str_base_name(cli_folder_path(f, x));
    const ptrdiff_t dot = str_rfind(name, '.');
    const struct str kind = x->type == USTAR_DIR ? STR("/")
                            : dot > 0            ? str_slice(name, (size_t)dot, SIZE_MAX)
                                                 : STR(".");

    for (size_t i = 0; i < KINDS_MAX; i++) {
        if (groups[i].kind.n == 0 || str_eq(groups[i].kind, kind)) {
            groups[i].kind = kind;
            return &groups[i];
        }
    }
    return NULL;
}

static void divide_small(struct division *d, size_t dir)
{
    const struct cli_folder *f = d->folder;
    struct group groups[KINDS_MAX] = { { .bytes = 0 } };

    EACH_CHILD (i, f, dir) {
        const struct cli_entry *x = cli_folder_at(f, i);
        struct group *g = x->bytes < LARGE_BYTES ? group_of(f, x, groups) : NULL;
        if (g != NULL) {
            g->bytes += x->bytes;
        }
    }
    EACH_CHILD (i, f, dir) {
        struct cli_entry *x = cli_folder_at(f, i);
        struct group *g = x->bytes < LARGE_BYTES ? group_of(f, x, groups) : NULL;
        if (g != NULL && g->bytes >= LARGE_BYTES) {
            g->layer = g->layer != 0 ? g->layer : layer_new(d);
            x->layers = g->layer;
        }
    }
}

static void divide_large(struct division *d, size_t dir, enum ustar_type type)
{
    const struct cli_folder *f = d->folder;
    uint32_t shared[SHARED_LAYERS] = { 0 };
    size_t count = 0;

    EACH_CHILD (i, f, dir) {
        const struct cli_entry *x = cli_folder_at(f, i);
        count += x->type == type && x->bytes >= LARGE_BYTES ? 1 : 0;
    }
    EACH_CHILD (i, f, dir) {
        struct cli_entry *x = cli_folder_at(f, i);
        const struct str name = str_base_name(cli_folder_path(f, x));
        if (x->type != type || x->bytes < LARGE_BYTES) {
            continue;
        }
        if (str_among(name, PACKAGES)) {
            x->layers = layer_new(d);
        } else if (count > SHARED_LAYERS) {
            uint32_t *layer = &shared[map_hash(0, 0, name.p, name.n) % SHARED_LAYERS];
            *layer = *layer != 0 ? *layer : layer_new(d);
            x->layers = *layer;
        } else {
            x->layers = layer_new(d);
            if (x->layers != 0 && type == USTAR_DIR) {
                d->queue[d->queue_len++] = i;
            }
        }
    }
}

/* Gives each entry that has no layer yet that of its directory. Then puts each directory that is
 * not empty into exactly the layers of its entries. */
static void inherit(const struct cli_folder *f)
{
    for (size_t dir = 0; dir < cli_folder_len(f); dir++) {
        EACH_CHILD (i, f, dir) {
            struct cli_entry *x = cli_folder_at(f, i);
            x->layers = x->layers != 0 ? x->layers : cli_folder_at(f, dir)->layers;
        }
    }
    for (size_t dir = cli_folder_len(f); dir-- > 0;) {
        uint32_t layers = 0;
        EACH_CHILD (i, f, dir) {
            layers |= cli_folder_at(f, i)->layers;
        }
        if (layers != 0) {
            cli_folder_at(f, dir)->layers = layers;
        }
    }
}

void cli_folder_divide(struct cli_folder *f)
{
    struct division d = { .folder = f, .queue = { 0 }, .queue_len = 1 };

    for (size_t at = cli_folder_len(f); at-- > 0;) {
        struct cli_entry *x = cli_folder_at(f, at);
        x->layers = 0;
        x->bytes = USTAR_BLOCK + x->stamp.size + ustar_padding(x->stamp.size);
        EACH_CHILD (i, f, at) {
            x->bytes += cli_folder_at(f, i)->bytes;
        }
    }
    cli_folder_at(f, 0)->layers = layer_new(&d);
    for (size_t next = 0; next < d.queue_len; next++) {
        divide_large(&d, d.queue[next], USTAR_DIR);
        divide_large(&d, d.queue[next], USTAR_FILE);
        divide_small(&d, d.queue[next]);
    }
    inherit(f);
}
