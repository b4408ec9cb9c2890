# Prometheus reads every node of a cluster, with TLS and a token. manual/monitoring.md has the steps.
# Prometheus looks for the files that are named here in the directory of this one.
global:
  scrape_interval: 30s
  evaluation_interval: 1m

rule_files:
  - agent-rules.yml

scrape_configs:
  # One entry is one cluster. Name further ones agent-SOMETHING: the rules look for these names.
  - job_name: agent
    scheme: https
    tls_config:
      ca_file: agent-ca.pem # the cluster's authority
    authorization:
      credentials_file: agent-token # from: agent token create --name prometheus --scope read
    static_configs:
      # List every node, by a name or an address that its certificate has.
      - targets: ["10.0.0.1:7575", "10.0.0.2:7575", "10.0.0.3:7575"]
    metric_relabel_configs:
      # A node writes a job's name into the labels `job` and `job_name`. Prometheus needs `job` for
      # the name of this entry and renames the node's to `exported_job`. This drops that copy.
      - action: labeldrop
        regex: exported_job
