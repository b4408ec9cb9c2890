#include "common/keyring.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/conf.h"
#include "common/digest.h"
#include "common/insist.h"
#include "common/map.h"
#include "common/token.h"

enum { FORMAT = 1 };

static const char *const steps[KEYRING_STEPS] = { "steady", "staged", "active" };

const char *keyring_step_name(enum keyring_step step)
{
    return steps[step];
}

/* ---- retirement notices ---- */

static bool sign_notice(const struct keyring_authority *a, char dst[KEYRING_PIN_CAP])
{
    const struct str statement = STR("this authority is retired");
    uint8_t mac[HMAC_BYTES_MAX];

    dst[0] = '\0';
    if (hmac_of(HMAC_SHA256, str_of(a->key), &statement, 1, mac) != 0) {
        return false;
    }
    str_hex(dst, mac, KEYRING_PIN_CAP / 2);
    return true;
}

/* Adds to r the notices that `had` has or can sign. A ring that 0.4.0 stored lacks them. */
static void restore_notices(struct keyring *r, const struct keyring *had)
{
    for (size_t i = 0; i < KEYRING_FORMER_MAX; i++) {
        for (size_t k = 0; k < KEYRING_FORMER_MAX && r->notices[i][0] == '\0'; k++) {
            if (strcmp(r->former[i], had->former[k]) == 0) {
                memcpy(r->notices[i], had->notices[k], KEYRING_PIN_CAP);
            } else if (k < had->authorities_len &&
                       strcmp(r->former[i], had->authorities[k].pin) == 0) {
                (void)sign_notice(&had->authorities[k], r->notices[i]);
            }
        }
    }
}

void keyring_notices_write(struct buf *out, const struct keyring *r)
{
    for (size_t i = 0; i < KEYRING_FORMER_MAX; i++) {
        if (r->notices[i][0] != '\0') {
            (void)buf_addf(out, "%s%s", out->len != 0 ? " " : "", r->notices[i]);
        }
    }
}

bool keyring_is_retired(const struct keyring *r, struct str notices)
{
    char own[KEYRING_PIN_CAP];

    if (!sign_notice(&r->authorities[0], own)) {
        return false;
    }
    for (struct str one; str_split(&notices, ' ', &one);) {
        if (one.n == sizeof own - 1 && mem_equal_ct(one.p, own, one.n)) {
            return true;
        }
    }
    return false;
}

/* ---- rotation ---- */

/* Inserts a key at index `at`. If the set is full, the last (oldest) key is dropped. */
static void insert(struct seal_keys *keys, size_t at, const uint8_t key[SEAL_KEY_BYTES])
{
    at = at < keys->len ? at : keys->len;
    keys->len += keys->len < SEAL_KEYS_MAX ? 1 : 0;
    memmove(keys->v + at + 1, keys->v + at, (keys->len - at - 1) * sizeof keys->v[0]);
    memcpy(keys->v[at], key, SEAL_KEY_BYTES);
}

static void swap_first_two(void *array, size_t size)
{
    uint8_t *bytes = array;

    for (size_t i = 0; i < size; i++) {
        const uint8_t first = bytes[i];
        bytes[i] = bytes[size + i];
        bytes[size + i] = first;
    }
}

void keyring_rotate(struct keyring *r, const uint8_t gossip[SEAL_KEY_BYTES],
                    const uint8_t secrets[SEAL_KEY_BYTES],
                    const struct keyring_authority *authority)
{
    REQUIRE(r->step == KEYRING_STEADY);
    insert(&r->gossip, 1, gossip);
    insert(&r->secrets, 1, secrets);
    if (authority != NULL) {
        r->authorities[1] = *authority;
        r->authorities_len = 2;
    }
    r->step = KEYRING_STAGED;
    r->version++;
}

void keyring_advance(struct keyring *r)
{
    REQUIRE(r->step != KEYRING_STEADY);
    r->version++;
    if (r->step == KEYRING_STAGED) {
        swap_first_two(r->gossip.v, sizeof r->gossip.v[0]);
        swap_first_two(r->secrets.v, sizeof r->secrets.v[0]);
        if (r->authorities_len == 2) {
            swap_first_two(r->authorities, sizeof r->authorities[0]);
        }
        r->step = KEYRING_ACTIVE;
        return;
    }
    if (r->authorities_len == 2) {
        memmove(r->former + 1, r->former, sizeof r->former - sizeof r->former[0]);
        memcpy(r->former[0], r->authorities[1].pin, KEYRING_PIN_CAP);
        memmove(r->notices + 1, r->notices, sizeof r->notices - sizeof r->notices[0]);
        (void)sign_notice(&r->authorities[1], r->notices[0]);
    }
    mem_wipe(&r->authorities[1], sizeof r->authorities[1]);
    mem_wipe(r->gossip.v[1], SEAL_KEY_BYTES);
    r->authorities_len = r->gossip.len = 1;
    r->step = KEYRING_STEADY;
}

