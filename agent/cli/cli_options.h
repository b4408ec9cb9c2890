/* cli_options - the options and examples of each command. Only cli_commands.c includes this file.
 */
#ifndef AGENT_CLI_CLI_OPTIONS_H
#define AGENT_CLI_CLI_OPTIONS_H

#include "agent/cli/cli_internal.h"
#include "common/limits.h"

static const struct cli_option serve_options[] = {
    { "config", 'c', "FILE", false,
      "read agent.conf from FILE (default: this machine's, usually "
      "/etc/agent/agent.conf; none with --node.data_dir)" },
};
static const struct cli_example serve_examples[] = {
    { "agent serve --config /etc/agent/agent.conf", "as the systemd unit does it" },
    { "agent serve -c b.conf --gossip.join=127.0.0.1:7946",
      "a second node: b.conf gives it a name, a directory and ports of its own" },
};

static const struct cli_example dev_examples[] = {
    { "agent dev", "then, in another terminal: agent apply -f job.yaml" },
    { "agent dev --log.level=info", "also print the node's log" },
};

static const struct cli_option status_options[] = {
    { "watch", 'w', NULL, false, "refresh every two seconds, until q or Ctrl-C" },
};
static const struct cli_example status_examples[] = {
    { "agent status", "nodes, jobs and the last failures" },
    { "agent status --watch", "the same, as it changes" },
    { "agent status -o json | jq .runs", "the same, for scripts" },
};

#define LIMIT_OPTION(type, member, field, letter, value, help, ...) \
    { field, letter, value, false, help },
#define NO_OPTION(...)

static const struct cli_option submit_options[] = {
    { "wait", 'w', NULL, false,
      "wait for the end: stdin is the payload, stdout and stderr are the run's" },
    { "pipeline", 0, NULL, false,
      "with --wait: also wait for the steps that follow, and print the last ones' outputs" },
    { "to", 0, "DIR", false,
      "with --wait: if the run succeeds, unpack its files into DIR, as 'agent files' does" },
    { "detach", 0, NULL, false, "print the run's id at once (the default)" },
    { "payload", 'p', "FILE", false, "send FILE as the payload ('-': stdin)" },
    { "data", 'd', "TEXT|@FILE", false, "send TEXT, or FILE's content, as the payload" },
    { "payload-name", 0, "NAME", false, "the payload's file name (default: that of FILE)" },
    { "payload-type", 0, "MEDIA-TYPE", false, "the payload's Content-Type: text/csv" },
    { "each", 0, NULL, false, "a run for each line of stdin, or of --payload" },
    { "count", 0, "N", false, "N runs, which find their number in AGENT_INDEX" },
    { "concurrency", 'j', "N", false, "with --each or --count: run at most N at a time" },
    { "stop-after", 0, "N", false,
      "with --each or --count: start no more runs after N have failed" },
    { "then", 0, "JOB", false, "with --each or --count: start JOB when all runs have succeeded" },
    { "as-ended", 0, NULL, false,
      "with a batch and --wait: print results as they end, not in input order" },
    { "tag", 0, NULL, false,
      "with a batch and --wait: prefix each output line with the run's input line and a tab" },
    { "idempotency-key", 0, "KEY", false,
      "create only one run, however often the command is repeated with this KEY" },
    { "progress", 0, "WHEN", false, "auto (default: on a terminal), always, or never" },
    { "env", 'e', "KEY[=VALUE]", true,
      "an environment variable; without a value, yours if it is set" },
    LIMITS(LIMIT_OPTION, NO_OPTION) /* an option for each limit in common/limits.h */
    { "no-init", 0, NULL, false, "image: its program is process 1, instead of the agent's init" },
    { "egress", 0, "RULE", true,
      "image: with network nat, a destination that the run may reach: example.org:443" },
    { "retries", 0, "N", false,
      "image: how many times a failed run is retried; 0: never (a step's default); auto: only "
      "after a lost node, a lack of memory or the like" },
    { "retry-delay", 0, "TIME", false, "image: delay before the first retry" },
    { "label", 'l', "KEY=VALUE", true, "a label" },
    { "require", 0, "WHAT", true, "a capability or label=value that the node must have" },
    { "priority", 0, "N", false, "0 to 100, higher runs first" },
    { "size", 0, "SIZE", false, "the real input's size, if the payload only refers to it: 3GiB" },
    { "delay", 0, "TIME", false, "start after this delay: 10m; up to 90 days" },
    { "at", 0, "TIME", false, "begin at this time: 2027-01-01T08:00Z" },
    { "entrypoint", 0, "PROGRAM", false, "image: run this instead of the image's entrypoint" },
    { "workdir", 'C', "DIR", false, "image: working directory" },
    { "volume", 0, "NAME:DIR", true, "image: mount the nodes' volume NAME at DIR" },
    { "step", 0, "NAME", false,
      "image: a workflow's step, learned under NAME; runs in this directory, and waits" },
    { "target", 0, "FILE", false, "with --step: rename this file if Ctrl-C leaves it unfinished" },
    { "user", 'u', "USER[:GROUP]", false, "image: user, by name or number" },
    { "hostname", 0, "NAME", false, "image: the host name inside the sandbox" },
    { "files", 0, "DIR", false,
      "image: keep the files that the run leaves in DIR ('agent files')" },
};
static const struct cli_example submit_examples[] = {
    { "agent submit encrypt --wait < file > file.enc", "a job as a filter" },
    { "agent submit encrypt < file", "print the run's id without waiting" },
    { "agent submit resize -e Q=9 -t 5m -p a.jpg -- -w 800", "this run with its own arguments" },
    { "agent submit report --delay 10m", "in ten minutes" },
    { "seq 1000 | agent submit --each resize --wait", "a run for each line; results in order" },
    { "ls *.jpg | agent submit --each resize -- {} -w 800",
      "each line replaces {} in the arguments" },
    { "agent submit team/tools:1 --wait -- sha256sum < file", "one run of an image" },
    { "agent submit --step sort --volume flow:/srv/flow tools:1 -- sort -o b a",
      "a workflow's step" },
};

