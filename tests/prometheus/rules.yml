# What the alerts of packaging/prometheus/agent-rules.yml make of invented series:
#   promtool test rules tests/prometheus/rules.yml
# Time begins at 0. Each case has series that must raise the alert and series that must not.
rule_files:
  - ../../packaging/prometheus/agent-rules.yml
evaluation_interval: 5m

tests:
  - name: problems
    interval: 5m
    input_series:
      - {series: 'agent_problem{code="node_missing",severity="warning",instance="a"}', values: 1x4}
      - {series: 'agent_problem{code="node_missing",severity="warning",instance="b"}', values: 1x4}
      - {series: 'agent_problem{code="job_failed",severity="warning"}', values: 1 1 stale}
      - {series: 'agent_problem{code="disk_full",severity="critical"}', values: _ _ _ _ 1}
      - {series: 'agent_problem{code="queue_paused",severity="info"}', values: 1x4}
      - {series: 'agent_problem{code="replicas_lacking",part="runs"}', values: _ 1 1 1 1}
      - {series: 'agent_problem{code="replicas_lacking",part="images"}', values: _ _ _ 1 1}
    promql_expr_test:
      - expr: count by (alertname, code, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AgentProblem",code="node_missing",severity="warning"}', value: 1}
          - {labels: '{alertname="AgentReplicasLack",code="replicas_lacking"}', value: 1}

  - name: nodes
    interval: 5m
    input_series:
      - {series: 'up{job="agent",instance="down"}', values: 1 1 0 0 0}
      - {series: 'up{job="agent",instance="blinks"}', values: 1 0 1 1 0}
      - {series: 'up{job="agentless",instance="foreign"}', values: 0x4}
      - {series: 'process_cpu_seconds_total{job="agent",instance="loop"}', values: 9 3 2 1 5}
      - {series: 'process_cpu_seconds_total{job="agent",instance="once"}', values: 9 1 2 3 4}
      - {series: 'agent_disk_refused_total{instance="first"}', values: _ _ _ 1 1}
      - {series: 'agent_disk_refused_total{instance="again"}', values: 1 1 1 2 2}
      - {series: 'agent_disk_refused_total{instance="long-ago"}', values: 1x4}
      - {series: 'agent_store_lazy_failed_total{instance="full"}', values: 0 0 0 4 4}
      - {series: 'agent_store_lazy_failed_total{instance="fine"}', values: 0x4}
      - {series: 'agent_otlp_dropped_total{instance="drops"}', values: 0 0 0 8 8}
      - {series: 'agent_otlp_dropped_total{instance="dropped"}', values: 8x4}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AgentNodeDown",instance="down"}', value: 1}
          - {labels: '{alertname="AgentNodeRestarts",instance="loop"}', value: 1}
          - {labels: '{alertname="AgentDiskRefusesRuns",instance="first"}', value: 1}
          - {labels: '{alertname="AgentDiskRefusesRuns",instance="again"}', value: 1}
          - {labels: '{alertname="AgentStoreFails",instance="full"}', value: 1}
          - {labels: '{alertname="AgentDropsTraces",instance="drops"}', value: 1}

  - name: last successes
    interval: 5m
    input_series:
      # It was due once, at 600 s, and its last success is older.
      - {series: 'agent_schedule_last_timestamp_seconds{job_name="failed"}', values: _ _ 600x34}
      - {series: 'agent_schedule_next_timestamp_seconds{job_name="failed"}', values: 90000x36}
      - {series: 'agent_job_last_success_timestamp_seconds{job_name="failed"}', values: 1x36}
      # It is due all the time and has never succeeded.
      - {series: 'agent_schedule_last_timestamp_seconds{job_name="never"}', values: 0+300x36}
      - {series: 'agent_schedule_next_timestamp_seconds{job_name="never"}', values: 300+300x36}
      - {series: 'agent_job_last_success_timestamp_seconds{job_name="never"}', values: 0x36}
      # It is due all the time, and its newest run has never ended yet.
      - {series: 'agent_schedule_last_timestamp_seconds{job_name="busy"}', values: 300+300x36}
      - {series: 'agent_schedule_next_timestamp_seconds{job_name="busy"}', values: 600+300x36}
      - {series: 'agent_job_last_success_timestamp_seconds{job_name="busy"}', values: 0+300x36}
      # It succeeded on a node that went down afterwards.
      - {series: 'agent_schedule_last_timestamp_seconds{job_name="moved"}', values: _ _ 600x34}
      - {series: 'agent_schedule_next_timestamp_seconds{job_name="moved"}', values: 90000x36}
      - series: 'agent_job_last_success_timestamp_seconds{job_name="moved",instance="a"}'
        values: 0 0 0 700 stale
      - series: 'agent_job_last_success_timestamp_seconds{job_name="moved",instance="b"}'
        values: 0x36
      # A paused schedule has no next time.
      - {series: 'agent_schedule_last_timestamp_seconds{job_name="paused"}', values: _ _ 600x34}
      - {series: 'agent_job_last_success_timestamp_seconds{job_name="paused"}', values: 0x36}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 1h
        exp_samples: []
      - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="AgentJobHasNotSucceeded",job_name="failed"}', value: 1}
          - {labels: '{alertname="AgentJobHasNotSucceeded",job_name="never"}', value: 1}

  - name: missed firings
    interval: 5m
    input_series:
      # Both nodes were down for two hours, and both tell of the same 24 firings.
      - series: 'agent_schedule_missed_total{job_name="outage",schedule="s",instance="a"}'
        values: 2x5 stale _x23 26x20
      - series: 'agent_schedule_missed_total{job_name="outage",schedule="s",instance="b"}'
        values: 2x5 stale _x23 26x20
      # A node joins and hears of old misses.
      - series: 'agent_schedule_missed_total{job_name="old",schedule="s",instance="a"}'
        values: 7x50
      - series: 'agent_schedule_missed_total{job_name="old",schedule="s",instance="b"}'
        values: _x30 0 7x19
      - series: 'agent_schedule_missed_total{job_name="new",schedule="s",instance="a"}'
        values: _x30 0 1x19
    promql_expr_test:
      - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
        eval_time: 160m
        exp_samples:
          - {labels: '{alertname="AgentScheduleMissed",job_name="outage"}', value: 1}
          - {labels: '{alertname="AgentScheduleMissed",job_name="new"}', value: 1}
      - expr: ALERTS
        eval_time: 240m
        exp_samples: []

  - name: runs
    interval: 5m
    input_series:
      - {series: 'agent_runs_total{job_name="bad",state="failed"}', values: 1+5x12}
      - {series: 'agent_runs_total{job_name="bad",state="succeeded"}', values: 1+5x12}
      - {series: 'agent_runs_total{job_name="good",state="failed"}', values: 1+1x12}
      - {series: 'agent_runs_total{job_name="good",state="succeeded"}', values: 1+50x12}
      - {series: 'agent_runs_total{job_name="first",state="lost"}', values: _x11 1 1}
      - {series: 'agent_runs_total{job_name="again",state="lost"}', values: 1x10 2 2}
      - {series: 'agent_runs_total{job_name="long-ago",state="lost"}', values: 1x12}
      - {series: 'agent_queue_depth{job_name="grows",instance="a"}', values: 10+5x12}
      - {series: 'agent_queue_depth{job_name="shrinks",instance="a"}', values: 900-5x12}
      # The runs of one node move to another one.
      - {series: 'agent_queue_depth{job_name="moves",instance="a"}', values: 100-5x12}
      - {series: 'agent_queue_depth{job_name="moves",instance="b"}', values: 10+5x12}
    promql_expr_test:
      - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="AgentRunsFail",job_name="bad"}', value: 1}
          - {labels: '{alertname="AgentRunsLost",job_name="first"}', value: 1}
          - {labels: '{alertname="AgentRunsLost",job_name="again"}', value: 1}
          - {labels: '{alertname="AgentQueueGrows",job_name="grows"}', value: 1}
    alert_rule_test:
      - alertname: AgentQueueGrows
        eval_time: 1h
        exp_alerts:
          - exp_labels: {job_name: grows, severity: warning}
            exp_annotations:
              summary: The queue of job grows keeps growing; 70 runs wait.
              description: >-
                Run `agent explain RUN` for a waiting run. Resume the job if it is paused, raise its
                concurrency or rate, or add nodes.
