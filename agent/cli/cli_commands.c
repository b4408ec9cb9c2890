/* The table of all commands. Help, shell completion and the manual page agent(8) are generated from
 * it. */
#include "agent/cli/cli_internal.h"
#include "agent/cli/cli_options.h"
#include "common/insist.h"

#define OPTIONS(name) .options = (name), .options_len = ARRAY_LEN(name)
#define EXAMPLES(name) .examples = (name), .examples_len = ARRAY_LEN(name)
#define TABLE (CLI_HAS_NODE | CLI_HAS_FORMAT)
#define LISTING (CLI_HAS_NODE | CLI_HAS_FORMAT | CLI_HAS_QUIET)

const struct cli_option cli_common_options[] = {
    { "node", 0, "ADDR", false,
      "the node to talk to, host:port (AGENT_ADDR; default 127.0.0.1:7575); https:// for TLS" },
    { "tls-ca", 0, "FILE", false,
      "use TLS and trust the CA certificates in FILE (AGENT_CA; default "
      "with https://: the system's)" },
    { "token-file", 0, "FILE", false,
      "read the token from the first line of FILE (default: AGENT_TOKEN)" },
    { "context", 0, "CONTEXT", false,
      "use the node, CA and token that 'agent login' saved under this name (AGENT_CONTEXT)" },
    { "output", 'o', "FORMAT", false,
      "table (default; a narrow terminal gets its main columns, a pipe all), json, yaml, or name" },
    { "no-headers", 0, NULL, false, "leave out a table's heading line" },
    { "quiet", 'q', NULL, false, "print ids or names only" },
    { "help", 'h', NULL, false, "show this text" },
};
const unsigned cli_common_groups[] = { CLI_HAS_NODE,   CLI_HAS_NODE,   CLI_HAS_NODE,  CLI_HAS_NODE,
                                       CLI_HAS_FORMAT, CLI_HAS_FORMAT, CLI_HAS_QUIET, 0 };
const size_t cli_common_options_len = ARRAY_LEN(cli_common_options);
_Static_assert(ARRAY_LEN(cli_common_groups) == ARRAY_LEN(cli_common_options), "one group each");