static const struct cli_option jobs_options[] = {
    { "label", 'l', "KEY[=VALUE]", true, "only jobs with this label" },
    { "limit", 'n', "N", false, "at most N (default: all)" },
};
static const struct cli_example jobs_examples[] = {
    { "agent jobs", "all jobs" },
    { "agent jobs rm encrypt", "delete a job; its runs are kept" },
};

/* clang-format off */
#define RUN_FILTER_OPTIONS \
    { "until", 0, "TIME", false, "only runs accepted before" }, \
    { "state", 's', "STATE,...", false, \
      "only these: queued, placed, preparing, running, succeeded, failed, timed_out, cancelled, lost" }, \
    { "batch", 0, "BATCH|any", false, \
      "only runs of this batch; any: also list the runs of all batches" }, \
    { "on", 0, "NODE", false, "only runs whose last attempt is or was on this node" }, \
    { "trigger", 0, "KIND|NAME", false, \
      "only runs started by api, schedule, hook, ..., or by this trigger" }, \
    { "reason", 0, "REASON", false, \
      "ended by exit, signal, oom, timeout, image, node_lost, ..." }, \
    { "label", 'l', "KEY[=VALUE]", true, "only runs with this label" }, \
    { "parent", 0, "RUN", false, "only runs that this one caused" }, \
    { "pipeline", 0, "RUN", false, "only the steps of this run's pipeline" }, \
    { "id", 0, "START", false, "only runs whose id begins with START" }
/* clang-format on */
static const struct cli_option runs_options[] = {
    { "job", 'j', "JOB", false, "only runs of this job" },
    { "since", 0, "TIME", false, "accepted since: 1h, 2027-01-01, 2027-01-01T08:00:00Z" },
    RUN_FILTER_OPTIONS,
    { "count", 0, NULL, false, "count them by state instead; with -q: one number" },
    { "limit", 'n', "N", false, "at most N, newest first (default 20; 0: all)" },
};
static const struct cli_option batches_options[] = {
    { "job", 'j', "JOB", false, "only of this job" },
    { "state", 's', "STATE,...", false,
      "only these: queued, running, succeeded, failed, cancelled" },
    { "limit", 'n', "N", false, "at most N, newest first (default 50)" },
};
static const struct cli_example batches_examples[] = {
    { "agent batches", "show their progress" },
    { "agent runs --batch 7QK2 -s failed", "the failed runs of one batch" },
    { "agent retry 7QK2", "retry those runs" },
};

static const struct cli_example runs_examples[] = {
    { "agent runs", "the newest 20" },
    { "agent runs -s failed,timed_out,lost -n 0", "all runs that failed, timed out or were lost" },
    { "agent runs --on b --since 1h --reason oom --count",
      "count the runs that ran out of memory on node b" },
    { "agent runs -q -n 0 -s queued --until 1h | xargs agent cancel",
      "cancel runs that have been queued for over an hour" },
};