/* ---- comparing and merging rings ---- */

/* The stamp is the ring's version, then a hash of its rotation step and its secrets keys. The hash
 * is keyed with the gossip key, because the stamp is published in the shared table. */
char *keyring_stamp(const struct keyring *r, char dst[KEYRING_STAMP_CAP])
{
    uint64_t key[2];

    memcpy(key, r->gossip.v[0], sizeof key);
    const uint64_t hash =
        map_hash(key[0] ^ r->step, key[1], r->secrets.v, r->secrets.len * SEAL_KEY_BYTES);
    (void)snprintf(dst, KEYRING_STAMP_CAP, "%016llx%016llx", (unsigned long long)r->version,
                   (unsigned long long)hash);
    return dst;
}

void keyring_keep_secrets_key(struct keyring *r, const uint8_t key[SEAL_KEY_BYTES])
{
    for (size_t i = 0; i < r->secrets.len; i++) {
        if (memcmp(r->secrets.v[i], key, SEAL_KEY_BYTES) == 0) {
            return;
        }
    }
    insert(&r->secrets, 2, key); /* index 0 is in use, and index 1 may hold a rotation's new key */
    r->version++;
}

bool keyring_merge(struct keyring *r, const struct keyring *other)
{
    char stamps[2][KEYRING_STAMP_CAP];

    if (strcmp(keyring_stamp(other, stamps[0]), keyring_stamp(r, stamps[1])) <= 0) {
        return false;
    }
    struct keyring had = *r;
    *r = *other;
    keyring_keep_secrets_key(r, had.secrets.v[0]);
    restore_notices(r, &had);
    mem_wipe(&had, sizeof had);
    return true;
}

bool keyring_has_had(const struct keyring *r, struct str pin)
{
    bool has = false;

    for (size_t i = 0; i < r->authorities_len; i++) {
        has = has || str_eqs(pin, r->authorities[i].pin);
    }
    for (size_t i = 0; i < KEYRING_FORMER_MAX; i++) {
        has = has || (pin.n != 0 && str_eqs(pin, r->former[i]));
    }
    return has;
}

/* ---- the file format ---- */

static void keys_write(struct json_w *w, const char *name, const struct seal_keys *keys)
{
    char text[SEAL_KEYS_TEXT_CAP];

    json_kv_cstr(w, name, seal_keys_format(keys, text));
    mem_wipe(text, sizeof text);
}

int keyring_file_write(struct buf *out, const struct keyring_file *f)
{
    const struct keyring *r = &f->ring;
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_u64(&w, "format", FORMAT);
    json_kv_u64(&w, "version", r->version);
    json_kv_cstr(&w, "step", steps[r->step]);
    keys_write(&w, "gossip", &r->gossip);
    keys_write(&w, "secrets", &r->secrets);
    keys_write(&w, "tasks", &r->tasks);
    json_kv_arr(&w, "authorities");
    for (size_t i = 0; i < r->authorities_len; i++) {
        json_w_obj(&w);
        json_kv_cstr(&w, "cert", r->authorities[i].cert);
        json_kv_cstr(&w, "key", r->authorities[i].key);
        json_kv_cstr(&w, "pin", r->authorities[i].pin);
        json_w_end(&w);
    }
    json_w_end(&w);
    json_kv_arr(&w, "former");
    for (size_t i = 0; i < KEYRING_FORMER_MAX && r->former[i][0] != '\0'; i++) {
        json_w_cstr(&w, r->former[i]);
    }
    json_w_end(&w);
    json_kv_obj(&w, "notices");
    for (size_t i = 0; i < KEYRING_FORMER_MAX && r->former[i][0] != '\0'; i++) {
        json_kv_cstr(&w, r->former[i], r->notices[i]);
    }
    json_w_end(&w);
    json_kv_cstr(&w, "refused", f->refused);
    json_kv_arr(&w, "peers");
    for (size_t i = 0; i < f->peers_len; i++) {
        json_w_obj(&w);
        json_kv_cstr(&w, "http", f->peers[i].http);
        json_kv_cstr(&w, "gossip", f->peers[i].gossip);
        json_w_end(&w);
    }
    json_w_end(&w);
    json_kv_cstr(&w, "tokens", f->tokens);
    json_w_end(&w);
    return buf_error(out);
}

