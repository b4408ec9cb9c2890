#include "common/docker.h"

#include "common/insist.h"

/* Advice for users who type something from Docker, Compose or Kubernetes. `words` is a
 * space-separated list of the commands, options and document members that get the hint. */
static const struct {
    const char *words;
    const char *hint;
} hints[] = {
    { "-v --mount volumes volume volumeMounts",
      "a job's document names a node's volume: \"mounts\": [{\"volume\": \"data\", \"at\": "
      "\"/data\"}]" },
    { "-P --publish --publish-all --expose ports port expose",
      "jobs have no ports; a submit, a schedule or a web hook starts one, with its payload on "
      "stdin" },
    { "--name container_name",
      "a run has an id; a name belongs to a job, whose document 'agent apply' takes" },
    { "-i -it -ti --interactive --tty tty stdin_open",
      "runs have no terminal, but 'agent debug RUN' has; with --wait stdin goes to the run, and stdout comes back" },
    { "exec attach cp",
      "a run cannot be entered; 'agent debug RUN' opens a shell in a new sandbox like it, and 'agent output', 'agent logs' and 'agent files' show what it made" },
    { "build", "images are built elsewhere: docker build, then docker save IMAGE | agent push -; "
               "a folder needs no build: agent push DIR NAME --from BASE" },
    { "pull", "upload images with 'agent push'; the node pulls others automatically from "
              "registries (registry.upstreams)" },
    { "tag rmi", "'agent push' names an image, 'agent images rm' removes one" },
    { "up down compose", "each job has a document of its own, which 'agent apply' takes" },
    { "networks", "a job says \"network\": \"nat\" when it needs one" },
    { "--rm", "there is nothing to remove; a run's files go when it ends" },
    { "--restart restart restartPolicy",
      "jobs end, they are no services; \"retries\" repeats one that failed, \"triggers\" start it "
      "anew" },
    { "--gpus --device gpus",
      "request devices in the job's document: \"devices\": {\"nvidia.com/gpu\": 1}" },
    { "--privileged --cap-add privileged cap_add", "jobs have no privileges" },
    { "cmd args", "the entrypoint's arguments are \"command\" here" },
    { "environment envs variables",
      "variables are \"env\" here, an object: {\"NAME\": \"value\"}" },
    { "schedule schedules cron",
      "schedules belong in \"triggers\": {\"schedules\": [{\"cron\": …}]}" },
    { "working_dir workingDir", "the working directory is \"workdir\" here" },
    { "mem_limit resources", "limits are \"memory\" and \"cpus\" here" },
    { "depends_on", "a job that follows others says so in \"triggers\": {\"after\": …}" },
    { "services containers apiVersion kind",
      "a document describes one job: {\"name\": …, \"image\": …, \"command\": […]}" },
};

const char *docker_hint(struct str word)
{
    for (size_t i = 0; i < ARRAY_LEN(hints); i++) {
        if (str_among(word, hints[i].words)) {
            return hints[i].hint;
        }
    }
    return NULL;
}

bool docker_is_ports(struct str text)
{
    struct str port = text;
    ptrdiff_t slash = str_find(text, '/');
    if (slash >= 0) {
        port = str_slice(text, 0, (size_t)slash);
    }
    ptrdiff_t colon = str_rfind(port, ':');
    uint64_t number;
    return colon > 0 &&
           str_u64_in(str_slice(port, (size_t)colon + 1, SIZE_MAX), 1, 65535, &number) == 0 &&
           port.p[colon - 1] >= '0' && port.p[colon - 1] <= '9';
}