static const struct cli_option failed_options[] = {
    { "job", 'j', "JOB", false, "only runs of this job" },
    { "all", 0, NULL, false, "retry: all of them" },
    { "current", 0, NULL, false, "retry: with the job's current revision and image" },
    { "limit", 'n', "N", false, "ls: at most N, newest first (default 20; 0: all)" },
};
static const struct cli_example failed_examples[] = {
    { "agent failed", "what failed for good" },
    { "agent failed retry --all --current -j encrypt", "after a fix to the job" },
};

static const struct cli_option workers_options[] = {
    { "all", 'a', NULL, false, "also list workers that ended recently" },
    { "on", 0, "NODE", false, "only those on this node" },
};
static const struct cli_example workers_examples[] = {
    { "agent workers thumb", "the workers of one job" },
    { "agent workers -q thumb | xargs agent workers stop", "its next run gets a fresh one" },
};

static const struct cli_option logs_options[] = {
    { "follow", 'f', NULL, false, "go on until the run ends" },
    { "stdout", 0, NULL, false, "the run's stdout" },
    { "stderr", 0, NULL, false, "the run's stderr (the default)" },
    { "both", 'b', NULL, false, "both, by time" },
    { "times", 't', NULL, false, "begin each line with the time at which it was written" },
    { "tail", 'n', "N", false, "only the last N lines" },
    { "since", 0, "TIME", false, "only lines newer than this: 10m, or 2026-11-23T08:00:00Z" },
    { "attempt", 0, "N", false, "of this attempt (default: the last)" },
    { "all", 'a', NULL, false, "all runs of JOB; --since and the options below select them" },
    RUN_FILTER_OPTIONS,
    { "limit", 0, "N", false, "only the newest N runs" },
};
static const struct cli_example logs_examples[] = {
    { "agent logs last", "the newest run" },
    { "agent logs -f encrypt", "the newest run of a job, live" },
    { "agent logs orders --all --since 7d | grep 4711", "search a week of a job's logs" },
    { "agent logs --both -n 50 7QK2", "a run by the end of its id" },
};

static const struct cli_option output_options[] = {
    { "follow", 'f', NULL, false, "go on until the run ends" },
    { "attempt", 0, "N", false, "of this attempt (default: the last)" },
};
static const struct cli_example payload_examples[] = {
    { "agent payload resize | file -", "the newest run of the job" },
};
static const struct cli_example output_examples[] = {
    { "agent output 7QK2 > file.enc", "the result of a run" },
};

static const struct cli_option files_options[] = {
    { "tar", 0, NULL, false, "print all of them as a tar file" },
    { "to", 0, "DIR", false, "unpack all of them into DIR, which is made when it is missing" },
    { "attempt", 0, "N", false, "of this attempt (default: the last)" },
};
static const struct cli_example files_examples[] = {
    { "agent files render", "what the job's newest run left" },
    { "agent files 7QK2 frames/1.png > 1.png", "one file" },
    { "agent files 7QK2 --to results", "all of them" },
};

static const struct cli_example cache_examples[] = {
    { "agent cache ls", "the caches of all nodes" },
    { "agent cache rm build/pip", "the next runs begin with an empty one" },
};

static const struct cli_option inspect_options[] = {
    { "revision", 0, "N", false, "show this revision of a job" },
    { "tree", 0, NULL, false,
      "show only the run's chain: its root cause and all runs that followed" },
};
static const struct cli_example inspect_examples[] = {
    { "agent inspect 7QK2", "one run: times, limits, resources" },
    { "agent inspect encrypt -o json", "one job's document" },
};

static const struct cli_option explain_options[] = {
    { "job", 'j', "JOB", false, "where a run of this job would go now" },
};
static const struct cli_example explain_examples[] = {
    { "agent explain 7QK2", "why this run was placed on its node" },
    { "agent explain --job encrypt", "where the next one would go" },
};
static const struct cli_example profile_examples[] = {
    { "agent profile", "all jobs" },
    { "agent profile encrypt", "one job: its time by node class, its memory, its limits" },
};
static const struct cli_option history_options[] = {
    { "since", 0, "TIME", false, "from when on: 7d, 2027-01-01 (default 24h; 90d at most)" },
    { "step", 0, "TIME", false, "the time that each line covers, a multiple of 15m" },
};
static const struct cli_example history_examples[] = {
    { "agent history --step 1h", "the last day, hour by hour" },
    { "agent history --since 30d --step 1d", "the last month" },
};
static const struct cli_example advise_examples[] = {
    { "agent advise", "costs by node class, and what to change" },
    { "agent advise -o json", "the same with all figures" },
};
static const struct cli_option top_options[] = {
    { "once", '1', NULL, false, "print once and end (the default without a terminal)" },
};
static const struct cli_example top_examples[] = {
    { "agent top", "nodes and running runs, every two seconds, until q or Ctrl-C" },
};

