# What the steps need beside the users' manifests. AGNHOST stands for the image of Kubernetes' tests.
#
# An API server publishes this itself, but the lab's listens at another port than the nodes see.
apiVersion: v1
kind: Endpoints
metadata:
  name: kubernetes
  labels: {endpointslice.kubernetes.io/skip-mirror: "true"}
subsets: [{addresses: [{ip: 172.17.0.2}], ports: [{name: https, port: 6443}]}]
---
# A client in a pod of each node.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pod}
spec:
  selector: {matchLabels: {client: pod}}
  template:
    metadata: {labels: {client: pod}}
    spec:
      containers: [{name: client, image: AGNHOST}]
---
# A client on each node itself.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node}
spec:
  selector: {matchLabels: {client: node}}
  template:
    metadata: {labels: {client: node}}
    spec:
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      containers: [{name: client, image: AGNHOST, securityContext: {privileged: true}}]
---
# The pods of the users' Services web-svc-*, one on each node.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: AGNHOST
        args: [netexec, --http-port=8000, --udp-port=-1]
        readinessProbe: {httpGet: {port: 8000}, timeoutSeconds: 10}
        # With any proxy, a pod must serve until all nodes have heard of its end.
        lifecycle: {preStop: {sleep: {seconds: 10}}}
---
apiVersion: v1
kind: Service
metadata: {name: web-local}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80, targetPort: 8000}]}
---
# Only one node has an endpoint of this Service.
apiVersion: v1
kind: Pod
metadata: {name: shop, labels: {app: shop}}
spec:
  nodeName: node-1
  containers: [{name: shop, image: AGNHOST, args: [netexec, --http-port=8000, --udp-port=-1]}]
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: shop}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: two-hosts}
spec:
  rules:
  - host: web.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web-svc-cip, port: {number: 80}}}}]}
  - host: shop.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
---
# The ingress controller behind the users' Service of nginx-lb.yaml.
apiVersion: v1
kind: Namespace
metadata: {name: ingress-nginx}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: controller, namespace: ingress-nginx}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: ingress-controller}
rules:
- apiGroups: ["", discovery.k8s.io, networking.k8s.io]
  resources: [services, secrets, nodes, endpointslices, ingresses, ingressclasses]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: ingress-controller}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: ingress-controller}
subjects: [{kind: ServiceAccount, name: controller, namespace: ingress-nginx}]
---
apiVersion: v1
kind: Pod
metadata:
  name: controller
  namespace: ingress-nginx
  labels: {app.kubernetes.io/name: ingress-nginx, app.kubernetes.io/part-of: ingress-nginx}
spec:
  nodeName: node-2
  serviceAccountName: controller
  containers:
  - name: traefik
    image: ferrolb.example/traefik:1
    args:
    - --providers.kubernetesingress
    - --entrypoints.http.address=:8080
    - --entrypoints.https.address=:8443
    - --accesslog
    - --global.checknewversion=false
    - --global.sendanonymoususage=false
    ports: [{name: http, containerPort: 8080}, {name: https, containerPort: 8443}]
    readinessProbe: {tcpSocket: {port: http}, timeoutSeconds: 10}
