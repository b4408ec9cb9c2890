name: traffic-extract               # lists the sites that had visits on the day
code: { from: "python:3" }
command: [python3, -m, traffic.extract]
triggers:
  schedules:
    # A day begins when the whole pipeline of the day before has ended, also in a backfill.
    - { name: day, cron: "15 0 * * *", overlap: forbid, overlap_of: pipeline }
---
name: traffic-count                 # a batch, with a run for each site
code: { from: "python:3" }
command: [python3, -m, traffic.count]
retries: { max: 2 }
triggers:
  after:
    - { job: traffic-extract, each: json, batch: { concurrency: 4 } }
---
name: traffic-errors                # runs beside the batch
code: { from: "python:3" }
command: [python3, -m, traffic.errors]
triggers:
  after:
    - { job: traffic-extract }
---
name: traffic-report                # joins both branches
code: { from: "python:3" }
command: [python3, -m, traffic.report]
triggers:
  after:
    - { job: [traffic-count, traffic-errors], payload: json, rounds: false }