static const struct cli_option retry_options[] = {
    { "current", 0, NULL, false, "with the job's current revision and image" },
    { "new", 0, NULL, false, "create a new run; also works for a run that succeeded" },
    { "pipeline", 0, NULL, false,
      "continue the run's pipeline from the steps that did not succeed" },
};
static const struct cli_option debug_options[] = {
    { "current", 0, NULL, false, "with the job's current revision and image" },
};
static const struct cli_example debug_examples[] = {
    { "agent debug 7QK2", "a shell with that run's payload in $PAYLOAD_FILE" },
    { "agent debug --current report -- python3 -m pdb main.py", "try a fix on the last input" },
};
static const struct cli_option pause_options[] = {
    { "triggers", 0, NULL, false, "also pause or resume the job's triggers" },
};
static const struct cli_example pause_examples[] = {
    { "agent pause resize", "until 'agent resume resize'" },
    { "agent pause --triggers report", "no run begins, and no schedule adds one" },
};
static const struct cli_example resume_examples[] = {
    { "agent resume resize", "queued runs start now" },
};
static const struct cli_option wait_options[] = {
    { "pipeline", 0, NULL, false, "wait for all steps of the run's pipeline" },
    { "progress", 0, "WHEN", false, "auto (default: on a terminal), always, or never" },
};
static const struct cli_example wait_examples[] = {
    { "agent wait 7QK2 > file.enc", "the output and the exit code of a run" },
    { "agent wait --pipeline split", "the pipeline of the job's newest run" },
};
static const struct cli_option cancel_options[] = {
    { "pipeline", 0, NULL, false,
      "all steps of the run's pipeline, and the runs that they submitted" },
    { "all", 0, NULL, false, "all runs and batches of a job, on all nodes" },
    { "job", 'j', "JOB", false, "with --all: the job whose runs are cancelled" },
    { "state", 's', "queued", false,
      "with --all: 'queued' cancels only runs that have not started" },
};
static const struct cli_example cancel_examples[] = {
    { "agent cancel 7QK2", "stop signal, then SIGKILL after the job's grace time" },
    { "agent cancel --all -j encrypt -s queued", "cancel the job's queued runs" },
};
static const struct cli_example retry_examples[] = {
    { "agent retry 7QK2", "run it again with the same payload" },
    { "agent retry --current 7QK2", "the same, after a fix to the job or its image" },
};

static const struct cli_option apply_options[] = {
    { "file", 'f', "FILE", true, "a file of documents, or a directory ('-': stdin)" },
    { "exclude", 0, "PATTERN", true, "in a directory, skip files and folders that match" },
    { "label", 'l', "KEY=VALUE", true, "a label that every document must have" },
    { "prune", 0, NULL, false, "delete the jobs that have that label but no document" },
    { "dry-run", 0, NULL, false, "show what would change, and the warnings; change nothing" },
    { "reinstall", 0, NULL, false, "run code.install again, although its inputs are unchanged" },
    { "show-files", 0, NULL, false, "list each file of \"code\" that is sent or left out" },
};
static const struct cli_example apply_examples[] = {
    { "agent apply -f encrypt.json", "create or change a job" },
    { "agent apply -f jobs.yaml --dry-run", "check the documents without applying them" },
    { "agent apply -f jobs/ --prune -l app=shop",
      "make the jobs with this label match the directory" },
    { "agent inspect encrypt -o yaml > encrypt.yaml",
      "export the current document, to edit and apply it" },
};

static const struct cli_option revisions_options[] = {
    { "limit", 'n', "N", false, "at most N (default: 20; 0: all)" },
};
static const struct cli_example revisions_examples[] = {
    { "agent revisions encrypt", "who changed which fields, and when" },
    { "agent revisions encrypt 3", "what has changed since revision 3" },
};

