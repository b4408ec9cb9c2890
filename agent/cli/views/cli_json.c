/* Reads members of the node's JSON, and prints it. */
#include "agent/cli/cli_internal.h"
#include "common/ids.h"

double cli_json_num(const struct json *o, const char *key)
{
    double d = 0;
    (void)json_real(json_get(o, key), &d);
    return d;
}

int64_t cli_json_time(const struct json *o, const char *key)
{
    int64_t us = 0;
    struct str s = json_slice(o, key);
    return s.n > 0 && time_parse(s, &us) == 0 ? us : 0;
}

bool cli_json_null(const struct json *o, const char *key)
{
    return json_given(o, key) == NULL;
}

double cli_json_measure(const struct json *o, const char *key)
{
    return cli_json_null(o, key) ? -1 : cli_json_num(o, key);
}

void cli_view_json(struct cli_view *v, const struct json *root)
{
    struct json_w w;
    size_t from = v->out->len;
    json_w_init(&w, v->out, true);
    json_w_value(&w, root);
    cli_text_json(v->out, from);
    (void)buf_addc(v->out, '\n');
}
