/* The text as a join token and as a keyring: a ring that is accepted can finish its rotation. */
#include "common/insist.h"
#include "common/keyring.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct keyring_file f;
    const struct str text = { (const char *)data, size };
    struct str token;
    struct str pin;
    char stamp[KEYRING_STAMP_CAP];

    INSIST(keyring_join_token_split(text, &token, &pin, NULL) != 0 || keyring_is_pin(pin));
    if (keyring_file_parse(text, &f, NULL) == 0) {
        while (f.ring.step != KEYRING_STEADY) {
            keyring_advance(&f.ring);
        }
        (void)keyring_is_retired(&f.ring, text);
        (void)keyring_stamp(&f.ring, stamp);
        INSIST(f.ring.gossip.len == 1 && f.ring.secrets.len != 0 && f.ring.authorities_len == 1);
    }
    return 0;
}
