# A node of the agent on each machine of a Kubernetes cluster. manual/fleets.md has the steps.
apiVersion: v1
kind: Namespace
metadata:
  name: agent
  labels:
    pod-security.kubernetes.io/enforce: privileged
---
# For clients: its name has the addresses of the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: agent
  namespace: agent
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: agent
  ports:
    - {name: https, port: 7575}
---
# For nodes that join: its name has the addresses of all pods.
apiVersion: v1
kind: Service
metadata:
  name: members
  namespace: agent
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # a pod is ready only when it has found the others
  selector:
    app.kubernetes.io/name: agent
  ports:
    - {name: https, port: 7575}
    - {name: gossip-tcp, port: 7946}
    - {name: gossip-udp, port: 7946, protocol: UDP}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: agent
  namespace: agent
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: agent
  minReadySeconds: 15
  template:
    metadata:
      labels:
        app.kubernetes.io/name: agent
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false  # they would set variables that begin with AGENT_
      # Runs end with their container, and are tried again. They get sandbox.grace before that.
      terminationGracePeriodSeconds: 120
      containers:
        - name: agent
          image: registry.example.org/agent:VERSION
          args:
            - serve
            - --node.name=$(NODE_NAME)
            - --gossip.advertise=[$(POD_IP)]:7946
            - --http.names=agent.agent.svc
            - --cluster.leave_on_stop=yes  # a pod cannot know whether its machine will return
            - --cluster.repair_after=30s  # an autoscaler may delete a machine without stopping its pod
            - --cluster.minority_wait=2m  # or most machines at once
            - --sandbox.grace=90s
            - --sandbox.nat_forwarding=yes  # in the pod's network, not the machine's
            # So that replicas lie in different zones, make a DaemonSet for each zone, with a
            # nodeSelector on topology.kubernetes.io/zone and this argument:
            # - --node.labels=zone=eu-1a
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: AGENT_JOIN
              value: members.agent.svc
            - name: AGENT_JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: agent-join, key: token}}
          ports:
            - {name: https, containerPort: 7575}
            - {name: gossip-tcp, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          securityContext:
            privileged: true  # it makes namespaces, mounts and cgroups
          resources:  # all runs of the machine share these
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "2", memory: 4Gi}
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            timeoutSeconds: 10  # the node shares its processors with its runs
          volumeMounts:
            - {name: data, mountPath: /var/lib/agent}
      volumes:
        - name: data
          hostPath: {path: /var/lib/agent, type: DirectoryOrCreate}