static const struct cli_option rollback_options[] = {
    { "force", 0, NULL, false,
      "also if the revision's image is gone or unclear, or one of its secrets is gone" },
};
static const struct cli_example rollback_examples[] = {
    { "agent rollback encrypt", "undo the last change" },
    { "agent rollback encrypt 3", "return to revision 3" },
};

static const struct cli_option push_options[] = {
    { "all", 'a', NULL, false, "push every image of the archive under its own name" },
    { "from", 0, "BASE", false, "FILE is a folder: put it on top of this image" },
    { "at", 0, "PATH", false, "with --from: the folder's place in the image (default: /app)" },
    { "show-files", 0, NULL, false, "with --from: list each file that is sent or left out" },
    { "progress", 0, "WHEN", false, "auto (default: on a terminal), always, or never" },
};
static const struct cli_example push_examples[] = {
    { "agent push . report:1 --from python:3", "this folder on top of an image" },
    { "docker save team/encrypt:1 | agent push -", "from Docker" },
    { "agent push ./layout team/encrypt:1", "an OCI layout, named here" },
    { "tar -C rootfs -c . | agent push - team/tools:1", "any directory as a root file system" },
};

static const struct cli_option images_options[] = {
    { "yes", 'y', NULL, false, "prune: do not ask" },
};
static const struct cli_example images_examples[] = {
    { "agent images", "what this node holds, and what only others do" },
    { "agent images rm team/encrypt:1", "remove a tag" },
    { "agent images prune", "drop what no tag and no run needs" },
};

static const struct cli_example nodes_examples[] = {
    { "agent nodes", "a table of nodes" },
    { "agent nodes $(hostname)", "one node with its hardware" },
    { "agent nodes rm node-a", "a missing node that will not come back" },
};

static const struct cli_example trigger_examples[] = {
    { "agent trigger ls", "all of them" },
    { "agent trigger ls report", "those of one job" },
    { "agent trigger test deploy/github -H 'X-GitHub-Event: push' -p push.json",
      "would this request fire the trigger?" },
    { "agent trigger fire report/nightly", "fire it now, outside its schedule" },
    { "agent trigger fire report/nightly --from 2026-03-01 --to 2026-03-07",
      "run the times of a past week" },
    { "agent trigger pause report", "until 'agent trigger resume report'" },
};
static const struct cli_option trigger_options[] = {
    { "payload", 'p', "FILE", false, "test, fire: the input ('-': stdin; default: as for submit)" },
    { "data", 'd', "TEXT|@FILE", false, "test, fire: the input itself" },
    { "header", 'H', "HEADER", true, "test: a header of a web hook or event: 'X-Event: push'" },
    { "query", 0, "QUERY", false, "test: the query of a web hook's URL: 'n=5&user=ann'" },
    { "topic", 0, "TOPIC", false, "test: the topic of a sensor's message" },
    { "at", 0, "TIME", false, "fire: a schedule's planned time, in the past" },
    { "from", 0, "TIME", false, "fire: each of a schedule's times from this time or date" },
    { "to", 0, "TIME", false, "fire: up to and including this time or date" },
};
static const struct cli_example schedule_examples[] = {
    { "agent schedule next report", "when will it run?" },
};
static const struct cli_option hook_options[] = {
    { "payload", 'p', "FILE", false, "test: the body ('-': stdin; default: as for submit, or {})" },
    { "data", 'd', "TEXT|@FILE", false, "test: the body itself" },
    { "header", 'H', "HEADER", true, "test: a further header: 'X-GitHub-Event: push'" },
    { "limit", 0, "N", false, "deliveries: at most this many (100)" },
};
static const struct cli_example hook_examples[] = {
    { "agent hook deliveries deploy/github", "the received requests and their results" },
    { "agent hook test deploy/github -p push.json | sh", "send a signed test request" },
};
static const struct cli_option callback_options[] = {
    { "job", 'j', "JOB", false, "only this job's" },
    { "state", 's', "STATE", false, "only waiting, delivered, gone, failed or off" },
    { "limit", 0, "N", false, "at most this many (1000)" },
};
static const struct cli_example callback_examples[] = {
    { "agent callback ls --state failed", "call-backs that could not be delivered" },
    { "agent callback ls -q -s failed | xargs agent callback retry", "send them all again" },
};
static const struct cli_example acknowledge_examples[] = {
    { "agent acknowledge report", "its failure is known; list the next one" },
};
static const struct cli_example notify_examples[] = {
    { "agent notify set < address.txt", "send the cluster's problems to this web hook" },
    { "agent notify test report", "send a sample to the chat call-backs of a job" },
};
static const struct cli_option audit_options[] = {
    { "by", 0, "NAME", false, "only what the token of this name did" },
    { "method", 0, "METHOD", false, "only GET, PUT, POST or DELETE" },
    { "since", 0, "TIME", false, "only records since this time, or of this last period: 2h" },
    { "before", 0, "ID", false, "only records that are older than this one" },
    { "limit", 0, "N", false, "at most this many (100)" },
};
static const struct cli_example audit_examples[] = {
    { "agent audit /jobs/report --method DELETE", "who deleted it" },
    { "agent audit --by ci --since 2h", "what a token did" },
};
static const struct cli_option events_options[] = {
    { "type", 't', "PREFIX", false, "only events whose type begins with this" },
    { "job", 'j', "JOB", false, "only this job's" },
    { "count", 'n', "N", false, "end after this many" },
    { "after", 0, "ID", false, "start after this event, if the node still has it" },
};
static const struct cli_example events_examples[] = {
    { "agent events", "everything that happens on this node" },
    { "agent events -t agent.run.failed -o json | jq .data.id", "runs that fail" },
};
static const struct cli_example secret_examples[] = {
    { "openssl rand -hex 32 | agent secret set gh-hook", "a secret for a web hook" },
    { "agent secret ls", "their names" },
};

