/* Renders tables: collects cells and prints them in aligned columns. */
#include <math.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"

struct cli_cell {
    size_t at, len; /* the cell's offset and length in cli_table.text */
    size_t width;
    enum cli_colour colour;
};

void cli_table_init(struct cli_table *t, const char *const *heads)
{
    memset(t, 0, sizeof(*t));
    while (heads[t->columns] != NULL) {
        REQUIRE(t->columns < CLI_COLUMNS_MAX);
        t->heads[t->columns] = heads[t->columns];
        t->columns++;
    }
    buf_init(&t->text, CLI_TABLE_MAX);
    buf_init(&t->cells, CLI_TABLE_MAX);
}

void cli_table_release(struct cli_table *t)
{
    buf_release(&t->text);
    buf_release(&t->cells);
}

void cli_table_cell(struct cli_table *t, enum cli_colour colour, struct str text)
{
    size_t at = t->text.len;
    cli_text_safe(&t->text, text);
    if (buf_error(&t->text) != 0) {
        return;
    }
    struct str safe = { t->text.data != NULL ? t->text.data + at : "", t->text.len - at };
    struct cli_cell cell = {
        .at = at, .len = safe.n, .width = cli_text_width(safe), .colour = colour
    };
    (void)buf_add(&t->cells, &cell, sizeof(cell));
}

void cli_table_cellf(struct cli_table *t, enum cli_colour colour, const char *fmt, ...)
{
    AUTO_BUF struct buf b = BUF_INIT(64 * 1024);
    va_list ap;
    va_start(ap, fmt);
    (void)buf_vaddf(&b, fmt, ap);
    va_end(ap);
    cli_table_cell(t, colour, buf_str(&b));
}

void cli_table_text(struct cli_table *t, struct str text)
{
    cli_table_cell(t, CLI_PLAIN, text.n > 0 ? text : STR("-"));
}

static size_t cells_len(const struct cli_table *t)
{
    return t->cells.len / sizeof(struct cli_cell);
}

static struct cli_cell cell_at(const struct cli_table *t, size_t i)
{
    struct cli_cell c;
    memcpy(&c, t->cells.data + i * sizeof(c), sizeof(c));
    return c;
}

const char *cli_colour_on(enum cli_colour c, bool on)
{
    static const char *const codes[] = {
        [CLI_PLAIN] = "",          [CLI_RED] = "\033[31m",  [CLI_GREEN] = "\033[32m",
        [CLI_YELLOW] = "\033[33m", [CLI_BLUE] = "\033[36m", [CLI_DIM] = "\033[2m",
        [CLI_BOLD] = "\033[1m",
    };
    return on ? codes[c] : "";
}

const char *cli_colour_off(bool on)
{
    return on ? "\033[0m" : "";
}

struct column {
    const char *name;
    size_t width;
    char rank; /* drop order on a narrow terminal, '1' to '9'; 0: never dropped */
    bool right, out;
};

/* Appends one cell, padded to the column's width unless it is the last of its line. */
static void render_cell(struct buf *out, struct str text, size_t width, const struct column *c,
                        bool last, const char *on, const char *off)
{
    int pad = (int)(c->width - width);
    if (c->right) {
        (void)buf_addf(out, "%*s", pad, "");
    }
    (void)buf_adds(out, on);
    (void)buf_addstr(out, text);
    (void)buf_adds(out, off);
    if (!c->right && !last) {
        (void)buf_addf(out, "%*s", pad, "");
    }
    while (last && text.n == 0 && out->len > 0 && out->data[out->len - 1] == ' ') {
        out->data[--out->len] = '\0'; /* the last cell is empty: remove the padding before it */
    }
    (void)buf_adds(out, last ? "\n" : "  ");
}

/* Drops columns, lowest rank first, until the rest fit the width. Returns the index of the last
 * remaining column. */
