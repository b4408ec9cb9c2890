#cloud-config
# A Debian 12 machine of a cloud's group. It joins a cluster as a runner, and powers itself off when
# it has had no work for five minutes. Replace the four values in capitals, and put your cloud's
# command into agent-power-off. manual/fleets.md has the steps.
write_files:
  - path: /etc/agent/agent.env
    permissions: "0600"
    content: |
      AGENT_JOIN=MEMBERS_NAME_OR_ADDRESS
      AGENT_JOIN_TOKEN=JOIN_TOKEN
  - path: /etc/agent/conf.d/fleet.conf
    content: |
      [node]
      role = runner
      # What an hour of this machine costs, in the same unit for all pools.
      price = 4.2
      [cluster]
      leave_when_idle = 5m
      leave_on_stop = yes
      # As on the full members.
      minority_wait = 2m
      [sandbox]
      nat_forwarding = yes
  - path: /etc/systemd/system/agent.service.d/power-off.conf
    content: |
      [Service]
      ExecStopPost=+/usr/local/sbin/agent-power-off
  - path: /usr/local/sbin/agent-power-off
    permissions: "0755"
    content: |
      #!/bin/sh
      # systemd runs this after each stop of the agent. An idle runner exits with 10, and one with a
      # refused token or wrong settings with 2.
      [ "$EXIT_STATUS" = 10 ] || [ "$EXIT_STATUS" = 2 ] || exit 0
      # Remove this machine and lower the group's size, or the group replaces the machine. Such as:
      # aws autoscaling terminate-instance-in-auto-scaling-group --should-decrement-desired-capacity --instance-id "$(cloud-init query v1.instance_id)"
      systemctl --no-block poweroff
packages: [curl, ca-certificates]
runcmd:
  - |
    set -e
    zone=$(cloud-init query v1.availability_zone)
    printf '[node]\nlabels = pool=spot,zone=%s\n' "$zone" >/etc/agent/conf.d/labels.conf
    curl -fsSL --retry 5 -o /root/agent.deb URL_OF_THE_PACKAGE
    echo "SHA256_OF_THE_PACKAGE  /root/agent.deb" | sha256sum -c
    apt-get install -y /root/agent.deb