static bool text_read(const struct json *obj, const char *name, char *dst, size_t cap)
{
    return str_copy(dst, cap, str_of(json_text(obj, name))) == 0 && dst[0] != '\0';
}

static bool authorities_read(const struct json *root, struct keyring *r)
{
    struct str pin;
    size_t len = 0;

    for (const struct json *v = json_first(root, "authorities"); v != NULL; v = v->next) {
        if (r->authorities_len == ARRAY_LEN(r->authorities)) {
            return false;
        }
        struct keyring_authority *a = &r->authorities[r->authorities_len++];
        if (!text_read(v, "cert", a->cert, sizeof a->cert) ||
            !text_read(v, "key", a->key, sizeof a->key) ||
            !text_read(v, "pin", a->pin, sizeof a->pin) || !keyring_is_pin(str_of(a->pin))) {
            return false;
        }
    }
    for (const struct json *v = json_first(root, "former"); v != NULL; v = v->next) {
        if (len == KEYRING_FORMER_MAX || !json_str(v, &pin) || !keyring_is_pin(pin)) {
            return false;
        }
        (void)str_copy(r->former[len], KEYRING_PIN_CAP, pin);
        const struct str notice = json_slice(json_get(root, "notices"), r->former[len]);
        (void)str_copy(r->notices[len++], KEYRING_PIN_CAP,
                       keyring_is_pin(notice) ? notice : STR(""));
    }
    return r->authorities_len != 0;
}

static bool ring_read(const struct json *root, struct keyring *r)
{
    size_t step = 0;

    while (step < KEYRING_STEPS && strcmp(json_text(root, "step"), steps[step]) != 0) {
        step++;
    }
    r->step = (enum keyring_step)(step % KEYRING_STEPS);
    const size_t keys = r->step == KEYRING_STEADY ? 1 : 2;
    return step < KEYRING_STEPS && json_uint(json_get(root, "version"), UINT32_MAX, &r->version) &&
           seal_keys_parse(json_slice(root, "gossip"), &r->gossip) == 0 &&
           seal_keys_parse(json_slice(root, "secrets"), &r->secrets) == 0 &&
           seal_keys_parse(json_slice(root, "tasks"), &r->tasks) == 0 &&
           authorities_read(root, r) && r->gossip.len == keys && r->secrets.len >= keys &&
           r->authorities_len <= keys;
}

int keyring_file_parse(struct str text, struct keyring_file *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    /* The JSON parser's error message is discarded, because it may quote a secret key. */
    const int rc = json_parse(text.p, text.n, NULL, &doc, NULL);

    if (rc != 0) {
        return err_say(e, -EINVAL, "the keyring is not JSON");
    }
    const struct json *root = json_root(doc);
    if (json_count(root, "format") > FORMAT) {
        return err_say(e, -EPROTONOSUPPORT, "the keyring is of a later release: upgrade this node");
    }
    memset(ret, 0, sizeof *ret);
    for (const struct json *v = json_first(root, "peers");
         v != NULL && ret->peers_len < KEYRING_PEERS_MAX; v = v->next) {
        struct keyring_peer p = { .http = "" };
        if (text_read(v, "http", p.http, sizeof p.http) &&
            text_read(v, "gossip", p.gossip, sizeof p.gossip)) {
            ret->peers[ret->peers_len++] = p;
        }
    }
    (void)text_read(root, "tokens", ret->tokens, sizeof ret->tokens);
    (void)text_read(root, "refused", ret->refused, sizeof ret->refused);
    return ring_read(root, &ret->ring) ? 0 : err_say(e, -EINVAL, "the keyring is damaged");
}

/* ---- join tokens ---- */

bool keyring_is_pin(struct str text)
{
    return text.n == KEYRING_PIN_CAP - 1 && str_has_only(text, STR_DIGITS "abcdef");
}

int keyring_join_token_split(struct str text, struct str *ret_token, struct str *ret_pin,
                             struct err *e)
{
    struct str pin = str_trim(text);
    struct str token = STR("");

    (void)str_split(&pin, '.', &token);
    const int rc = token_text_check(token);
    if (rc == -EILSEQ) {
        return err_say(e, rc, "the join token is mistyped: copy all of it again");
    }
    if (rc != 0 || !keyring_is_pin(pin)) {
        return err_say(
            e, -EINVAL,
            "that is not a whole join token: 'agent token create --name NAME --scope join' makes one");
    }
    *ret_token = token;
    *ret_pin = pin;
    return 0;
}
