apiVersion: apps/v1
kind: Deployment
metadata:
  name: ferrolb-controller
  namespace: ferrolb-system
  labels: &labels
    app.kubernetes.io/name: ferrolb
    app.kubernetes.io/component: controller
spec:
  # The replicas elect a leader through a Lease. The standby takes over if the leader stops.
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
      # If ferrolb is the service proxy, ClusterIPs and possibly the pod network work only once the agents have their key. The controller
      # creates that key, so it uses the host network and can connect to the API server directly.
      hostNetwork: true
      dnsPolicy: Default
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - key: node-role.kubernetes.io/control-plane
        operator: Exists
        effect: NoSchedule
      # A node is NotReady until its pod network works, which may depend on this controller.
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
        # Probe through a socket, because another controller on the same node may own port 7949.
        livenessProbe:
          exec:
            command: [/ferrolb, controller, --probe=live]
          # Under CPU pressure the probe starts slowly, and a restart would not help. A hung controller loses its Lease within seconds.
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
      # `kubectl create configmap ferrolb-log --from-literal=levels=debug` changes the log levels without a restart.
      - name: log
        configMap:
          name: ferrolb-log
          optional: true
