/* The one table of commands: help, completion and agent(8) come from it. */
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
    [CLI_STATUS] = { .name = "status",
                     .usage = "[--watch] [-o json]",
                     .summary = "show what needs a look, then nodes and jobs",
                     .text =
                         "First comes what needs a look: nodes that do not answer, runs and images "
                         "with too few replicas, schedules whose runs are refused, the nodes' "
                         "warnings, and the jobs of the last ten failures. A failure counts for "
                         "an hour, and beyond that until its job has a newer run.\n"
                         "Then come the cluster, its nodes, its jobs with their "
                         "counts, and the runs that failed last. CAN names what a processor can "
                         "do that others may not: aes, sha, avx2, avx512, and rdt where cache and "
                         "memory bandwidth of a run are seen; 'agent nodes NODE' has all of it. "
                         "Other nodes are shown as the shared table knows them, KNOWN is how old "
                         "that may be; nobody is asked, so a dead node is not waited for.",
                     OPTIONS(status_options),
                     .groups = TABLE,
                     EXAMPLES(status_examples) },
    [CLI_SUBMIT] = { .name = "submit",
                     .usage = "JOB|IMAGE [options] [[--] ARG ...]",
                     .summary = "start a run of a job or of an image",
                     .text =
                         "A name with '/', ':' or '@' is an image, any other a job. The words "
                         "behind an image, or behind '--', replace its Cmd; its Entrypoint stays. "
                         "Behind a job they follow the command of its document. Options "
                         "marked 'image' describe a one-off run of an image; a job says these "
                         "things in its document. The others count for this one run; with a token "
                         "that may only submit, as far as the job's \"callers\" lets them.\n"
                         "Without --wait the run's id is printed. A file on stdin (agent submit JOB < "
                         "FILE) or a pipeline (COMMAND | agent submit JOB) is the payload. The list "
                         "of a loop, a script on stdin and a pipe into sudo are left alone; "
                         "'-p -' reads stdin in any case.\n"
                         "With --wait whatever is on stdin is the payload, unless it is a terminal, "
                         "and the run's stdout and stderr come out as they are. Ctrl-C cancels the "
                         "run, a second one leaves at once. --payload and --data go before stdin.\n"
                         "Exit code with --wait: the run's own; 124 timed out, 125 the agent's side "
                         "failed, 126 not executable, 127 not found, 128+n ended by signal n.",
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
                   .usage = "[-j JOB] [-s STATE,...] [-n N]",
                   .summary = "list runs, newest first",
                   .text =
                       "Wherever a command takes a RUN: 'last' for the newest of all, a job's or an "
                       "image's name for its newest one, an id, or the beginning or the end of an "
                       "id (at least 4 characters, any case, unique among the newest 1,000).",
                   OPTIONS(runs_options),
                   .groups = LISTING,
                   EXAMPLES(runs_examples) },
    [CLI_BATCHES] = { .name = "batches",
                      .usage = "[-j JOB] [-s STATE,...] [-n N]",
                      .summary = "list batches, newest first, and how far they are",
                      .text =
                          "A batch is what 'agent submit --each' makes: many runs of a job. Where "
                          "a command takes a RUN, a batch may stand: cancel, retry (what did not "
                          "succeed), output (of all runs, in the order of their lines), logs, inspect; pause and resume take its whole id.",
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
                   .usage = "[-f] [--stdout | --stderr | --both] [-n N] RUN|WORKER",
                   .summary = "print what a run wrote to stderr, or to both",
                   .text =
                       "The log is a run's stderr: the first and the last half of "
                       "sandbox.log_bytes are kept. 'agent output' prints stdout.\n"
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
                     .text = "stdout is the result of a run, kept whole and unchanged.",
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
                            "outside of DIR.",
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
                          "A run: state and reason, times, limits, what it used. A job: its "
                          "document, as the node understands it. A worker: its state, runs and memory, or why it ended.",
                      .groups = TABLE,
                      .args_min = 1,
                      .args_max = 1,
                      .words = CLI_WORD_RUN,
                      OPTIONS(inspect_options),
                      EXAMPLES(inspect_examples) },
    [CLI_EXPLAIN] = { .name = "explain",
                      .usage = "RUN | --job JOB",
                      .summary = "say why a run went where it went",
                      .text =
                          "Every node that came into question: expected wait, cold start (~: not "
                          "measured there yet), the time that was reckoned with and the learned one with its spread, "
                          "runs on such nodes, health, age of what was known; what was ruled "
                          "out and why. Basis: learned, explore (it may be better there than "
                          "we know), require, prefer, local (as good as any), wait.\n"
                          "For a job with a worker, VERDICT also says whether one is idle there, or how long a run would wait for one (~: the node has not measured that itself).",
                      OPTIONS(explain_options),
                      .groups = TABLE,
                      .args_max = 1,
                      .words = CLI_WORD_RUN,
                      EXAMPLES(explain_examples) },
    [CLI_PROFILE] = { .name = "profile",
                      .usage = "[JOB]",
                      .summary = "show what was learned about a job from its runs",
                      .text = "Shows the job's expected run time and its spread for each node "
                              "class, its use of CPU, memory and I/O, and the limits that the next "
                              "run gets. For one-off runs, give the image's name.",
                      .groups = LISTING,
                      .args_max = 1,
                      .words = CLI_WORD_JOB,
                      EXAMPLES(profile_examples) },
    [CLI_ADVISE] = { .name = "advise",
                     .usage = "",
                     .summary = "show what the jobs cost on each node class",
                     .text = "From this cluster's own runs: processor time at equal size, its cost "
                             "by the setting node.price, which class to add or retire, and which "
                             "jobs ask for far more than they use. Ranges are 95 % intervals. What "
                             "the runs do not show clearly is left out.",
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
    [CLI_CANCEL] = { .name = "cancel",
                     .usage = "RUN ... | --all -j JOB",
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
                    .usage = "[--current] [--new] RUN ...",
                    .summary = "run finished runs again",
                    .text =
                        "Only a run that has ended can be tried again, and none that "
                        "succeeded. --new makes a new run of any, with the same payload and "
                        "document.\n"
                        "A retry keeps the run's revision and image. With --current it gets the job as it is now, and keeps its payload and its own options.",
                    OPTIONS(retry_options),
                    .groups = LISTING,
                    .args_min = 1,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_RUN,
                    EXAMPLES(retry_examples) },
    [CLI_DEBUG] = { .name = "debug",
                    .usage = "[--current] RUN [-- COMMAND ...]",
                    .summary = "open a shell in a new sandbox of a run",
                    .text =
                        "The sandbox has the run's image, payload, variables, secrets, mounts and limits. Nobody enters the run itself. Mounts and the network are real.\n"
                        "On a terminal the command gets a terminal; otherwise stdin, stdout and stderr are passed on. The exit code is the command's. It needs the scope apply, and is audited. It starts no job that comes after, and no call-back.",
                    OPTIONS(debug_options),
                    .groups = CLI_HAS_NODE,
                    .args_min = 1,
                    .args_max = 1,
                    .rest = true,
                    .words = CLI_WORD_RUN,
                    EXAMPLES(debug_examples) },
    [CLI_PAUSE] = { .name = "pause",
                    .usage = "JOB|BATCH ... [--triggers]",
                    .summary = "hold a job's queue: its runs are taken in and wait",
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
                    .usage = "-f FILE ...",
                    .summary = "create or change jobs from JSON or YAML documents",
                    .text =
                        "FILE holds one document, an array of them, or several one after another; "
                        "each needs a \"name\". It is JSON, in which comments and a last comma may "
                        "stand, or YAML 1.2. All are checked before the first is put in force. A "
                        "revision is added only when something changed. What a run would lack now "
                        "(its image, a secret, a node for it) is a warning.",
                    OPTIONS(apply_options),
                    .groups = TABLE,
                    .args_max = CLI_POS_MAX,
                    .words = CLI_WORD_FILE,
                    EXAMPLES(apply_examples) },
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
                    .usage = "[NODE | rm NODE ...]",
                    .summary = "list nodes, show one, or remove missing ones",
                    .text =
                        "DISK is what runs and caches may take of a node's disk; HAS names its "
                        "volumes and devices. What is out stands below the table, with the reason. "
                        "One node is shown with its processor, memory, caches and capabilities.\n"
                        "A node that does not answer stays in the list, and KNOWN is how long it has been away. "
                        "'rm' removes it, so that its runs and images get new replicas at once and no run waits for it. "
                        "Otherwise it goes a day after they have got them.",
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
                      .summary = "list, test, set off, pause what sets jobs off",
                      .text =
                          "'ls': schedules with their next time, web hooks, sensors, events, and "
                          "jobs after jobs, as the documents of the jobs say (\"triggers\"). "
                          "TRIGGER is JOB/NAME, or JOB/KIND/NAME where names are the same; JOB "
                          "alone is its only one, for 'pause' and 'resume' all of them. 'test' says "
                          "whether an input would set it off, and what each part of the condition "
                          "met; it starts nothing. 'fire' sets it off "
                          "now, with the input as the run's payload, and prints the run. 'pause' "
                          "holds it on every node, over restarts, until 'resume'; what a schedule "
                          "missed meanwhile is not made up for.",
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
                   .summary = "list what came to web hooks, send it again, test them",
                   .text =
                       "'deliveries' lists what came to the web hooks of all nodes in the last "
                       "days, with its run or the reason why there is none. 'show' prints one "
                       "with its headers, but for secrets, and its body; 'redeliver' takes it as "
                       "if it came once more now, and prints the run.\n"
                       "'test' prints the curl command that does what the hook's sender would do "
                       "with this body, signed with the hook's secret and the node's clock. Needs "
                       "the scope admin.",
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
    [CLI_AUDIT] = { .name = "audit",
                    .usage = "[TEXT] [--by NAME] [--since TIME]",
                    .summary = "search who did what, on all nodes",
                    .text =
                        "Every change, every read of a run's payload, output or files, and refusals; "
                        "the newest first. TEXT is a part of the request's path, or of what it made, "
                        "such as a run's id. Needs an admin token.",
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
                         "'set' reads the secret from stdin and keeps its bytes; only a single "
                         "line of text loses its line break. It is sealed under the cluster's key before it goes anywhere, "
                         "and nobody can read it back. Several lines: the new one and those "
                         "that are being replaced; web hooks accept each.",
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
                    .text =
                        "'create' makes a token that every node of the cluster knows, and prints "
                        "it, once: nobody can get it back, for nodes keep its hash. 'ls' shows what "
                        "there is, 'revoke' ends some: at once on the node that is asked, within "
                        "seconds on the others. These need a token with the scope admin.\n"
                        "'new' asks no node: it prints a token and the line for auth.tokens_file, "
                        "which is where a node's first admin token comes from; --append adds it "
                        "there. Send SIGHUP to 'agent serve' then; take the line away again to "
                        "revoke the token.\n"
                        "read: see jobs, runs, their outputs, nodes and metrics, and pull images. "
                        "call: only start registered jobs. submit: start, cancel and retry runs, also "
                        "one-off runs of any command. apply: create, change and delete "
                        "jobs. push: push, pull and delete images. admin: everything, also drain, "
                        "prune and tokens. No other scope implies another: 'agent submit --wait' "
                        "needs read and submit. A token with a prefix is a tenant's: it sees and "
                        "uses the jobs, secrets, volumes and images whose names begin so, and no "
                        "others. It starts no one-off runs.\n"
                        "Commands show the token in AGENT_TOKEN or in the file of --token-file; it "
                        "is never taken from a command line, where others can see it. Clients of "
                        "the registry log in with any user name and the token as the password.",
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
                    .text =
                        "A quota counts for all jobs whose names begin with PREFIX, in the whole "
                        "cluster. 'set' replaces the quota: what it does not name has no limit. "
                        "'set' and 'rm' need a token with the scope admin; 'ls' shows a tenant "
                        "its own.",
                    OPTIONS(quota_options),
                    .groups = LISTING,
                    .args_max = 2,
                    .words = CLI_WORD_LIST,
                    .list = "ls set rm",
                    .then = "quota ls -q",
                    EXAMPLES(quota_examples) },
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
                    .text =
                        "Asks the node whether it takes the token, saves all three as a context, "
                        "and makes that the current one. When the node wants a token and none was "
                        "given, it is read from the terminal unseen, or from stdin. The token "
                        "stands in a file below ~/.config/agent that only you can read.",
                    OPTIONS(login_options),
                    .args_min = 1,
                    .args_max = 1,
                    EXAMPLES(login_examples) },
    [CLI_CONTEXT] = { .name = "context",
                      .usage = "[ls | use NAME | unset | rm NAME ...]",
                      .summary = "list, choose or forget what 'agent login' saved",
                      .text = "Commands take address, CA and token together from the first of "
                              "these sources: --context; AGENT_ADDR, AGENT_CA and AGENT_TOKEN if "
                              "any of them is set; AGENT_CONTEXT; the current context; "
                              "~/.config/agent/env. If --node names another address, the current "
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
                   .usage = "ADDRESS --token TOKEN [--config FILE] [--section.key=value ...]",
                   .summary = "make this machine a node of a cluster",
                   .text =
                       "Gets the cluster's keys from the member at ADDRESS (HOST[:PORT] of its API, several with commas, or exec:PROGRAM), and writes conf.d/cluster.conf. The token names the cluster's authority, so no other server gets to see it. Restarts the service, if there is one. Needs root. Where nobody logs in, give 'agent serve' the variables AGENT_JOIN and AGENT_JOIN_TOKEN.",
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
                     .summary = "make a key for gossip",
                     .text =
                         "Prints 32 random bytes in base64, as the keygen of Serf and memberlist "
                         "does. To change the key of a running cluster, add the new one as a "
                         "second line of gossip.key_file everywhere, then make it the first "
                         "line everywhere, then take the old one away.",
                     EXAMPLES(keygen_examples) },
    [CLI_BACKUP] = { .name = "backup",
                     .usage = "FILE [--cluster | [--config FILE] [--section.key=value ...]]",
                     .summary = "write this node's data, or the cluster's, to one file",
                     .text =
                         "Job documents, tokens' hashes, secrets (sealed), profiles, runs with "
                         "their payloads and ended outputs; each database as of one moment. FILE "
                         "is a tar archive with a checksum, mode 0600; one that exists is never "
                         "replaced. Without secrets.key_file nobody can open the secrets: keep "
                         "it, or take it along with --keys, which makes FILE as precious. So is "
                         "FILE where that is not set: the node's own key is in its data.\n"
                         "With --cluster any node is asked, with an admin token, for the cluster's "
                         "job documents, tags with their images, secrets (sealed), tokens' hashes, "
                         "quotas and pauses; not for runs. An image that no node can supply is "
                         "named and left out, and the exit code is 1.",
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
                          "Checks all of FILE, then unpacks it for node.user. node.data_dir has "
                          "to be missing or empty, so the node stopped and its data moved away. "
                          "What the cluster has that is newer comes by itself. Never let two nodes "
                          "of one name run.\n"
                          "A backup of a cluster goes into any running cluster, with an admin "
                          "token. Everything is checked first, then written anew; nothing is "
                          "deleted, and tokens that exist stay. The jobs' schedules are paused, "
                          "as the old cluster may still run them; -q prints only their names.",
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
                   .usage = "[COMMAND] [--man | --man-conf]",
                   .summary = "show help",
                   .text = "The manual pages are made from the same text.",
                   OPTIONS(help_options),
                   .args_max = CLI_POS_MAX, /* allows `agent help token new` */
                   .words = CLI_WORD_LIST,
                   .list = "",
                   EXAMPLES(help_examples) },
};
