apiVersion: apps/v1
kind: Deployment
metadata:
  name: ferrolb-controller
  namespace: ferrolb-system
  labels: &labels
    app.kubernetes.io/name: ferrolb
    app.kubernetes.io/component: controller
spec:
  # One of them holds a Lease and writes. The other one takes over if that one ends.
  replicas: 2
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      serviceAccountName: controller
      priorityClassName: system-cluster-critical
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: *labels
      # If ferrolb is the service proxy, no ClusterIP works before the nodes have their key, and so perhaps no pod network
      # either. The controller creates this key, so it must need neither: it uses the host's network, and the ConfigMap
      # `ferrolb` gives the API server's own address.
      hostNetwork: true
      dnsPolicy: Default
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - key: node-role.kubernetes.io/control-plane
        operator: Exists
        effect: NoSchedule
      # A node becomes ready only when its pod network is; see above.
      - key: node.kubernetes.io/not-ready
        operator: Exists
        effect: NoSchedule
      - key: node.kubernetes.io/network-unavailable
        operator: Exists
        effect: NoSchedule
      # The cloud controller that removes this taint may itself need a Service.
      - key: node.cloudprovider.kubernetes.io/uninitialized
        operator: Exists
        effect: NoSchedule
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: controller
        image: ferrolb:0.3.0
        args:
        - controller
        - --metrics-bind-address=[::]:7949
        - --log-json
        - --log-levels=/etc/ferrolb/log/levels
        # Not at port 7949, where another controller on the same node may answer.
        livenessProbe:
          exec:
            command: [/ferrolb, controller, --probe=live]
          # On a node that is short of CPU, the probe takes long to start, and a restart would not help. A controller that hangs
          # loses its Lease within seconds.
          periodSeconds: 60
          timeoutSeconds: 60
        readinessProbe:
          exec:
            command: [/ferrolb, controller, --probe=ready]
          periodSeconds: 5
          timeoutSeconds: 30
        env:
        - name: FERROLB_COEXIST
          value: "true"
        - name: FERROLB_POOLS
          value: "{}"
        # Each pod has a /dev/shm of its own, which needs no volume.
        - name: FERROLB_PROBE_SOCKET
          value: /dev/shm/ferrolb-controller.sock
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: FERROLB_SERVER
          valueFrom:
            configMapKeyRef:
              name: ferrolb
              key: server
              optional: true
        - name: FERROLB_API_SERVERS
          valueFrom:
            configMapKeyRef:
              name: ferrolb-api-servers
              key: endpoints
              optional: true
        resources:
          requests:
            cpu: 10m
            memory: 32Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        volumeMounts:
        - name: log
          mountPath: /etc/ferrolb/log
      volumes:
      # `kubectl create configmap ferrolb-log --from-literal=levels=debug` changes the levels of the log without a restart.
      - name: log
        configMap:
          name: ferrolb-log
          optional: true
