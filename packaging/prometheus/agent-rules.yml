# Alerts for the scrape in prometheus.yml: `job` is the cluster, `instance` is a node, and
# `job_name` is one of the cluster's jobs. manual/monitoring.md explains the metrics.
groups:
  # The nodes decide what is a problem, and how severe it is. The other groups have only what a
  # node cannot say of itself, or what needs Prometheus' history.
  - name: agent-problems
    rules:
      - alert: AgentProblem
        expr: |
          max by (job, code, severity, subject, part) (
            agent_problem{severity!="info", code!="replicas_lacking"}
          )
        for: 5m
        annotations:
          summary: 'Cluster {{ $labels.job }}: {{ $labels.code }} {{ $labels.subject }} {{ $labels.part }}'
          description: >-
            `agent status` says what is wrong and which command helps. manual/troubleshooting.md
            explains {{ $labels.code }}.

      - alert: AgentReplicasLack
        # The cluster replaces lost replicas by itself, so this problem gets more time.
        expr: max by (job, code, severity, part) (agent_problem{code="replicas_lacking"})
        for: 15m
        annotations:
          summary: Some {{ $labels.part }} of cluster {{ $labels.job }} have too few replicas.
          description: >-
            Losing one more node may lose them. Run `agent status`, start the missing nodes or add
            new ones, and check that the disks have room.

  - name: agent-nodes
    rules:
      - alert: AgentNodeDown
        # Runners come and go. Their targets have the label role="runner".
        expr: up{job=~"agent(-.+)?", role!="runner"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot read node {{ $labels.instance }}.
          description: >-
            Read the error on Prometheus' page of targets: the token or the certificate may have
            ended. If the node does not answer, run `systemctl status agent` there.

      - alert: AgentNodeRestarts
        # The start time moves by milliseconds between two scrapes, but the counter only falls
        # when the process is a new one.
        expr: resets(process_cpu_seconds_total{job=~"agent(-.+)?"}[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has started {{ $value }} times in half an hour.
          description: Run `journalctl -u agent` there to see why the process ends.

      - alert: AgentDiskRefusesRuns
        # A node writes this counter from its first count on, which increase() does not see.
        expr: |
          increase(agent_disk_refused_total[15m]) > 0
          or (agent_disk_refused_total unless agent_disk_refused_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} had no disk for a run.
          description: >-
            Free space in node.data_dir (`agent images prune`, `agent cache`), raise node.disk,
            or let jobs ask for less disk.

      - alert: AgentStoreFails
        expr: increase(agent_store_lazy_failed_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} could not write to its database.
          description: >-
            Check that the disk of node.data_dir has room and works. `journalctl -u agent` has
            the error.

      - alert: AgentDropsTraces
        expr: sum by (job, instance) (increase(agent_otlp_dropped_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} drops traces or logs of runs.
          description: >-
            The collector refuses them, is too slow, or cannot be reached. The node's log says
            which; check the collector and otlp.endpoint.

  - name: agent-jobs
    interval: 2m
    rules:
      - alert: AgentJobHasNotSucceeded
        # An active schedule was due within the last week, and the job has succeeded neither since
        # then nor in the last hour. This fits a job that runs each minute as well as a weekly one.
        # max_over_time() remembers the successes of a node that is gone.
        expr: |
          max by (job, job_name) (
            agent_schedule_last_timestamp_seconds and agent_schedule_next_timestamp_seconds
          ) > time() - 7 * 86400
          unless
          max by (job, job_name) (max_over_time(agent_job_last_success_timestamp_seconds[7d]))
          >= clamp_max(max by (job, job_name) (agent_schedule_last_timestamp_seconds), time() - 3600)
        for: 1h # Raise this if a scheduled job takes longer.
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} was due and has not succeeded.
          description: >-
            Run `agent runs -j {{ $labels.job_name }}` to see whether its run waits, still runs
            or has failed, and `agent logs RUN` to see what the run wrote.

      - alert: AgentScheduleMissed
        # Every node writes the cluster's count, and a new node catches up with it. So this compares
        # the highest count with that of an hour ago, or with the first one of a new schedule.
        expr: |
          max by (job, job_name, schedule) (agent_schedule_missed_total)
          - (
            max by (job, job_name, schedule) (last_over_time(agent_schedule_missed_total[1d] offset 1h))
            or max by (job, job_name, schedule) (min_over_time(agent_schedule_missed_total[1h]))
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Schedule {{ $labels.schedule }} of job {{ $labels.job_name }} has missed {{ $value }}
            of its times.
          description: >-
            No node was up, no node could take the run, or the run before had not ended and the
            schedule forbids an overlap. The log of the node that fires it says which. Run
            `agent trigger fire {{ $labels.job_name }}/{{ $labels.schedule }}` to make up for it.

      - alert: AgentRunsFail
        expr: |
          sum by (job, job_name) (rate(agent_runs_total{state=~"failed|timed_out"}[30m]))
          / sum by (job, job_name) (rate(agent_runs_total[30m])) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: More than a quarter of the runs of job {{ $labels.job_name }} fail.
          description: >-
            Run `agent failed` to see why. When the cause is gone, `agent failed retry` queues
            the runs again.

      - alert: AgentRunsLost
        # A node writes this counter from its first count on, which increase() does not see.
        expr: |
          sum by (job, job_name) (
            increase(agent_runs_total{state="lost"}[15m]) > 0
            or (agent_runs_total{state="lost"} unless agent_runs_total{state="lost"} offset 15m)
          )
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.job_name }} has lost runs with the node that they ran on.
          description: >-
            Nobody knows how far these runs came. `agent failed` lists them, and
            `agent failed retry` queues them again.

      - alert: AgentQueueGrows
        expr: |
          sum by (job, job_name) (agent_queue_depth) > 10
          and sum by (job, job_name) (agent_queue_depth)
            > sum by (job, job_name) (agent_queue_depth offset 15m)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The queue of job {{ $labels.job_name }} keeps growing; {{ $value }} runs wait.
          description: >-
            Run `agent explain RUN` for a waiting run. Resume the job if it is paused, raise its
            concurrency or rate, or add nodes.
