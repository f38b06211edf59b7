# Pools of free addresses of your LAN, which are announced on layer 2, for example {lan: [192.0.2.10-192.0.2.50, 2001:db8::/120]}. The
# controller creates them once MetalLB does not run. Your own IPAddressPools work beside them.
pools: {}

# The datapath on nodes where ferrolb is the service proxy: ipvs, nftables, or auto for IPVS wherever the host supports it.
# none: ferrolb never becomes the proxy, and only assigns and announces VIPs.
proxy: auto

# Entries for the ConfigMap ferrolb-roles, which says what ferrolb is responsible for (docs/roles.md). Leave this empty if you use
# `ferrolb migrate`. With GitOps, a complete takeover is {allocation: ferrolb, announcement: ferrolb, proxy: ferrolb}.
roles: {}

# The API server's direct URL, for example https://192.0.2.1:6443. Only a cluster that has never had a service proxy needs it.
# Empty: the URL that kubeadm has recorded in the cluster, which `helm template` cannot see.
server: ""

# Install the definitions of pools and advertisements, and the namespace of the pools. auto: those that the cluster lacks, if Helm can see
# the cluster. Uninstalling keeps them.
crds: auto

# If ferrolb is the proxy, each node reads kube-proxy's settings from the ConfigMap kube-system/kube-proxy when it starts, if the cluster
# has one. kube-proxy's flags in `node.args` override single settings.
inheritKubeProxyConfig: true

# Instead, follow a copy of that ConfigMap in the namespace of this release. It also has the API server's address. Copy it first:
#   kubectl -n kube-system get configmap kube-proxy -o yaml | sed 's/namespace: kube-system/namespace: ferrolb-system/' | kubectl apply -f -
kubeProxyConfig: false

# Announce from nodes with the label node.kubernetes.io/exclude-from-external-load-balancers too. kubeadm puts it on control-plane
# nodes. auto: if Helm sees that all nodes have it, as on minikube, or that MetalLB ignores it.
ignoreExcludeLB: auto

# Keep TCP connections when an address moves (docs/moves.md). With proxy: none, nothing else needs the capability NET_ADMIN, so false
# withholds that too.
handBack: true

# The forwarding method where neither a Service nor its pool names one: nat, or direct, which keeps the addresses of clients, and their
# connections when a node crashes. Read the limits in docs/direct-forwarding.md first.
forwarding: nat

# The most ARP frames that ferrolb sends on an interface of a node in a second; 0 for no limit. Switches with dynamic ARP inspection shut
# a port down above their own limit. Set 10 if that is 15, because the node's kernel sends ARP too.
arpRateLimit: 0

# For how many seconds a BGP router keeps a node's routes after its agent has stopped. That must cover an upgrade, with the pull of the
# image. A node that is switched off without a warning loses its share of the connections for as long. 0: the agent's default of 15.
bgpRestartTime: 0

# Serve only Services with this spec.loadBalancerClass, for example beside another load balancer. Empty: only those without a class.
loadBalancerClass: ""

# The namespace of the pools and advertisements. Empty: metallb-system.
poolNamespace: ""

podWeights:
  # Follow the annotation ferrolb.io/weight of Pods. The nodes may then read all Pods.
  enabled: false
  # Watch only the Pods with these labels, for example app=web.
  selector: ""

image:
  repository: ferrolb
  # The default is the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never. Without one, Kubernetes chooses.
  pullPolicy: ""

# As in a PodSpec, for example [{name: registry}].
imagePullSecrets: []

# error, warn, info, debug or trace, also for single parts: info,ferrolb_speaker=debug. Empty: info.
logLevel: ""

podMonitor:
  # Have the Prometheus operator scrape controllers and nodes. The nodes then show their metrics on all their addresses.
  enabled: false
  # The labels by which your Prometheus selects PodMonitors, for example {release: prometheus}.
  labels: {}
  # For example 30s. Empty: that of your Prometheus.
  interval: ""

controller:
  # One of them writes. The others wait in case it ends.
  replicas: 2
  # Serve the page of `ferrolb ui`, for `kubectl port-forward`. The controllers may then list all events and Leases.
  ui: false
  # Further arguments; `ferrolb controller --help` lists them. They take precedence over those of the chart.
  args: []
  # Further variables, as in a Container.
  env: []
  # Merged into the chart's: requests of 10m and 32Mi, Linux nodes, and a preference for different nodes.
  resources: {}
  nodeSelector: {}
  affinity: {}
  # Added to the chart's, which let a controller start in a cluster where no Service works yet.
  tolerations: []
  # Empty: system-cluster-critical.
  priorityClassName: ""
  podAnnotations: {}
  # Any other fields of Kubernetes' PodSpec and Container. They are merged into those of the chart; a list replaces the chart's.
  pod: {}
  container: {}

node:
  # Further arguments; `ferrolb node --help` lists them. They take precedence over those of the chart.
  args: []
  # Further variables, as in a Container.
  env: []
  # Merged into the chart's: requests of 50m and 64Mi, and Linux nodes. If ferrolb is the proxy, no Service works on a node without an agent.
  resources: {}
  nodeSelector: {}
  affinity: {}
  # Empty: all taints are tolerated. A list replaces that, and a node with another taint then has no proxy.
  tolerations: []
  # Empty: system-node-critical.
  priorityClassName: ""
  podAnnotations: {}
  # As above.
  pod: {}
  container: {}
