apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ferrolb-node
  namespace: ferrolb-system
  labels: &labels
    app.kubernetes.io/name: ferrolb
    app.kubernetes.io/component: node
spec:
  # A rollout proceeds once the new agent has been ready for this long. An agent that cannot start halts the rollout.
  minReadySeconds: 5
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      serviceAccountName: node
      priorityClassName: system-node-critical
      hostNetwork: true
      dnsPolicy: Default
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - operator: Exists
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: node
        image: ferrolb:0.3.0
        args:
        - node
        - --state=/var/lib/ferrolb
        - --key-file=/etc/ferrolb/members/key
        # When it is the proxy, the agent also listens on kube-proxy's health port.
        - --healthz-bind-address=[::]:7948
        - --log-json
        - --log-levels=/etc/ferrolb/log/levels
        readinessProbe:
          httpGet:
            path: /healthz
            port: 7948
          periodSeconds: 5
        env:
        - name: NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        # If ferrolb is the service proxy, the API server's ClusterIP does not work before this pod has programmed it.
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
        # These are environment variables because an older image would reject unknown arguments.
        - name: FERROLB_INHERIT_KUBE_PROXY_CONFIG
          value: "true"
        - name: FERROLB_COEXIST
          value: "true"
        # A container's own /proc/sys is read-only.
        - name: FERROLB_NET_SYSCTLS
          value: /host/proc/sys/net
        resources:
          requests:
            cpu: 50m
            memory: 64Mi
        securityContext:
          runAsUser: 0
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            # NET_ADMIN is for IPVS, nftables, IPs and sysctls, and NET_RAW is for ARP. The kernel loads modules on demand. Add SYS_NICE to
            # give the speaker real-time priority on busy nodes.
            add: [NET_ADMIN, NET_RAW]
        volumeMounts:
        - name: log
          mountPath: /etc/ferrolb/log
        - name: state
          mountPath: /var/lib/ferrolb
        - name: run
          mountPath: /run/ferrolb
        - name: sysctls
          mountPath: /host/proc/sys/net
        - name: members
          mountPath: /etc/ferrolb/members
          readOnly: true
      volumes:
      # `kubectl create configmap ferrolb-log --from-literal=levels=debug` changes the log levels without a restart.
      - name: log
        configMap:
          name: ferrolb-log
          optional: true
      # State that must survive a pod restart.
      - name: state
        hostPath:
          path: /var/lib/ferrolb
          type: DirectoryOrCreate
      # The socket for `ferrolb status`.
      - name: run
        hostPath:
          path: /run/ferrolb
          type: DirectoryOrCreate
      - name: sysctls
        hostPath:
          path: /proc/sys/net
          type: Directory
      # The pod waits until the controller has created this Secret.
      - name: members
        secret:
          secretName: ferrolb-members
          # 0400.
          defaultMode: 256
---
# This Service's EndpointSlices define the members: the nodes that run, or should run, an agent.
apiVersion: v1
kind: Service
metadata:
  name: ferrolb-node
  namespace: ferrolb-system
  labels:
    app.kubernetes.io/name: ferrolb
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ferrolb
    app.kubernetes.io/component: node
  ports:
  - name: members
    protocol: UDP
    port: 7947
