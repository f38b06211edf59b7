apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ferrolb-node
  namespace: ferrolb-system
  labels: &labels
    app.kubernetes.io/name: ferrolb
    app.kubernetes.io/component: node
spec:
  # A roll-out continues with the next node once a node has been ready for this long. A node that cannot start stops it.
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
        # As the proxy, the agent answers at kube-proxy's port too.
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
        # Variables and not arguments, so that the image of an earlier version still starts with these manifests.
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
            # IPVS, nftables, addresses and sysctls; ARP. The kernel loads its modules itself on demand. Add SYS_NICE to give the speaker
            # real-time priority on busy machines.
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
      # `kubectl create configmap ferrolb-log --from-literal=levels=debug` changes the levels of the log without a restart.
      - name: log
        configMap:
          name: ferrolb-log
          optional: true
      # What must outlive the pod.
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
      # The controller creates it; the pod waits until it exists.
      - name: members
        secret:
          secretName: ferrolb-members
          # 0400.
          defaultMode: 256
---
# Its EndpointSlices name the nodes on which an agent runs or is meant to run: the members.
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
