/* The keyring: the steps of a rotation, two rings that meet, and its file. */
#include <errno.h>
#include <string.h>

#include "common/keyring.h"
#include "common/rng.h"
#include "common/sys/sys_keyring.h"
#include "tests/lib/cases.h"

static bool has_key(const struct seal_keys *keys, const uint8_t key[SEAL_KEY_BYTES])
{
    for (size_t i = 0; i < keys->len; i++) {
        if (memcmp(keys->v[i], key, SEAL_KEY_BYTES) == 0) {
            return true;
        }
    }
    return false;
}

static void step(struct keyring *r, bool with_authority)
{
    struct keyring fresh;

    if (r->step != KEYRING_STEADY) {
        keyring_advance(r);
        return;
    }
    assert_int_equal(sys_keyring_new(&fresh, NULL), 0);
    keyring_rotate(r, fresh.gossip.v[0], fresh.secrets.v[0],
                   with_authority ? &fresh.authorities[0] : NULL);
}

static void assert_understands(const struct keyring *reader, const struct keyring *writer)
{
    assert_true(has_key(&reader->gossip, writer->gossip.v[0]));
    assert_true(has_key(&reader->secrets, writer->secrets.v[0]));
    assert_true(strcmp(reader->authorities[0].pin, writer->authorities[0].pin) == 0 ||
                strcmp(reader->authorities[1].pin, writer->authorities[0].pin) == 0);
}

TEST(members_that_are_one_version_apart_understand_each_other)
{
    struct keyring r;

    assert_int_equal(sys_keyring_new(&r, NULL), 0);
    const struct keyring first = r;
    for (unsigned i = 0; i < 3 * (SEAL_KEYS_MAX + 1); i++) {
        const struct keyring before = r;
        step(&r, i % 2 == 0);
        assert_understands(&r, &before);
        assert_understands(&before, &r);
        assert_int_equal(has_key(&r.secrets, first.secrets.v[0]), i < 3 * (SEAL_KEYS_MAX - 1));
    }
    assert_false(has_key(&r.gossip, first.gossip.v[0]));
    assert_string_not_equal(r.authorities[0].pin, first.authorities[0].pin);
    assert_true(keyring_has_had(&r, str_of(first.authorities[0].pin)));
    assert_false(keyring_has_had(&r, STR("")));
}

TEST(both_sides_of_a_split_end_with_one_ring_that_opens_their_secrets)
{
    char stamps[2][KEYRING_STAMP_CAP];
    struct keyring sides[2];
    struct rng rng;

    rng_init(&rng, 1);
    for (unsigned round = 0; round < 100; round++) {
        assert_int_equal(sys_keyring_new(&sides[0], NULL), 0);
        sides[1] = sides[0];
        for (uint64_t steps = rng_below(&rng, 14); steps > 0; steps--) {
            step(&sides[rng_below(&rng, 2)], false);
        }
        const struct keyring apart[2] = { sides[0], sides[1] };
        for (size_t i = 0; i < 4; i++) {
            (void)keyring_merge(&sides[i % 2], &sides[1 - i % 2]);
        }
        assert_string_equal(keyring_stamp(&sides[0], stamps[0]),
                            keyring_stamp(&sides[1], stamps[1]));
        assert_true(has_key(&sides[0].secrets, apart[0].secrets.v[0]));
        assert_true(has_key(&sides[0].secrets, apart[1].secrets.v[0]));
    }
}

TEST(the_file_is_read_as_written_and_a_cut_one_is_refused)
{
    static struct keyring_file f = { .peers = { { "a:1", "a:2" } }, .peers_len = 1 };
    static struct keyring_file read;
    struct err e = { .code = 0 };

    assert_int_equal(sys_keyring_new(&f.ring, NULL), 0);
    for (unsigned i = 0; i < 4; i++) {
        AUTO_BUF struct buf text = BUF_INIT(KEYRING_TEXT_MAX);
        AUTO_BUF struct buf again = BUF_INIT(KEYRING_TEXT_MAX);
        assert_int_equal(keyring_file_write(&text, &f), 0);
        assert_int_equal(keyring_file_parse(buf_str(&text), &read, NULL), 0);
        assert_understands(&read.ring, &f.ring);
        assert_int_equal(keyring_file_write(&again, &read), 0);
        assert_string_equal(buf_cstr(&again), buf_cstr(&text));
        assert_int_equal(keyring_file_parse(str_slice(buf_str(&text), 0, 80), &read, &e), -EINVAL);
        assert_string_equal(err_text(&e), "the keyring is not JSON");
        step(&f.ring, true);
    }
    assert_int_equal(keyring_file_parse(STR("{\"format\":2}"), &read, NULL), -EPROTONOSUPPORT);
    assert_int_equal(keyring_file_parse(STR("{\"format\":1}"), &read, NULL), -EINVAL);
}

static bool is_retired_by(const struct keyring *r, const struct keyring *other)
{
    AUTO_BUF struct buf notices = BUF_INIT(sizeof other->notices);

    keyring_notices_write(&notices, other);
    assert_int_equal(buf_error(&notices), 0);
    return keyring_is_retired(r, buf_str(&notices));
}

TEST(only_a_finished_rotation_of_its_own_authority_retires_a_ring)
{
    struct keyring r;
    struct keyring foreign;

    assert_int_equal(sys_keyring_new(&r, NULL), 0);
    assert_int_equal(sys_keyring_new(&foreign, NULL), 0);
    const struct keyring first = r;
    struct keyring follower = r;
    for (unsigned i = 1; i <= 3 * KEYRING_FORMER_MAX; i++) {
        step(&r, true);
        assert_int_equal(is_retired_by(&first, &r), i >= 3);
        assert_false(is_retired_by(&follower, &r));
        assert_false(is_retired_by(&foreign, &r));
        struct keyring of_older_release = r;
        memset(of_older_release.notices, 0, sizeof r.notices);
        assert_true(keyring_merge(&follower, &of_older_release));
        assert_memory_equal(follower.notices, r.notices, sizeof r.notices);
    }
    assert_false(keyring_is_retired(&first, str_of(first.authorities[0].pin)));
}