static const struct cli_option drain_options[] = {
    { "keep", 0, NULL, false, "stay drained after a restart, until --resume" },
    { "resume", 0, NULL, false, "take runs again" },
};
static const struct cli_example drain_examples[] = {
    { "agent drain node-a", "before maintenance: running runs continue" },
    { "agent drain node-a --keep", "the same, but stay drained across reboots" },
    { "agent drain node-a --resume", "accept runs again" },
};

static const struct cli_option leave_options[] = {
    { "wait", 0, NULL, false,
      "let running runs finish, and return when the machine can be shut down" },
    { "deadline", 0, "DURATION", false,
      "like --wait, but with a time limit; runs end within two thirds of it" },
};
static const struct cli_example leave_examples[] = {
    { "agent leave", "the node that the command talks to" },
    { "agent leave node-a --wait", "another one, before its machine is deleted" },
    { "agent leave --deadline 110s", "on a spot machine's notice" },
};

static const struct cli_example members_examples[] = {
    { "agent members", "the cluster's members and their states" },
    { "agent members -o json | jq '.members[] | select(.state != \"alive\") | .name'",
      "the members that are not alive" },
};

static const struct cli_option table_options[] = {
    { "type", 't', "TYPE", false,
      "only these: capability, load, image, job, token, secret, schedule, pause, profile" },
    { "limit", 'n', "N", false, "at most N rows (default 0: all)" },
};
static const struct cli_example table_examples[] = {
    { "agent table -t load", "what this node knows of everybody's load, and how old that is" },
    { "agent table -t job -o json | jq '.rows[].value'", "the documents themselves" },
};

static const struct cli_option quota_options[] = {
    { "runs", 0, "N", false, "the most runs that may be active at once" },
    { "queued", 0, "N", false, "the most runs that may be queued; more are refused" },
    { "memory", 0, "SIZE", false, "the most that the memory limits of active runs may add up to" },
    { "disk", 0, "SIZE", false, "the most that the disks of active runs may add up to" },
};
static const struct cli_example quota_examples[] = {
    { "agent quota set shop- --runs 8 --queued 1000 --memory 16GiB", "for the tenant shop-" },
    { "agent quota ls", "how much of each is used" },
};

static const struct cli_option scale_options[] = {
    { "json", 0, NULL, false, "the same as -o json" },
    { "max", 0, "N", false, "the most machines that POOL may have; 0: it is never grown" },
    { "clear-orders", 0, NULL, false, "forget the machines that POOL has not delivered" },
    { "remove", 0, NULL, false, "forget POOL's machine, maximum and orders" },
    { "exec", 0, "PROGRAM", false, "keep ordering machines, by running PROGRAM POOL NUMBER" },
    { "exec-timeout", 0, "DURATION", false, "stop PROGRAM after this time (default 2m)" },
};
static const struct cli_example scale_examples[] = {
    { "agent scale spot --max 20", "let the nodes with the label pool=spot grow to 20" },
    { "agent scale", "what each pool has and wants, and why" },
    { "agent scale --exec ./add-machines", "order the machines that are wanted" },
};

