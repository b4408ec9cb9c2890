/* What the jobs of the routing demo run: a filter from stdin to stdout that encrypts, hashes or
 * compresses. libcrypto takes the instructions that OPENSSL_ia32cap leaves it. */
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include <openssl/evp.h>
#include <zstd.h>

enum { RECORD = 64 * 1024, TAG = 16, FRAME = 256 * 1024, THREADS = 4 };

static unsigned char plain[RECORD];

/* AES-128-GCM in records, each followed by its tag. The fixed key protects nothing. */
static bool gcm(void)
{
    static const unsigned char key[16] = "not a secret";
    static unsigned char sealed[RECORD + TAG];
    unsigned char iv[12] = { 0 };
    EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
    bool ok = ctx != NULL && EVP_EncryptInit_ex(ctx, EVP_aes_128_gcm(), NULL, key, NULL) == 1;
    size_t len;
    int n;

    for (long i = 0; ok && (len = fread(plain, 1, RECORD, stdin)) > 0; i++) {
        memcpy(iv, &i, sizeof(i));
        ok = EVP_EncryptInit_ex(ctx, NULL, NULL, NULL, iv) == 1 &&
             EVP_EncryptUpdate(ctx, sealed, &n, plain, (int)len) == 1 &&
             EVP_EncryptFinal_ex(ctx, sealed + n, &n) == 1 &&
             EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_GET_TAG, TAG, sealed + len) == 1 &&
             fwrite(sealed, len + TAG, 1, stdout) == 1;
    }
    EVP_CIPHER_CTX_free(ctx);
    return ok;
}

static bool sha(void)
{
    unsigned char hash[32];
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    bool ok = ctx != NULL && EVP_DigestInit_ex(ctx, EVP_sha256(), NULL) == 1;
    size_t len;

    while (ok && (len = fread(plain, 1, RECORD, stdin)) > 0) {
        ok = EVP_DigestUpdate(ctx, plain, len) == 1;
    }
    ok = ok && EVP_DigestFinal_ex(ctx, hash, NULL) == 1;
    for (size_t i = 0; ok && i < sizeof(hash); i++) {
        ok = printf("%02x", hash[i]) == 2;
    }
    EVP_MD_CTX_free(ctx);
    return ok && putchar('\n') != EOF;
}

/* A piece of the input, and the zstd frame that a thread makes of it. */
struct frame {
    pthread_t thread;
    ZSTD_CCtx *ctx;
    size_t in_len, out_len;
    unsigned char in[FRAME], out[ZSTD_COMPRESSBOUND(FRAME)];
};

static void *frame_compress(void *arg)
{
    struct frame *f = arg;

    f->out_len = ZSTD_compress2(f->ctx, f->out, sizeof(f->out), f->in, f->in_len);
    return NULL;
}

/* zstd at its default level, `threads` frames at a time. The main thread makes the first frame. */
static bool zstd(int threads)
{
    static struct frame frames[THREADS];

    for (int i = 0; i < threads; i++) {
        if ((frames[i].ctx = ZSTD_createCCtx()) == NULL) {
            return false;
        }
    }
    while (!feof(stdin) && !ferror(stdin)) {
        int n = 0;
        for (; n < threads && (frames[n].in_len = fread(frames[n].in, 1, FRAME, stdin)) > 0; n++) {
            if (n > 0 && pthread_create(&frames[n].thread, NULL, frame_compress, &frames[n]) != 0) {
                return false;
            }
        }
        for (int i = 0; i < n; i++) {
            struct frame *f = &frames[i];
            if (i == 0) {
                frame_compress(f);
            } else if (pthread_join(f->thread, NULL) != 0) {
                return false;
            }
            if (ZSTD_isError(f->out_len) || fwrite(f->out, f->out_len, 1, stdout) != 1) {
                return false;
            }
        }
    }
    return true;
}

int main(int argc, char **argv)
{
    const char *mode = argc == 2 ? argv[1] : "";
    bool ok;

    if (strcmp(mode, "gcm") == 0) {
        ok = gcm();
    } else if (strcmp(mode, "sha") == 0) {
        ok = sha();
    } else if (strcmp(mode, "zstd") == 0) {
        ok = zstd(1);
    } else if (strcmp(mode, "zstd-threads") == 0) {
        ok = zstd(THREADS);
    } else {
        (void)fprintf(stderr, "usage: crypt gcm|sha|zstd|zstd-threads < IN > OUT\n");
        return 2;
    }
    if (!ok || ferror(stdin) || fflush(stdout) != 0) {
        (void)fprintf(stderr, "crypt: %s failed\n", mode);
        return 1;
    }
    return 0;
}
