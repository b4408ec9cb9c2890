/* Filters a job's output for a terminal: colours pass, and other control sequences are made
 * visible. */
#include <string.h>

#include "agent/cli/cli_internal.h"

enum { ESCAPE = 0x1b, C1_LEAD = 0xc2 };

/* Writes out the bytes in t->held, which turned out not to begin a colour sequence. ESC is shown as
 * ^[. */
static void give_up(struct cli_terminal_text *t, struct buf *out)
{
    if (t->len != 0 && t->held[0] == ESCAPE) {
        (void)buf_addf(out, "^[%.*s", (int)t->len - 1, t->held + 1);
    } else {
        (void)buf_add(out, t->held, t->len);
    }
    t->len = 0;
}

/* Continues the incomplete control sequence in t->held with this byte. Returns false if the byte
 * does not belong to it. */
static bool go_on(struct cli_terminal_text *t, unsigned char byte, struct buf *out)
{
    if (t->held[0] != ESCAPE) {
        if (byte < 0x80 || byte > 0x9f) {
            return false;
        }
        (void)buf_addf(out, "\\u%04x", byte);
        t->len = 0;
        return true;
    }
    if (t->len >= 2 && (byte == 'm' || byte == 'K')) { /* a colour, or "erase this line" */
        (void)buf_addf(out, "%.*s%c", (int)t->len, t->held, byte);
        t->len = 0;
        return true;
    }
    if (t->len == sizeof t->held || (t->len == 1 ? byte != '[' : byte < '0' || byte > ';')) {
        return false;
    }
    t->held[t->len++] = (char)byte;
    return true;
}

/* Turns carriage returns into newlines; returns true if the byte was consumed. "\r\n" is one line
 * break, and "\r" on an empty line is dropped. */
static bool line_end(struct cli_terminal_text *t, unsigned char byte, struct buf *out)
{
    const bool was_after_return = t->after_return;

    if (byte == '\r') {
        (void)buf_adds(out, t->in_line ? "\n" : "");
        t->after_return = t->after_return || t->in_line;
        t->in_line = false;
        return true;
    }
    t->after_return = false;
    t->in_line = byte != '\n';
    return byte == '\n' && was_after_return;
}

void cli_terminal_text_add(struct cli_terminal_text *t, struct str piece, struct buf *out)
{
    for (size_t i = 0; i < piece.n; i++) {
        const unsigned char byte = (unsigned char)piece.p[i];
        if (t->len != 0 && go_on(t, byte, out)) {
            continue;
        }
        give_up(t, out);
        if (t->keeps_lines && line_end(t, byte, out)) {
            continue;
        }
        if (byte == ESCAPE || byte == C1_LEAD) {
            t->held[t->len++] = (char)byte;
        } else if (byte >= ' ' || (byte != 0 && strchr("\n\r\t\b", byte) != NULL)) {
            (void)buf_addc(out, (char)byte);
        } else {
            (void)buf_addf(out, "^%c", byte + '@');
        }
    }
}