static const struct cli_option token_options[] = {
    { "name", 0, "NAME", false, "the token's name, which the audit trail shows" },
    { "scope", 0, "SCOPE,...", false,
      "what it may do: read, call, submit, apply, push, secrets, admin, join" },
    { "prefix", 0, "PREFIX", false,
      "make a tenant's token, limited to names that begin with PREFIX" },
    { "no-tenant", 0, NULL, false,
      "with --prefix: not a tenant; it cannot list, and its documents may name any secret" },
    { "expires", 0, "TIME", false,
      "expire after a duration such as 30d, or at a time: 2027-01-31T00:00:00Z" },
    { "append", 0, "FILE", false,
      "new: add the token's line to FILE (auth.tokens_file), and print the token alone" },
};
static const struct cli_example token_examples[] = {
    { "agent token create --name ci --scope submit,push --expires 90d", "for a build machine" },
    { "agent token new --name root --scope admin --append /etc/agent/tokens",
      "the first one, in auth.tokens_file" },
    { "agent token create --name shop --scope read,submit,apply,push --prefix shop-", "a tenant" },
    { "agent token revoke ci", "invalidate the token" },
    { "AGENT_TOKEN=agt_... agent status", "use a token; --token-file FILE works too" },
    { "skopeo copy --dest-creds x:$AGENT_TOKEN oci:img docker://HOST:7575/team/img:1",
      "any user name will do" },
    { "echo $AGENT_TOKEN | docker login -u x --password-stdin HOST:7575", "for docker and podman" },
};

static const struct cli_option iron_options[] = {
    { "project", 0, "ID", false, "the project's id (default: 000000000000000000000001)" },
    { "json", 0, NULL, false, "print an iron.json that all clients read" },
};
static const struct cli_example iron_examples[] = {
    { "eval \"$(agent iron env)\"", "for the programs that this shell starts" },
    { "agent iron env --json > iron.json", "for those that start in this directory" },
};

static const struct cli_option init_options[] = {
    { "config", 'c', "FILE", false,
      "the node's DIR/agent/agent.conf (default: /etc/agent/agent.conf)" },
};
static const struct cli_example init_examples[] = {
    { "agent init", "prints the line for all other machines" },
    { "agent init --gossip.advertise=10.0.0.1:7946", "on a machine with several addresses" },
};
static const struct cli_option join_options[] = {
    { "token", 0, "TOKEN", false, "the join token (default: AGENT_JOIN_TOKEN)" },
    { "token-file", 0, "FILE", false, "read it from FILE; - is stdin" },
    { "fresh", 0, NULL, false, "end this machine's jobs, set its data aside, and join empty" },
    { "config", 'c', "FILE", false,
      "the node's DIR/agent/agent.conf (default: /etc/agent/agent.conf)" },
};
static const struct cli_example join_examples[] = {
    { "agent join 10.0.0.1 --token-file token", "any member will do" },
    { "agent join nodes.example.org --token-file token --node.labels=zone=b", "with a setting" },
    { "agent join 10.0.0.1 --token-file token --node.role=runner", "a node that only executes" },
};
static const struct cli_option key_options[] = {
    { "authority", 0, NULL, false, "rotate: replace the authority too" },
};
static const struct cli_example key_examples[] = {
    { "agent key rotate", "new keys for gossip and secrets" },
    { "agent key rotate --authority", "after 'agent nodes rm' of a node that was broken into" },
};

static const struct cli_option login_options[] = {
    { "tls-pin", 0, "PIN", false,
      "speak TLS, and trust the authority that 'agent key show' names" },
    { "tls-ca", 0, "FILE", false, "speak TLS, and trust the authorities in FILE; a copy is kept" },
    { "token-file", 0, "FILE", false, "the token is FILE's first line" },
    { "name", 0, "NAME", false, "the context's name (default: the node's host)" },
};
static const struct cli_example login_examples[] = {
    { "agent login 10.0.0.1 --tls-ca ca/ca.pem --name prod", "asks for the token" },
    { "pass show agent | agent login https://jobs.example.org:443", "a public certificate" },
};
static const struct cli_example context_examples[] = {
    { "agent context", "all of them; a star marks the current one" },
    { "agent context use prod", "for all commands from now on" },
    { "agent status --context test", "another one, for one command" },
};

