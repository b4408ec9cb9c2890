#cloud-config
# A Debian 12 machine that joins a cluster as a full member at its first boot, and hands its data over
# when it is shut down. Replace the four values in capitals. manual/fleets.md has the steps.
write_files:
  - path: /etc/agent/agent.env
    permissions: "0600"
    content: |
      AGENT_JOIN=MEMBERS_NAME_OR_ADDRESS
      AGENT_JOIN_TOKEN=JOIN_TOKEN
  - path: /etc/agent/conf.d/fleet.conf
    content: |
      [cluster]
      leave_on_stop = yes
      # Most machines may vanish at once. The rest then wait this long, in case they are only cut off.
      minority_wait = 2m
      [sandbox]
      nat_forwarding = yes
packages: [curl, ca-certificates]
runcmd:
  - |
    set -e
    zone=$(cloud-init query v1.availability_zone)  # so that replicas lie in different zones
    printf '[node]\nlabels = pool=fixed,zone=%s\n' "$zone" >/etc/agent/conf.d/labels.conf
    curl -fsSL --retry 5 -o /root/agent.deb URL_OF_THE_PACKAGE
    echo "SHA256_OF_THE_PACKAGE  /root/agent.deb" | sha256sum -c
    apt-get install -y /root/agent.deb