static size_t fit(struct column *columns, size_t len, size_t width)
{
    size_t total = 0;
    size_t last = 0;
    for (size_t c = 0; c < len; c++) {
        total += columns[c].width + (c > 0 ? 2 : 0);
    }
    for (char rank = '1'; rank <= '9' && width > 0 && total > width; rank++) {
        for (size_t c = 0; c < len; c++) {
            columns[c].out = columns[c].out || columns[c].rank == rank;
            total -= columns[c].rank == rank ? columns[c].width + 2 : 0;
        }
    }
    for (size_t c = 0; c < len; c++) {
        last = columns[c].out ? last : c;
    }
    return last;
}

int cli_table_render(const struct cli_table *t, const struct cli_view *v)
{
    struct column columns[CLI_COLUMNS_MAX] = { 0 };
    REQUIRE(t->columns > 0);
    for (size_t c = 0; c < t->columns; c++) {
        struct column *col = &columns[c];
        col->name = t->heads[c];
        col->right = *col->name == '>';
        col->name += col->right ? 1 : 0;
        col->rank = *col->name >= '1' && *col->name <= '9' ? *col->name++ : 0;
        col->width = v->heads ? strlen(col->name) : 0;
    }
    size_t len = cells_len(t);
    for (size_t i = 0; i < len; i++) {
        struct cli_cell cell = cell_at(t, i);
        size_t *w = &columns[i % t->columns].width;
        *w = cell.width > *w ? cell.width : *w;
    }
    for (size_t c = 0; v->widths != NULL && c < t->columns; c++) {
        v->widths[c] = columns[c].width > v->widths[c] ? columns[c].width : v->widths[c];
        columns[c].width = v->widths[c];
    }
    size_t last = fit(columns, t->columns, v->width);
    for (size_t c = 0; v->heads && c < t->columns; c++) {
        if (!columns[c].out) {
            render_cell(v->out, str_of(columns[c].name), strlen(columns[c].name), &columns[c],
                        c == last, cli_colour_on(CLI_BOLD, v->colour), cli_colour_off(v->colour));
        }
    }
    for (size_t i = 0; i < len; i++) {
        struct cli_cell cell = cell_at(t, i);
        size_t c = i % t->columns;
        bool paint = v->colour && cell.colour != CLI_PLAIN;
        if (!columns[c].out) {
            render_cell(v->out, (struct str){ t->text.data + cell.at, cell.len }, cell.width,
                        &columns[c], c == last, cli_colour_on(cell.colour, paint),
                        cli_colour_off(paint));
        }
    }
    if (buf_error(&t->text) != 0 || buf_error(&t->cells) != 0) {
        return buf_error(&t->text) != 0 ? buf_error(&t->text) : buf_error(&t->cells);
    }
    return buf_error(v->out);
}

void cli_table_finish(struct cli_table *t, const struct cli_view *v)
{
    (void)cli_table_render(t, v);
    cli_table_release(t);
}

const struct json *cli_next_by_rank(const struct json *array, const struct json *last,
                                    double (*rank)(const struct json *))
{
    const double least = last != NULL ? rank(last) : -INFINITY;
    const struct json *best = NULL;
    double best_rank = 0;
    bool behind_last = false; /* `last` was passed: an equal rank now counts as after it */

    JSON_EACH (v, array) {
        const double r = rank(v);
        if ((behind_last ? r >= least : r > least) && (best == NULL || r < best_rank)) {
            best = v;
            best_rank = r;
        }
        behind_last = behind_last || v == last;
    }
    return best;
}

const struct json *cli_next_by_name(const struct json *array, const struct json *last)
{
    return cli_next_by_text(array, last, "name");
}

const struct json *cli_next_by_text(const struct json *array, const struct json *last,
                                    const char *key)
{
    const struct json *best = NULL;
    bool behind_last = false; /* `last` was passed: an equal name now counts as after it */

    JSON_EACH (v, array) {
        const struct str name = json_slice(v, key);
        const int order = last != NULL ? str_cmp(name, json_slice(last, key)) : 1;
        if ((order > 0 || (order == 0 && behind_last)) &&
            (best == NULL || str_cmp(name, json_slice(best, key)) < 0)) {
            best = v;
        }
        behind_last = behind_last || v == last;
    }
    return best;
}
