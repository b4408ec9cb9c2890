# One runner of the pool `spot`, beside the full members of daemonset.yaml. order-runners creates
# such Jobs, and each pool has a file like this. manual/fleets.md has the steps.
apiVersion: batch/v1
kind: Job
metadata:
  generateName: runner-spot-
  namespace: agent
spec:
  # Only `agent scale` replaces a runner, so that the pool's maximum holds.
  backoffLimit: 0
  podReplacementPolicy: Failed  # an evicted runner that leaves in order has not failed
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: agent-runner
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict: "false"  # it leaves by itself
    spec:
      restartPolicy: Never
      nodeSelector:
        agent-pool: spot
        topology.kubernetes.io/zone: eu-1a
      tolerations:  # the taint keeps the DaemonSet's full members off these machines
        - {key: agent-pool, value: spot, effect: NoSchedule}
      automountServiceAccountToken: false
      enableServiceLinks: false  # they would set variables that begin with AGENT_
      # Runs end with their container, and are tried again. They get sandbox.grace before that.
      terminationGracePeriodSeconds: 120
      containers:
        - name: agent
          image: registry.example.org/agent:VERSION
          args:
            - serve
            - --node.name=$(POD_NAME)
            - --node.role=runner
            - --node.labels=pool=spot,zone=eu-1a
            - --node.price=4.2  # of an hour, in the same unit for all pools
            - --gossip.advertise=[$(POD_IP)]:7946
            - --cluster.leave_when_idle=5m
            - --cluster.leave_on_stop=yes
            - --cluster.minority_wait=2m  # as on the full members
            - --sandbox.grace=90s
            - --sandbox.nat_forwarding=yes  # in the pod's network, not the machine's
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: AGENT_JOIN
              value: members.agent.svc
            - name: AGENT_JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: agent-join, key: token}}
          securityContext:
            privileged: true  # it makes namespaces, mounts and cgroups
          resources:  # an autoscaler adds a machine for a pod whose requests find no room
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "2", memory: 4Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/agent}
      volumes:
        - name: data
          emptyDir: {}
