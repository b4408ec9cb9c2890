# Makes the cluster's keys on one machine, once, and prints its tokens. manual/fleets.md has the steps.
apiVersion: v1
kind: Pod
metadata:
  name: init
  namespace: agent
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  containers:
    - name: init
      image: registry.example.org/agent:VERSION
      args: [init]
      volumeMounts:
        - {name: data, mountPath: /var/lib/agent}
  volumes:
    - name: data
      hostPath: {path: /var/lib/agent, type: DirectoryOrCreate}