static const struct cli_option ca_options[] = {
    { "dir", 0, "DIR", false, "the authority's directory (default: ca)" },
    { "out", 0, "DIR", false, "issue: where NAME.pem and NAME.key go (default: here)" },
    { "name", 0, "NAME", false, "init, rotate: the authority's name (default: agent-cluster)" },
    { "days", 0, "N", false, "days of validity (init, rotate: 3650; issue: 397)" },
    { "client", 0, NULL, false, "issue: a client certificate, which cannot act as a node" },
    { "finish", 0, NULL, false, "rotate: stop trusting the old authority" },
    { "output", 'o', "FORMAT", false, "show: table (default) or json" },
    { "no-headers", 0, NULL, false, "show: leave out the heading line" },
};
static const struct cli_example ca_examples[] = {
    { "agent ca init", "make ca/ca.pem, ca/ca.key, ca/crl.pem" },
    { "agent ca issue node-a 10.0.0.1", "node-a.pem and node-a.key, for one node" },
    { "agent ca revoke node-a", "node-a's key is no longer accepted as a node's" },
    { "AGENT_CA=ca/ca.pem agent status --node node-a:7575", "connect to that node with TLS" },
};

static const struct cli_example keygen_examples[] = {
    { "(umask 077; agent keygen > gossip.key)", "for gossip.key_file on every node" },
};

static const struct cli_option doctor_options[] = {
    { "config", 'c', "FILE", false, "the node's agent.conf (default: /etc/agent/agent.conf)" },
    { "output", 'o', "FORMAT", false, "table (default) or json" },
    { "no-headers", 0, NULL, false, "leave out a table's heading line" },
};
static const struct cli_example doctor_examples[] = {
    { "sudo agent doctor", "root sees more: mounts, cgroups, the data directory" },
};

static const struct cli_example config_examples[] = {
    { "agent config example > agent.conf", "every key with its default, unit and range" },
    { "agent config check /etc/agent/agent.conf", "check the file as 'agent serve' would" },
};

static const struct cli_example completion_examples[] = {
    { "agent completion bash > /etc/bash_completion.d/agent", "bash" },
    { "agent completion zsh > /usr/local/share/zsh/site-functions/_agent", "zsh" },
    { "agent completion fish > ~/.config/fish/completions/agent.fish", "fish" },
};

static const struct cli_option backup_options[] = {
    { "config", 'c', "FILE", false, "the node's agent.conf (default: /etc/agent/agent.conf)" },
    { "images", 0, NULL, false, "include images (the default)" },
    { "keys", 0, NULL, false,
      "include the key files, certificates and tokens that agent.conf names" },
    { "cluster", 0, NULL, false, "the cluster's jobs, images and access, through the API" },
    { "key-to", 0, "FILE", false, "with --cluster: save the key of the secrets in FILE" },
    { "no-key", 0, NULL, false, "with --cluster: do not save that key" },
};
static const struct cli_example backup_examples[] = {
    { "agent backup -c /etc/agent/agent.conf /backup/node-1", "while the node runs" },
    { "agent backup --cluster /backup/cluster --key-to old.key", "with an admin token" },
};
static const struct cli_option restore_options[] = {
    { "config", 'c', "FILE", false, "the node's agent.conf (default: /etc/agent/agent.conf)" },
    { "keys", 0, "DIR", false, "create DIR and unpack the backup's key files into it" },
    { "secrets-key", 0, "FILE", false, "the file from 'agent backup --key-to'" },
    { "tokens", 0, NULL, false, "also restore the cluster's tokens" },
    { "replace", 0, NULL, false, "undo later changes of secrets and, with --tokens, revocations" },
};
static const struct cli_example restore_examples[] = {
    { "agent restore -c /etc/agent/agent.conf /backup/node-1", "node.data_dir missing or empty" },
    { "agent restore /backup/cluster --secrets-key old.key --tokens", "into a new cluster" },
};

static const struct cli_option version_options[] = {
    { "deps", 0, NULL, false, "also print the versions of the linked libraries" },
    { "output", 'o', "FORMAT", false, "table (default) or json" },
};
static const struct cli_example version_examples[] = {
    { "agent version", "number and git revision" },
    { "agent version --deps -o json", "what to look up in a list of vulnerabilities" },
};

static const struct cli_option help_options[] = {
    { "man", 0, NULL, false, "print agent(8) as roff" },
    { "man-conf", 0, NULL, false, "print agent.conf(5) as roff" },
    { "job-schema", 0, NULL, false, "print the JSON Schema of job documents, for editors" },
};
static const struct cli_example help_examples[] = {
    { "agent help submit", "the same as 'agent submit --help'" },
    { "agent help --man | man -l -", "the manual page" },
};

#endif
