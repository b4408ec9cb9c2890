name: report
code: { from: "python:3", install: uv }
command: [report]
env: { REGION: eu }
timeout: 30m
retries: { max: 2, delay: 5m }
triggers:
  schedules:
    # It never runs twice at once, and it makes up for one night that an outage missed.
    - { name: night, cron: "30 2 * * *", time_zone: Europe/Berlin, overlap: forbid, catch_up: one }