const struct cli_command cli_commands[CLI_COMMANDS] = {
    [CLI_SERVE] = { .name = "serve",
                    .usage = "[--config FILE] [--section.key=value ...]",
                    .summary = "run a node",
                    .text =
                        "Runs the daemon until SIGTERM; needs root. Settings come from agent.conf "
                        "(see agent.conf(5), or 'agent config example'), each also as "
                        "--section.key=value, which wins. SIGHUP reads the file again. On SIGTERM "
                        "no new run starts and running ones get sandbox.grace.",
                    OPTIONS(serve_options),
                    .args_max = 0,
                    .words = CLI_NO_WORDS,
                    EXAMPLES(serve_examples) },
    [CLI_DEV] = { .name = "dev",
                  .usage = "[--section.key=value ...]",
                  .summary = "run a temporary node without root, to try jobs",
                  .text = "Runs a node on 127.0.0.1 that admits only you, until Ctrl-C ends its "
                          "jobs and removes its data. Meanwhile your commands go to it, unless an "
                          "option or a variable names another node. It reads no agent.conf and "
                          "joins no cluster. Root is refused: root uses 'agent serve'.\n"
                          "Settings of these sections can be given: " CLI_DEV_SECTIONS ". dev.md "
                          "in the manual says what such a node lacks.",
                  .args_max = 0,
                  .words = CLI_NO_WORDS,
                  EXAMPLES(dev_examples) },
    [CLI_STATUS] = { .name = "status",
                     .usage = "[--watch] [-o json]",
                     .summary = "show problems, then nodes and jobs",
                     .text =
                         "Problems come first, each with a code and the command that helps. "
                         "troubleshooting.md in the manual explains the codes. 'All is well' "
                         "means that every node has answered and knows of no problem, and that no "
                         "run has failed in 24 hours.\n"
                         "Then come the cluster, its nodes, its jobs with their run counts, "
                         "and the latest failed runs. CAN lists notable processor features: "
                         "aes, sha, avx2, avx512, and rdt (a run's cache use and memory "
                         "bandwidth can be measured); 'agent nodes NODE' lists all features. "
                         "Other nodes are asked for their problems, so one that hangs causes a "
                         "short delay. Their figures come from the shared table, and KNOWN is "
                         "their age.",
                     OPTIONS(status_options),
                     .groups = TABLE,
                     EXAMPLES(status_examples) },
    [CLI_SUBMIT] = { .name = "submit",
                     .usage = "JOB|IMAGE [options] [[--] ARG ...]",
                     .summary = "start a run of a job or of an image",
                     .text =
                         "A name with '/', ':' or '@' is an image; any other name is a job. "
                         "Arguments after an image, or after '--', replace the image's Cmd "
                         "and keep its Entrypoint. Arguments after a job are appended to the "
                         "job's command. Write options before the arguments: an option among a "
                         "job's arguments, or a long one among an image's, is refused unless '--' "
                         "precedes it.\n"
                         "Options marked 'image' apply only to a one-off run "
                         "of an image; a job sets these in its document. The other options "
                         "apply to this one run. A token that may only submit can use them as "
                         "far as the job's \"callers\" allows.\n"
                         "Without --wait the run's id is printed. A file on stdin (agent "
                         "submit JOB < FILE) or a pipeline (COMMAND | agent submit JOB) "
                         "becomes the payload, also through sudo, timeout or flock. The command "
                         "refuses a stdin that it shares with a loop or script, and a socket or "
                         "ssh connection that is silent for 3 seconds: '-p -' sends stdin, and "
                         "'< /dev/null' sends nothing.\n"
                         "With --wait, stdin is the payload unless it is a terminal, and the "
                         "run's stdout and stderr are passed through. Ctrl-C cancels the run; "
                         "a second Ctrl-C exits at once. --payload and --data take precedence "
                         "over stdin.\n"
                         "--step implies --wait, but reads no stdin. The step runs in the current "
                         "directory, which must lie in a --volume; workflows.md in the manual has "
                         "more.\n"
                         "Exit code with --wait: the run's own; 124 timed out, 125 the "
                         "agent's side failed, 126 not executable, 127 not found, 128+n ended "
                         "by signal n.",
                     OPTIONS(submit_options),
                     .groups = TABLE,
                     .args_min = 1,
                     .args_max = 1,
                     .rest = true,
                     .words = CLI_WORD_JOB,
                     EXAMPLES(submit_examples) },
    [CLI_JOBS] = { .name = "jobs",
                   .usage = "[ls | rm JOB ...]",
                   .summary = "list jobs, or remove some",
                   .text = "Without arguments, or with 'ls', lists the registered jobs.",
                   OPTIONS(jobs_options),
                   .groups = LISTING,
                   .args_max = CLI_POS_MAX,
                   .words = CLI_WORD_JOB,
                   .list = "ls rm",
                   .then = "jobs -q",
                   EXAMPLES(jobs_examples) },
    [CLI_RUNS] = { .name = "runs",
                   .usage = "[-j JOB] [-s STATE,...] [-n N] | rm RUN ...",
                   .summary = "list runs, newest first, or delete some",
                   .text =
                       "In every command, a RUN may be 'last' (the newest run), the name of "
                       "a job or an image (its newest run), an id, or the beginning or end "
                       "of an id (at least 4 characters, any case, unique among the newest "
                       "1,000 runs).\n"
                       "'rm' deletes ended runs or batches from every node, with their logs, outputs, "
                       "payloads and files. It cannot be undone.",
                   OPTIONS(runs_options),
                   .groups = LISTING,
                   .args_max = CLI_POS_MAX,
                   .words = CLI_WORD_RUN,
                   .list = "rm",
                   .then = "runs -q",
                   EXAMPLES(runs_examples) },
    [CLI_BATCHES] = { .name = "batches",
                      .usage = "[-j JOB] [-s STATE,...] [-n N]",
                      .summary = "list batches and their progress, newest first",
                      .text = "A batch is a set of runs of one job, created by 'agent submit "
                              "--each'. These commands accept a batch instead of a RUN: cancel, "
                              "retry (the runs that did not succeed), output (of all runs, in "
                              "input order), logs and inspect. pause and resume need the batch's "
                              "full id.",
                      OPTIONS(batches_options),
                      .groups = LISTING,
                      EXAMPLES(batches_examples) },
    [CLI_WORKERS] = { .name = "workers",
                      .usage = "[JOB] [-a] [--on NODE] | stop WORKER ...",
                      .summary = "list the workers of all nodes, or end some",
                      .text =
                          "A worker is the program of a job with \"worker\" in its document: it "
                          "is started once and takes one run after another. INIT is the time "
                          "that it needed before its first run, IDLE the time since its last "
                          "one. 'stop' ends an idle worker at once and a busy one after its "
                          "run; the job's next run starts a new one.\n"
                          "A WORKER is an id, or its beginning or end; 'agent inspect' and "
                          "'agent logs' take one, too. The job named stop is job/stop here.",
                      OPTIONS(workers_options),
                      .groups = LISTING,
                      .args_max = CLI_POS_MAX,
                      .words = CLI_WORD_JOB,
                      .list = "stop",
                      .then = "workers -q",
                      EXAMPLES(workers_examples) },
    [CLI_LOGS] = { .name = "logs",
                   .usage = "[-f] [--stdout | --stderr | --both] [-n N] RUN|WORKER | JOB --all",
                   .summary = "print what a run wrote to stderr, or to both",
                   .text =
                       "The log is a run's stderr: the first and the last half of "
                       "sandbox.log_bytes are kept. 'agent output' prints stdout.\n"
                       "A job's name means its newest run. With --all, the logs of all its runs and attempts "
                       "are printed, oldest first, and each line begins with its run's id. A log that cannot "
                       "be read is named on stderr, and the exit code is 1.\n"
                       "A worker's log is what it wrote outside its runs, such as during its start. It is printed whole.",
                   OPTIONS(logs_options),
                   .groups = CLI_HAS_NODE,
                   .args_min = 1,
                   .args_max = 1,
                   .words = CLI_WORD_RUN,
                   EXAMPLES(logs_examples) },
    [CLI_OUTPUT] = { .name = "output",
                     .usage = "[-f] RUN",
                     .summary = "print a run's stdout, raw",
                     .text = "stdout is the result of a run, kept whole and unchanged. The command "
                             "prints one attempt, and exits with 1 unless that attempt has "
                             "succeeded. If a run is retried, -f starts a file anew, and stops "
                             "at a pipe that has got a part. 'agent logs --stdout' prints "
                             "whatever there is.",
                     OPTIONS(output_options),
                     .groups = CLI_HAS_NODE,
                     .args_min = 1,
                     .args_max = 1,
                     .words = CLI_WORD_RUN,
                     EXAMPLES(output_examples) },
    [CLI_FILES] = { .name = "files",
                    .usage = "RUN [PATH | --tar | --to DIR]",
                    .summary = "list or fetch the files that a run left as results",
                    .text = "What a job leaves in the folder that its document names as \"files\" "
                            "is kept with the run when it ends. With PATH that file's bytes are "
                            "printed. --to replaces no file, follows no link, and writes nothing "
                            "outside of DIR. The exit code is 1 unless the attempt has succeeded.",
                    OPTIONS(files_options),
                    .groups = LISTING,
                    .args_min = 1,
                    .args_max = 2,
                    .words = CLI_WORD_RUN,
                    EXAMPLES(files_examples) },
    [CLI_PAYLOAD] = { .name = "payload",
                      .usage = "RUN",
                      .summary = "print what a run got on stdin, raw",
                      .text = "Needs a token with the scopes read and submit.",
                      .groups = CLI_HAS_NODE,
                      .args_min = 1,
                      .args_max = 1,
                      .words = CLI_WORD_RUN,
                      EXAMPLES(payload_examples) },
    [CLI_INSPECT] = { .name = "inspect",
                      .usage = "RUN|JOB|WORKER",
                      .summary = "show one run, job or worker in full",
                      .text =
                          "A run: state and reason, times, limits, what it used, and the steps "
                          "of its pipeline; if it failed, also its job's description and the last "
                          "10 lines of its log. A job: its document, as the node understands it. A worker: its state, runs and memory, or why it ended.",
                      .groups = TABLE,
                      .args_min = 1,
                      .args_max = 1,
                      .words = CLI_WORD_RUN,
                      OPTIONS(inspect_options),
                      EXAMPLES(inspect_examples) },
    [CLI_EXPLAIN] = { .name = "explain",
                      .usage = "RUN | --job JOB",
                      .summary = "explain why a run was placed on its node",
                      .text =
                          "Shows when the run was expected to end on each node: the wait for room, the transfer of payload and output, the start (image, caches, worker) and the run itself. ~ marks a guess, and - a time that is not known. VERDICT says what else counted, or why a node was ruled out. With --job the times are for a run of the job's usual size.\n"
                          "For a job with a worker, VERDICT also says whether a worker is idle "
                          "on the node, or how long a run would wait for one (~: not measured "
                          "by that node).",
                      OPTIONS(explain_options),
                      .groups = TABLE,
                      .args_max = 1,
                      .words = CLI_WORD_RUN,
                      EXAMPLES(explain_examples) },
    [CLI_PROFILE] = { .name = "profile",
                      .usage = "[JOB]",
                      .summary = "show what was learned about a job from its runs",
                      .text =
                          "Shows the job's run time at its usual size on each class of nodes, its use of CPU, memory and I/O, and the limits that the next run gets. For one-off runs, give the image's name.",
                      .groups = LISTING,
                      .args_max = 1,
                      .words = CLI_WORD_JOB,
                      EXAMPLES(profile_examples) },
    [CLI_ADVISE] = { .name = "advise",
                     .usage = "",
                     .summary = "show what the jobs cost on each node class",
                     .text = "Compares node classes using this cluster's own runs: CPU time at "
                             "equal input size, and the part of node.price that a run holds. "
                             "Suggests which class to add or retire, and lists jobs that request "
                             "far more than they use. Ranges are 95 % intervals. Results that the "
                             "runs do not clearly support are left out.",
                     .groups = TABLE,
                     .words = CLI_NO_WORDS,
                     EXAMPLES(advise_examples) },
    [CLI_TOP] = { .name = "top",
                  .usage = "",
                  .summary = "watch nodes and running runs",
                  .text = "Shows for each running run, from its last two samples: CPU, memory, "
                          "block I/O read and written per second, last-level cache use and memory "
                          "bandwidth (where resctrl measures them), and elapsed time.",
                  OPTIONS(top_options),
                  .groups = TABLE,
                  .words = CLI_NO_WORDS,
                  EXAMPLES(top_examples) },
    [CLI_HISTORY] = { .name = "history",
                      .usage = "[--since TIME] [--step TIME]",
                      .summary = "show finished runs and busy slots over time",
                      .text = "Covers the whole cluster, including nodes that are gone. QUEUED is "
                              "the largest number of runs that waited at once; BUSY is the share "
                              "of the slots' time that runs used.",
                      OPTIONS(history_options),
                      .groups = TABLE,
                      EXAMPLES(history_examples) },
    [CLI_WAIT] = { .name = "wait",
                   .usage = "[--pipeline] RUN",
                   .summary = "wait for the end of a run, a batch or a pipeline",
                   .text =
                       "Prints and exits as 'agent submit --wait' does, but Ctrl-C cancels "
                       "nothing.\n"
                       "A pipeline is a run and the steps that follow it by \"after\" or "
                       "--then; RUN may be any of them. If it succeeds, the outputs of its "
                       "last steps are printed, ordered by job name. Otherwise the exit code "
                       "is that of the first failed step, 1 for a batch, or 130 after a cancel.",
                   OPTIONS(wait_options),
                   .groups = CLI_HAS_NODE,
                   .args_min = 1,
                   .args_max = 1,
                   .words = CLI_WORD_RUN,
                   EXAMPLES(wait_examples) },
    [CLI_CANCEL] = { .name = "cancel",
                     .usage = "[--pipeline] RUN ... | --all -j JOB",
                     .summary = "stop runs",
                     .text =
                         "A waiting run is cancelled at once; a running one gets its stop signal, "
                         "then SIGKILL after its grace time.",
                     OPTIONS(cancel_options),
                     .groups = LISTING,
                     .args_max = CLI_POS_MAX,
                     .words = CLI_WORD_RUN,
                     EXAMPLES(cancel_examples) },
    [CLI_RETRY] = { .name = "retry",
                    .usage = "[--current] [--new | --pipeline] RUN ...",
                    .summary = "run finished runs again",
                    .text = "A run can be retried if it has ended and did not succeed. --new "
                            "creates a new run with the same payload and document instead, which "
                            "also works for a run that succeeded. A step that failed for its "
                            "input is always retried as a new run, whose id is printed.\n"
                            "A retry keeps the run's revision and image. With --current it uses "
                            "the job's current document, and keeps its payload and its own "
                            "options.",
                    OPTIONS(retry_options),
                    .groups = LISTING,
                    .args_min = 1,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_RUN,
                    EXAMPLES(retry_examples) },
    [CLI_DEBUG] = { .name = "debug",
                    .usage = "[--current] RUN [-- COMMAND ...]",
                    .summary = "open a shell in a new sandbox of a run",
                    .text = "Starts a new sandbox with the run's image, payload, variables, "
                            "secrets, mounts and limits. The original run is not entered. Mounts "
                            "and the network are the real ones.\n"
                            "On a terminal the command gets a terminal; otherwise stdin, stdout "
                            "and stderr are passed through. The exit code is the command's. This "
                            "needs the scope apply, and is audited. A debug run triggers no "
                            "other job and no call-back.",
                    OPTIONS(debug_options),
                    .groups = CLI_HAS_NODE,
                    .args_min = 1,
                    .args_max = 1,
                    .rest = true,
                    .words = CLI_WORD_RUN,
                    EXAMPLES(debug_examples) },
    [CLI_PAUSE] = { .name = "pause",
                    .usage = "JOB|BATCH ... [--triggers]",
                    .summary = "pause a job's queue: new runs are accepted and wait",
                    .text = "Applies to every node and survives restarts. Runs that have started "
                            "continue, and \"queue_timeout\" keeps counting.",
                    OPTIONS(pause_options),
                    .args_min = 1,
                    .args_max = CLI_POS_MAX,
                    .groups = CLI_HAS_NODE,
                    .words = CLI_WORD_JOB,
                    EXAMPLES(pause_examples) },
    [CLI_RESUME] = { .name = "resume",
                     .usage = "JOB|BATCH ... [--triggers]",
                     .summary = "resume the queue of a paused job",
                     .text = "",
                     OPTIONS(pause_options),
                     .args_min = 1,
                     .args_max = CLI_POS_MAX,
                     .groups = CLI_HAS_NODE,
                     .words = CLI_WORD_JOB,
                     EXAMPLES(resume_examples) },
    [CLI_FAILED] = { .name = "failed",
                     .usage = "[ls] [-j JOB] [-n N] | retry [--current] (RUN ... | --all [-j JOB])",
                     .summary = "list runs that failed for good, and retry them",
                     .text =
                         "Runs that have used up their retries: failed, timed_out or lost. They "
                         "are kept for store.retention_failed. 'retry' queues them again, with "
                         "all retries of their document, one by one or all.",
                     OPTIONS(failed_options),
                     .groups = LISTING,
                     .args_max = CLI_POS_MAX,
                     .words = CLI_WORD_LIST,
                     .list = "ls retry",
                     .then = "failed -q",
                     EXAMPLES(failed_examples) },
    [CLI_APPLY] = { .name = "apply",
                    .usage = "-f FILE|DIRECTORY ...",
                    .summary = "create or change jobs from JSON or YAML documents",
                    .text = "FILE holds one document, an array of documents, or several one "
                            "after another; each needs a \"name\". The format is YAML 1.2, or "
                            "JSON with optional comments and trailing commas. All documents are "
                            "checked before the first is applied. A revision is added only when "
                            "something changed. A warning is printed if a run would now lack its "
                            "image, a secret or a suitable node.\n"
                            "A DIRECTORY is searched, with its subdirectories, for JSON and YAML "
                            "files that describe jobs. Two of them may not have the same name.\n"
                            "With \"code\": {\"from\": BASE} in a document, the folder of its file "
                            "is pushed on top of the image BASE. For a document on stdin, that "
                            "is the working directory.",
                    OPTIONS(apply_options),
                    .groups = TABLE,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_FILE,
                    EXAMPLES(apply_examples) },
    [CLI_REVISIONS] = { .name = "revisions",
                        .usage = "JOB [FROM [TO]]",
                        .summary = "list a job's revisions, or compare two",
                        .text = "With FROM, shows each value that differs between the revisions "
                                "FROM and TO (default: the current one). 'agent inspect JOB "
                                "--revision N' shows a whole document. The last ten revisions are "
                                "kept, and older ones while runs refer to them.",
                        OPTIONS(revisions_options),
                        .groups = LISTING,
                        .args_min = 1,
                        .args_max = 3,
                        .words = CLI_WORD_JOB,
                        EXAMPLES(revisions_examples) },
    [CLI_ROLLBACK] = { .name = "rollback",
                       .usage = "JOB [REVISION]",
                       .summary = "apply an earlier revision of a job again",
                       .text = "The document of REVISION (default: the one before the current "
                               "one) becomes a new revision, so a second rollback undoes the "
                               "first. The job gets its earlier code or image back, also if the "
                               "tag has moved. Secrets keep their present values.",
                       OPTIONS(rollback_options),
                       .groups = TABLE,
                       .args_min = 1,
                       .args_max = 2,
                       .words = CLI_WORD_JOB,
                       EXAMPLES(rollback_examples) },
    [CLI_PUSH] = { .name = "push",
                   .usage = "FILE [REPOSITORY:TAG]",
                   .summary = "push an image archive, or a folder of code, to the node",
                   .text =
                       "FILE is what 'docker save' wrote, an OCI archive, or an OCI layout "
                       "directory; '-' is stdin. Any other tar file becomes the root file system of a "
                       "new image, as with 'docker import'. Archives may be compressed by gzip or "
                       "zstd. Only blobs that the node does not hold travel. Without REPOSITORY:TAG "
                       "the name in the archive is used.\n"
                       "With --from, FILE is a folder that goes on top of the image BASE and becomes "
                       "its working directory. What .dockerignore, or else .gitignore, names is left "
                       "out. A job's document does the same with \"code\": {\"from\": BASE}.",
                   OPTIONS(push_options),
                   .groups = CLI_HAS_NODE | CLI_HAS_QUIET,
                   .args_min = 1,
                   .args_max = 2,
                   .words = CLI_WORD_FILE,
                   EXAMPLES(push_examples) },
    [CLI_IMAGES] = { .name = "images",
                     .usage = "[ls | rm REPOSITORY:TAG ... | prune]",
                     .summary = "list, remove or prune images",
                     .text =
                         "'rm' removes a tag, or with @sha256:... a manifest. 'prune' drops what no "
                         "tag and no run needs any more.",
                     OPTIONS(images_options),
                     .groups = LISTING,
                     .args_max = CLI_POS_MAX,
                     .words = CLI_WORD_LIST,
                     .list = "ls rm prune",
                     .then = "images -q",
                     EXAMPLES(images_examples) },
    [CLI_CACHE] = { .name = "cache",
                    .usage = "[ls [JOB] | rm JOB[/NAME] ...]",
                    .summary = "list or remove the caches that nodes keep for jobs",
                    .text = "Each node has its own caches. SAVES is the time that a cache saves "
                            "per run on that node, once it has been measured. 'rm' removes "
                            "caches on every node; a run that is using one keeps it until it "
                            "ends. An unreachable node keeps its caches: it is reported, and the "
                            "exit code is 1.",
                    .groups = LISTING,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_LIST,
                    .list = "ls rm",
                    .then = "cache ls -q",
                    EXAMPLES(cache_examples) },
    [CLI_NODES] = { .name = "nodes",
                    .usage = "[NODE | activate NODE | rm NODE ...]",
                    .summary = "list nodes, show one, or remove missing ones",
                    .text = "DISK is the disk space that runs and caches may use on a node; HAS "
                            "lists its volumes and devices. Unusable ones are listed below the "
                            "table, with the reason. With NODE, shows that node's processor, "
                            "memory, caches and capabilities.\n"
                            "A node that does not respond stays in the list, and KNOWN shows for "
                            "how long. 'rm' removes it, so that its runs and images get new "
                            "replicas at once and no run waits for it. Otherwise it is removed a "
                            "day after they got new replicas.\n"
                            "A node that starts waits for the nodes that may have newer data. "
                            "'activate' ends that wait. If those nodes have gone on working, runs "
                            "and firings may then be repeated.",
                    .groups = LISTING,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_NODE,
                    EXAMPLES(nodes_examples) },
    [CLI_DRAIN] = { .name = "drain",
                    .usage = "NODE [--keep | --resume]",
                    .summary = "stop (or resume) taking runs on a node",
                    .text = "A draining node accepts no runs from clients or from other nodes. "
                            "Its queued runs move to other nodes, and its running ones continue. "
                            "A restart ends the drain, unless --keep was given.",
                    OPTIONS(drain_options),
                    .args_min = 1,
                    .args_max = 1,
                    .groups = CLI_HAS_NODE,
                    .words = CLI_WORD_NODE,
                    EXAMPLES(drain_examples) },
    [CLI_LEAVE] = { .name = "leave",
                    .usage = "[NODE]",
                    .summary = "take a node out of the cluster",
                    .text = "The node drains, gives its running runs sandbox.grace to finish, "
                            "hands its runs and images over to the other nodes, and exits. Start "
                            "it again to rejoin. With --wait or --deadline the exit code is 0 "
                            "only when nothing depends on the node any more.",
                    OPTIONS(leave_options),
                    .args_max = 1,
                    .groups = CLI_HAS_NODE,
                    .words = CLI_WORD_NODE,
                    EXAMPLES(leave_examples) },
    [CLI_MEMBERS] = { .name = "members",
                      .usage = "",
                      .summary = "list the members as gossip sees them",
                      .text = "Shows each member as the queried node sees it: gossip address, "
                              "state (alive, suspect, dead, left), incarnation, round-trip time of "
                              "probes, and API port. Members that do not run this agent "
                              "(memberlist, Serf) are listed as 'other'.",
                      .groups = LISTING,
                      .args_max = 0,
                      .words = CLI_NO_WORDS,
                      EXAMPLES(members_examples) },
    [CLI_TABLE] = { .name = "table",
                    .usage = "[-t TYPE] [-n N]",
                    .summary = "list the shared table as one node knows it",
                    .text = "Every node has the same rows a few seconds after a write. A node's "
                            "own rows (capability, load, image) disappear with the node. The "
                            "cluster's rows (job, token, secret, schedule) are stored on every "
                            "node's disk. A profile has one row for each node that has measured "
                            "the job. Values of tokens and secrets are never shown. This command "
                            "is for debugging: the format of rows may change.",
                    OPTIONS(table_options),
                    .groups = LISTING,
                    .args_max = 0,
                    .words = CLI_NO_WORDS,
                    EXAMPLES(table_examples) },
    [CLI_TRIGGER] = { .name = "trigger",
                      .usage = "[ls [JOB]] | test|fire TRIGGER [-p FILE] | pause|resume TRIGGER",
                      .summary = "list, test, fire or pause the triggers of jobs",
                      .text = "'ls' lists the \"triggers\" of the jobs' documents: schedules with "
                              "their next time, web hooks, sensors, events, and jobs that follow "
                              "other jobs. TRIGGER is JOB/NAME, or JOB/KIND/NAME if names clash. "
                              "JOB alone means the job's only trigger, or all its triggers for "
                              "'pause' and 'resume'. 'test' says whether an input would fire the "
                              "trigger, with the result of each part of the condition; it starts "
                              "nothing. 'fire' starts a run now, with the input as its payload, "
                              "and prints the run. With --at, or --from and --to, it runs past "
                              "times of a schedule; a TIME without an offset is in its zone. "
                              "'pause' disables the trigger on every node, "
                              "across restarts, until 'resume'; a schedule does not catch up on "
                              "times that it missed meanwhile.",
                      OPTIONS(trigger_options),
                      .groups = LISTING,
                      .args_max = 3,
                      .words = CLI_WORD_LIST,
                      .list = "ls test fire pause resume",
                      .then = "jobs -q",
                      EXAMPLES(trigger_examples) },
    [CLI_SCHEDULE] = { .name = "schedule",
                       .usage = "next JOB",
                       .summary = "show when a job runs next",
                       .text = "The next five times of each of the job's schedules, in UTC and in "
                               "the schedule's own zone.",
                       .groups = TABLE,
                       .args_min = 2,
                       .args_max = 2,
                       .words = CLI_WORD_LIST,
                       .list = "next",
                       .then = "jobs -q",
                       EXAMPLES(schedule_examples) },
    [CLI_HOOK] = { .name = "hook",
                   .usage =
                       "[deliveries [JOB[/HOOK]]] | show|redeliver ID | test JOB/HOOK [-p FILE]",
                   .summary = "list, repeat or test web hook deliveries",
                   .text = "'deliveries' lists the web hook requests that all nodes received in "
                           "the last days, each with its run or the reason why there is none. "
                           "'show' prints one request with its headers (except secrets) and its "
                           "body. 'redeliver' processes it again as if it had just arrived, and "
                           "prints the run.\n"
                           "'test' prints a curl command that sends this body as the hook's "
                           "sender would, signed with the hook's secret and the node's clock. "
                           "It needs the scope admin.",
                   OPTIONS(hook_options),
                   .groups = LISTING,
                   .args_max = CLI_POS_MAX,
                   .words = CLI_WORD_LIST,
                   .list = "deliveries show redeliver test",
                   .then = "jobs -q",
                   EXAMPLES(hook_examples) },
    [CLI_CALLBACK] = { .name = "callback",
                       .usage = "[ls] [-j JOB] [-s STATE] | retry ID ...",
                       .summary = "list call-backs, or send them again",
                       .text = "A call-back reports the end of a run to a URL from the job's "
                               "document (\"callbacks\") or from the header X-Callback-Url. 'ls' "
                               "shows the deliveries of all nodes. 'retry' sends the given ones "
                               "again at once, whatever their state, with the same id and body. A "
                               "receiver that responds with 410 (gone) gets no more call-backs of "
                               "the job (off) until the job is applied again.",
                       OPTIONS(callback_options),
                       .groups = LISTING,
                       .args_max = CLI_POS_MAX,
                       .words = CLI_WORD_LIST,
                       .list = "ls retry",
                       .then = "callback ls -q",
                       EXAMPLES(callback_examples) },
    [CLI_ACKNOWLEDGE] = { .name = "acknowledge",
                          .usage = "JOB ...",
                          .summary = "mark a job's problems as seen, until they happen again",
                          .text = "For what has happened, such as a failed run or a skipped time. "
                                  "The entry stays in 'agent status', but needs no look.",
                          .args_min = 1,
                          .args_max = CLI_POS_MAX,
                          .groups = CLI_HAS_NODE,
                          .words = CLI_WORD_JOB,
                          EXAMPLES(acknowledge_examples) },
    [CLI_NOTIFY] = { .name = "notify",
                     .usage = "[show] | set | rm | test [JOB]",
                     .summary = "send the cluster's problems to a chat",
                     .text =
                         "The default receiver gets a message when a problem of 'agent status' appears, and when it ends. 'set' reads its address from stdin: a web hook of Slack, Discord or Mattermost, or a topic of ntfy. The address is stored as a secret. 'test' sends a sample to it, or to the chat call-backs of a job.",
                     .groups = LISTING,
                     .args_max = 2,
                     .words = CLI_WORD_LIST,
                     .list = "show set rm test",
                     .then = "jobs -q",
                     EXAMPLES(notify_examples) },
    [CLI_AUDIT] = { .name = "audit",
                    .usage = "[TEXT] [--by NAME] [--since TIME]",
                    .summary = "search who did what, on all nodes",
                    .text = "Lists, newest first, every change, every read of a run's payload, "
                            "output or files, and refused requests. TEXT matches a part of the "
                            "request's path, or of what the request created, such as a run's id. "
                            "Needs an admin token.",
                    OPTIONS(audit_options),
                    .groups = LISTING,
                    .args_max = 1,
                    EXAMPLES(audit_examples) },
    [CLI_EVENTS] = { .name = "events",
                     .usage = "[-t PREFIX] [-j JOB] [-n N]",
                     .summary = "follow the node's events",
                     .text = "Prints a line for each event as it happens, or a CloudEvent with -o "
                             "json: runs that the node accepted (agent.run.STATE), their triggers "
                             "(agent.trigger.fired), members (agent.node.joined, failed, left, "
                             "draining, resumed), job documents (agent.job.applied, deleted), job "
                             "profiles (agent.job.profile_updated), call-backs "
                             "(agent.callback.STATE). After a broken connection it resumes where "
                             "it stopped; agent.feed.gap means that some events were lost.",
                     OPTIONS(events_options),
                     .groups = CLI_HAS_NODE | CLI_HAS_FORMAT,
                     .args_max = 0,
                     .words = CLI_NO_WORDS,
                     EXAMPLES(events_examples) },
    [CLI_SECRET] = { .name = "secret",
                     .usage = "set NAME | ls | rm NAME ...",
                     .summary = "set, list or delete secrets",
                     .text =
                         "'set' reads the secret from stdin and stores it unchanged, except "
                         "that a single line of text loses its line break. The secret is "
                         "encrypted with the cluster's key before it is stored or passed on, "
                         "and cannot be read back. To rotate a web hook's secret, give the "
                         "new one and the old ones on separate lines: web hooks accept each "
                         "of them. It needs the scope secrets, and for a registry's login admin.",
                     .groups = LISTING,
                     .args_min = 1,
                     .args_max = CLI_POS_MAX,
                     .words = CLI_WORD_LIST,
                     .list = "set ls rm",
                     .then = "secret ls -q",
                     EXAMPLES(secret_examples) },
    [CLI_TOKEN] = { .name = "token",
                    .usage = "create|new --name NAME --scope SCOPE,... | ls | revoke NAME ...",
                    .summary = "make, list and revoke tokens for the API",
                    .text = "'create' makes a token that is valid on every node of the cluster, "
                            "and prints it once. It cannot be shown again, because nodes store "
                            "only its hash. 'ls' lists the tokens. 'revoke' invalidates tokens: "
                            "at once on the queried node, and within seconds on the others. "
                            "These three need a token with the scope admin.\n"
                            "'new' works without a node: it prints a token and its line for "
                            "auth.tokens_file, which is how a node gets its first admin token. "
                            "--append adds the line to that file. Then send SIGHUP to 'agent "
                            "serve'. Remove the line to revoke the token.\n"
                            "The scopes are as follows. read: see jobs, runs, their outputs, "
                            "nodes and metrics, and pull images. call: only start registered "
                            "jobs. submit: start, cancel and retry runs, including one-off runs "
                            "of any command. apply: create, change and delete jobs. push: push, "
                            "pull and delete images. secrets: set, list and delete secrets. join: "
                            "add a node to the cluster. admin: everything, including drain, prune "
                            "and tokens. No other scope implies another: 'agent submit --wait' "
                            "needs read and submit. A token with a prefix belongs to a tenant: "
                            "it sees and uses only the jobs, secrets, volumes and images whose "
                            "names begin with the prefix, and cannot start one-off runs.\n"
                            "Commands send the token from AGENT_TOKEN or from --token-file, since "
                            "other users can see a command line. "
                            "Registry clients log in with any user name and the token as the "
                            "password.",
                    OPTIONS(token_options),
                    .groups = LISTING,
                    .args_min = 1,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_LIST,
                    .list = "create new ls revoke",
                    .then = "token ls -q",
                    EXAMPLES(token_examples) },
    [CLI_QUOTA] = { .name = "quota",
                    .usage = "[ls | set PREFIX [OPTIONS] | rm PREFIX]",
                    .summary = "limit the combined use of jobs with a name prefix",
                    .text = "A quota applies to all jobs whose names begin with PREFIX, in the "
                            "whole cluster. 'set' replaces the quota: anything that is not given "
                            "is unlimited. 'set' and 'rm' need a token with the scope admin; "
                            "'ls' shows a tenant only its own quota.",
                    OPTIONS(quota_options),
                    .groups = LISTING,
                    .args_max = 2,
                    .words = CLI_WORD_LIST,
                    .list = "ls set rm",
                    .then = "quota ls -q",
                    EXAMPLES(quota_examples) },
    [CLI_SCALE] = { .name = "scale",
                    .usage =
                        "[POOL --max N | POOL --clear-orders | POOL --remove | --exec PROGRAM]",
                    .summary = "show how many machines each pool wants, and order them",
                    .text = "A pool is the nodes with one value of the label pool. Waiting runs "
                            "count for the pool on which they cost least. With --exec, each order "
                            "is stored before PROGRAM runs, and counts against the maximum until "
                            "its machines join. --exec needs the scopes read and submit, and a "
                            "change of a pool needs admin. See manual/scaling.md.",
                    OPTIONS(scale_options),
                    .groups = LISTING,
                    .args_max = 1,
                    EXAMPLES(scale_examples) },
    [CLI_IRON] = { .name = "iron",
                   .usage = "env [--project ID] [--json]",
                   .summary = "point IronWorker's clients at this node",
                   .text = "Prints the variables with which IronWorker's command lines and "
                           "libraries find this node, with the token that 'agent' itself uses. "
                           "Keep the id of a project that you move here: programs have it in "
                           "their web hooks' addresses. See manual/from-ironworker.md.",
                   OPTIONS(iron_options),
                   .groups = CLI_HAS_NODE,
                   .args_min = 1,
                   .args_max = 1,
                   .words = CLI_WORD_LIST,
                   .list = "env",
                   EXAMPLES(iron_examples) },
    [CLI_LOGIN] = { .name = "login",
                    .usage = "NODE [--tls-ca FILE] [--token-file FILE] [--name NAME]",
                    .summary = "save a node's address, authority and token for all commands",
                    .text = "Checks the token with the node, saves address, CA certificates and "
                            "token as a context, and makes that context the current one. If the "
                            "node requires a token and none was given, it is read from the "
                            "terminal without echo, or from stdin. The token is stored in a file "
                            "below ~/.config/agent that only you can read.",
                    OPTIONS(login_options),
                    .args_min = 1,
                    .args_max = 1,
                    EXAMPLES(login_examples) },
    [CLI_CONTEXT] = { .name = "context",
                      .usage = "[ls | use NAME | unset | rm NAME ...]",
                      .summary = "list, choose or forget what 'agent login' saved",
                      .text = "Commands take address, CA and token together from the first of "
                              "these sources: --context; AGENT_ADDR, AGENT_CA and AGENT_TOKEN if "
                              "any of them is set; AGENT_CONTEXT; your running 'agent dev'; "
                              "the current context; "
                              "~/.config/agent/env; for root, the node on this machine. "
                              "If --node names another address, the current "
                              "context's token is sent only if --context names that context. After "
                              "'unset' no context is current. 'rm' only deletes the saved token; "
                              "'agent token revoke' invalidates it.",
                      .groups = CLI_HAS_FORMAT | CLI_HAS_QUIET,
                      .args_max = CLI_POS_MAX,
                      .words = CLI_WORD_LIST,
                      .list = "ls use unset rm",
                      .then = "context -q",
                      EXAMPLES(context_examples) },
    [CLI_INIT] = { .name = "init",
                   .usage = "[--config FILE] [--section.key=value ...]",
                   .summary = "make this machine the first node of a closed cluster",
                   .text =
                       "Makes the cluster's authority, keys and first tokens in the node's data directory, and writes conf.d/cluster.conf with the settings that are given. The node then listens on all addresses, speaks TLS and asks for tokens; its jobs and secrets stay. Prints the line for 'agent join', and an admin token. Restarts the service, if there is one. Needs root.",
                   .groups = CLI_HAS_FORMAT,
                   OPTIONS(init_options),
                   .args_max = 0,
                   .words = CLI_NO_WORDS,
                   EXAMPLES(init_examples) },
    [CLI_JOIN] = { .name = "join",
                   .usage =
                       "ADDRESS --token TOKEN [--fresh] [--config FILE] [--section.key=value ...]",
                   .summary = "make this machine a node of a cluster",
                   .text =
                       "Gets the cluster's keys from the member at ADDRESS (HOST[:PORT] of "
                       "its API, several separated by commas, or exec:PROGRAM), and writes "
                       "conf.d/cluster.conf. The token identifies the cluster's certificate "
                       "authority, so it is never sent to another server. A machine with jobs, secrets or tags of its own is refused if the cluster has some too. Restarts the "
                       "service, if there is one. Needs root. For unattended setup, give "
                       "'agent serve' the variables AGENT_JOIN and AGENT_JOIN_TOKEN instead.",
                   OPTIONS(join_options),
                   .args_min = 1,
                   .args_max = 1,
                   .words = CLI_NO_WORDS,
                   EXAMPLES(join_examples) },
    [CLI_KEY] = { .name = "key",
                  .usage = "show | rotate [--authority]",
                  .summary = "replace the keys of a cluster that 'agent init' made",
                  .text =
                      "'rotate' replaces the gossip key and the key of secrets while runs go on, and returns when all live nodes use the new ones and every secret is sealed anew. A node that is away gets them when it returns. With --authority the authority is replaced too, which shuts out every node that is not there: that rotation waits until each missing node is back or removed.",
                  .groups = CLI_HAS_NODE | CLI_HAS_FORMAT,
                  OPTIONS(key_options),
                  .args_min = 1,
                  .args_max = 1,
                  .words = CLI_WORD_LIST,
                  .list = "show rotate",
                  EXAMPLES(key_examples) },
    [CLI_CA] = { .name = "ca",
                 .usage = "init | issue NAME [ADDRESS ...] | revoke NAME|SERIAL ... | rotate "
                          "[--finish] | show",
                 .summary = "make the cluster's certificates",
                 .text =
                     "A small authority in a directory, for a closed cluster: 'init' makes it, "
                     "'issue' makes a node's key and certificate with its name, its addresses and "
                     "localhost in it, and prints the lines for agent.conf. Certificates are "
                     "ECDSA P-256, for both sides of TLS. Keys are written with mode 0600; files "
                     "are replaced whole, so that running nodes can be pointed at them.\n"
                     "'revoke' puts certificates on the revocation list crl.pem. 'rotate' makes a "
                     "new authority beside the old one, 'rotate --finish' ends the old one's time. "
                     "'show' lists what was issued, and until when it is good.\n"
                     "Keep the directory off the nodes: whoever has ca.key can be any of them.",
                 OPTIONS(ca_options),
                 .args_min = 1,
                 .args_max = CLI_POS_MAX,
                 .words = CLI_WORD_LIST,
                 .list = "init issue revoke rotate show",
                 EXAMPLES(ca_examples) },
    [CLI_KEYGEN] = { .name = "keygen",
                     .usage = "",
                     .summary = "make a random key, for gossip or as a secret",
                     .text =
                         "Prints 32 random bytes in base64, as the keygen of Serf and memberlist "
                         "does. To change the key of a running cluster, add the new one as a "
                         "second line of gossip.key_file everywhere, then make it the first "
                         "line everywhere, then take the old one away.",
                     EXAMPLES(keygen_examples) },
    [CLI_BACKUP] = { .name = "backup",
                     .usage =
                         "FILE [--cluster --key-to FILE | [--config FILE] [--section.key=value ...]]",
                     .summary = "write this node's data, or the cluster's, to one file",
                     .text =
                         "Saves job documents, images, token hashes, encrypted secrets, profiles, and "
                         "runs with their payloads and finished outputs. Each database is a "
                         "consistent snapshot. FILE is a tar archive with a checksum, mode "
                         "0600; an existing file is never replaced. The secrets cannot be "
                         "decrypted without secrets.key_file: keep that file, or include it "
                         "with --keys and protect FILE like the key. If secrets.key_file is "
                         "not set, FILE always contains the node's own key and needs the same "
                         "protection.\n"
                         "With --cluster and an admin token, saves the cluster's job "
                         "documents, tags with their images, encrypted secrets, token hashes, "
                         "quotas, maximums of pools and pauses through any node. Runs are not included. An image "
                         "that no node can supply is reported and left out, and the exit code "
                         "is 1. It is also 1 if neither --key-to nor --no-key is given.\n"
                         "Either backup names the secrets that its key does not open, and then exits with 1.",
                     .groups = CLI_HAS_NODE | CLI_HAS_QUIET,
                     OPTIONS(backup_options),
                     .args_min = 1,
                     .args_max = CLI_POS_MAX,
                     .words = CLI_WORD_FILE,
                     EXAMPLES(backup_examples) },
    [CLI_RESTORE] = { .name = "restore",
                      .usage =
                          "FILE [--secrets-key FILE | [--config FILE] [--section.key=value ...]]",
                      .summary = "restore a backup of a node, or of a cluster",
                      .text =
                          "Verifies all of FILE, then unpacks it for node.user. node.data_dir "
                          "must be missing or empty, so first stop the node and move its data "
                          "away. The node then gets newer data from the cluster automatically. "
                          "Never run two nodes with the same name.\n"
                          "A backup of a cluster can be restored into any running cluster, "
                          "with an admin token. Everything is checked first and then written; "
                          "nothing is deleted. Secrets that the cluster has changed stay, and tokens are "
                          "restored only with --tokens. Without the key of the secrets all else is "
                          "restored, and the exit code is 1. The jobs' schedules "
                          "are paused, because the old cluster may still run them; -q prints "
                          "only their names.",
                      .groups = CLI_HAS_NODE | CLI_HAS_QUIET,
                      OPTIONS(restore_options),
                      .args_min = 1,
                      .args_max = CLI_POS_MAX,
                      .words = CLI_WORD_FILE,
                      EXAMPLES(restore_examples) },
    [CLI_DOCTOR] = { .name = "doctor",
                     .usage = "[--config FILE] [--section.key=value ...]",
                     .summary = "say what this machine can and cannot do",
                     .text =
                         "Probes the kernel, cgroups, file systems, clock, disk and settings of "
                         "this machine, and says for each thing that is missing what is lost "
                         "without it and how to get it. Changes nothing. Exit code 1 when a run "
                         "could not work here.",
                     OPTIONS(doctor_options),
                     EXAMPLES(doctor_examples) },
    [CLI_CONFIG] = { .name = "config",
                     .usage = "example | check [FILE] [--section.key=value ...]",
                     .summary = "print an example agent.conf, or check one",
                     .text =
                         "'check' reads FILE as 'agent serve' would and prints the first mistake "
                         "with its line.",
                     .args_min = 1,
                     .args_max = 2,
                     .words = CLI_WORD_FILE,
                     .list = "example check",
                     EXAMPLES(config_examples) },
    [CLI_COMPLETION] = { .name = "completion",
                         .usage = "bash|zsh|fish",
                         .summary = "print a completion script for a shell",
                         .text =
                             "Commands and options are completed from the same table as this help; "
                             "jobs and runs by asking the node.",
                         .args_min = 1,
                         .args_max = 1,
                         .words = CLI_WORD_LIST,
                         .list = "bash zsh fish",
                         EXAMPLES(completion_examples) },
    [CLI_VERSION] = { .name = "version",
                      .usage = "[--deps]",
                      .summary = "print the version of this binary",
                      .text = "The same as 'agent --version'.",
                      OPTIONS(version_options),
                      EXAMPLES(version_examples) },
    [CLI_HELP] = { .name = "help",
                   .usage = "[COMMAND] [--man | --man-conf | --job-schema]",
                   .summary = "show help",
                   .text = "The manual pages are made from the same text.",
                   OPTIONS(help_options),
                   .args_max = CLI_POS_MAX, /* allows `agent help token new` */
                   .words = CLI_WORD_LIST,
                   .list = "",
                   EXAMPLES(help_examples) },
};
