/* agent.conf: what is accepted, printed and read again is the same; what is refused names its line.
 */
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/conf_value.h"
#include "common/insist.h"
#include "common/settings.h"
#include "tests/lib/conf_text.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void print_all(const struct settings *s, struct buf *out)
{
    for (size_t i = 0; i < settings_table.keys_len; i++) {
        const struct conf_key *k = &settings_table.keys[i];
        buf_addf(out, "[%s]\n", k->section);
        if (k->type != CONF_NAMED) {
            buf_addf(out, "%s = ", k->key);
        }
        conf_print(k, s, out);
        buf_addc(out, '\n');
    }
}

/* The syntax has no escapes, and quotes round a list's pieces are not printed: some texts that came
 * with quotes cannot be written again. */
static bool can_be_written(const struct settings *s, struct str input)
{
    const bool quoted = str_find(input, '"') >= 0 || str_find(input, '\'') >= 0;

    for (size_t i = 0; quoted && i < settings_table.keys_len; i++) {
        const struct conf_key *k = &settings_table.keys[i];
        const char *text = conf_holds_text(k) ? (const char *)s + k->offset : "";
        if ((k->type == CONF_LIST && strpbrk(text, "\"' \t\r") != NULL) ||
            (strchr(text, '"') != NULL && strchr(text, '\'') != NULL)) {
            return false;
        }
    }
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct settings s;
    static struct settings again;
    AUTO_BUF struct buf text = BUF_INIT(1 << 20);
    struct err e = { 0 };

    settings_defaults(&s);
    int r =
        conf_parse(&settings_table, "f", (struct str){ (const char *)data, size }, &s, NULL, &e);
    if (r != 0) {
        INSIST(strncmp(err_text(&e), "f:", 2) == 0 || strncmp(err_text(&e), "f is", 4) == 0);
        return 0;
    }
    (void)settings_check(&s, &e);
    if (!can_be_written(&s, (struct str){ (const char *)data, size })) {
        return 0;
    }
    print_all(&s, &text);
    settings_defaults(&again);
    INSIST(conf_parse(&settings_table, "again", buf_str(&text), &again, NULL, &e) == 0);
    for (size_t i = 0; i < settings_table.keys_len; i++) {
        INSIST(conf_equal(&settings_table.keys[i], &s, &again));
    }
    return 0;
}
