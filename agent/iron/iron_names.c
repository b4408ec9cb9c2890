/* IronWorker's projects, and the names, ids and command lines of its code packages. */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/iron.h"
#include "common/map.h"

static bool is_plain(char c)
{
    return str_is_alnum_char(c) || c == '.' || c == '_' || c == '-';
}

bool iron_project_has(const struct iron_project *p, const char *name, const struct job *job)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };

    if (!str_starts(str_of(name), p->prefix) || strlen(name) == strlen(p->prefix)) {
        return false;
    }
    if (job == NULL || job->iron == NULL) {
        return !p->of_task;
    }
    job_iron_read(job, &iron);
    return strcmp(iron.project, p->id) == 0 && (!p->of_task || strcmp(iron.prefix, p->prefix) == 0);
}

int iron_job_name(const struct iron_project *p, struct str code, char dst[RUN_JOB_CAP],
                  struct err *e)
{
    enum { STEM_MAX = 54, HASH_BYTES = 4 };
    char text[TOKEN_PREFIX_CAP + IRON_NAME_CAP];
    size_t n = strlen(p->prefix);
    struct digest hash;

    if (code.n == 0 || code.n > JOB_IRON_NAME_MAX) {
        return err_say(e, -EINVAL, "the name of a code package must have 1 to %d bytes",
                       JOB_IRON_NAME_MAX);
    }
    (void)snprintf(text, sizeof text, "%s%.*s", p->prefix, STR_ARG(code));
    if (job_name_ok(str_of(text))) {
        return str_copy(dst, RUN_JOB_CAP, str_of(text));
    }
    if (n > STEM_MAX || (n != 0 && !job_name_ok(str_of(p->prefix)))) {
        return err_say(e, -EINVAL,
                       "cannot derive a job name for this code package: the token's prefix '%s' "
                       "is too long or not valid in a job name",
                       p->prefix);
    }
    for (size_t i = 0; i < code.n && n < STEM_MAX; i++) {
        if (n == 0 ? str_is_alnum_char(code.p[i]) : is_plain(code.p[i])) {
            text[n++] = code.p[i];
        } else if (n != 0 && (i == 0 || is_plain(code.p[i - 1]))) {
            text[n++] = '-';
        }
    }
    if (n != 0) {
        text[n++] = '-';
    }
    digest_of(DIGEST_SHA256, code.p, code.n, &hash);
    str_hex(text + n, hash.b, HASH_BYTES);
    return str_copy(dst, RUN_JOB_CAP, str_of(text));
}

void iron_code_name(const struct iron_project *p, const char *name, const struct job *job,
                    char dst[IRON_NAME_CAP])
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    char means[RUN_JOB_CAP];

    if (job != NULL) {
        job_iron_read(job, &iron);
    }
    /* Use the name under which the code package was uploaded only if iron_job_name() maps it back
     * to this job. It does not if the caller's token has another prefix than the uploader's. */
    if (job != NULL && iron_job_name(p, str_of(iron.name), means, NULL) == 0 &&
        strcmp(means, name) == 0) {
        (void)str_copy(dst, IRON_NAME_CAP, str_of(iron.name));
    } else {
        (void)str_copy(dst, IRON_NAME_CAP, str_slice(str_of(name), strlen(p->prefix), SIZE_MAX));
    }
}

void iron_code_id(struct str name, int64_t created_us, uint32_t revision, char dst[IRON_ID_CAP])
{
    (void)snprintf(
        dst, IRON_ID_CAP, "%08x%016llx", (uint32_t)map_hash(0, 0, name.p, name.n),
        (unsigned long long)map_hash((uint64_t)created_us, (uint64_t)revision + 1, name.p, name.n));
}

/* ---- commands ---- */

/* Splits a command as a shell does, and appends each word with a NUL. Returns 1 if the command
 * needs a real shell. */
static int split(struct str command, struct buf *words, struct err *e)
{
    char quote = '\0';
    bool in_word = false;

    for (size_t i = 0; i < command.n; i++) {
        const char c = command.p[i];
        const bool blank = quote == '\0' && (c == ' ' || c == '\t');
        if (strchr(quote == '\0' ? "|&;<>$`\n" : quote == '"' ? "$`" : "", c) != NULL) {
            return 1;
        }
        if (c == '\\' && i + 1 < command.n &&
            (quote == '\0' || (quote == '"' && strchr("\"\\$`", command.p[i + 1]) != NULL))) {
            (void)buf_addc(words, command.p[++i]);
        } else if (quote == '\0' ? c == '"' || c == '\'' : c == quote) {
            quote = (char)(quote == '\0' ? c : '\0');
        } else if (!blank || in_word) {
            (void)buf_addc(words, (char)(blank ? '\0' : c));
        }
        in_word = !blank;
    }
    if (in_word) {
        (void)buf_addc(words, '\0');
    }
    if (quote != '\0') {
        return err_say(e, -EINVAL, "command: the quote %c is not closed", quote);
    }
    return buf_error(words) != 0 ? err_set(e, -ENOBUFS, "cannot read the command") : 0;
}

int iron_command_write(struct json_w *w, struct str command, struct err *e)
{
    AUTO_BUF struct buf words = BUF_INIT(command.n + 1);
    const int rc = split(command, &words, e);

    json_w_arr(w);
    if (rc == 1) {
        json_w_cstr(w, "/bin/sh");
        json_w_cstr(w, "-c");
        json_w_str(w, command);
    }
    for (size_t at = 0; rc == 0 && at < words.len; at += strlen(words.data + at) + 1) {
        json_w_cstr(w, words.data + at);
    }
    json_w_end(w);
    return rc < 0 ? rc : 0;
}
