# Pools of unused LAN IPs to announce on layer 2, for example {lan: [192.0.2.10-192.0.2.50, 2001:db8::/120]}. The controller creates the
# pools once MetalLB is not running. You can also define your own IPAddressPools.
pools: {}

# Use the nodes' own IPs as load-balancer IPs, as k3s ServiceLB does. This needs no pool. Services that have or request a pool IP still use
# the pools.
nodeIPs: false

# The datapath on nodes where ferrolb is the service proxy: ipvs, nftables, or auto for IPVS wherever the host supports it.
# none: ferrolb never becomes the proxy, and only assigns and announces VIPs.
proxy: auto

# Entries for the ConfigMap ferrolb-roles, which says what ferrolb is responsible for (docs/roles.md). Leave this empty if you use
# `ferrolb migrate`. With GitOps, a complete takeover is {allocation: ferrolb, announcement: ferrolb, proxy: ferrolb}.
roles: {}

# The API server's direct URL, for example https://192.0.2.1:6443. Only a cluster that has never had a service proxy needs it.
# Empty: the URL that kubeadm has recorded in the cluster, which `helm template` cannot see.
server: ""

# Install the CRDs and the pool namespace. auto installs the missing ones, if Helm can query the cluster. They survive an uninstall.
crds: auto

# If ferrolb is the proxy, each agent reads the ConfigMap kube-system/kube-proxy at startup, if it exists. kube-proxy's flags in `node.args`
# override individual settings.
inheritKubeProxyConfig: true

# Watch a copy of kube-proxy's ConfigMap in the release namespace instead. The copy also provides the API server URL. Create it first:
#   kubectl -n kube-system get configmap kube-proxy -o yaml | sed 's/namespace: kube-system/namespace: ferrolb-system/' | kubectl apply -f -
kubeProxyConfig: false

# Also announce VIPs from nodes labelled node.kubernetes.io/exclude-from-external-load-balancers, such as kubeadm's control-plane nodes.
# auto enables this if Helm finds that all nodes have the label, as on minikube, or that MetalLB ignores it.
ignoreExcludeLB: auto

# Keep TCP connections open when a VIP moves (docs/moves.md). With proxy: none, false also drops the NET_ADMIN capability.
handBack: true

# The forwarding method unless a Service or its pool sets one: nat or direct. Direct forwarding (direct server return, DSR) preserves the
# client source IP, and connections survive a crash of the announcing node. Read the limits in docs/direct-forwarding.md first.
forwarding: nat

# Maximum ARP frames per second on each node interface; 0 means no limit. Switches with dynamic ARP inspection shut down ports that exceed
# their limit. Set 10 if the switch allows 15, because the kernel also sends ARP.
arpRateLimit: 0

# Seconds for which a BGP router keeps a node's routes after the agent stops. Allow enough time for an upgrade, including the image pull. If
# a node loses power, its share of connections fails for this long. 0 uses the agent's default of 15.
bgpRestartTime: 0

# Serve only Services with this spec.loadBalancerClass, for example alongside another load balancer. If empty, serve only Services without a
# class.
loadBalancerClass: ""

# The namespace for pools and advertisements. Defaults to metallb-system.
poolNamespace: ""

podWeights:
  # Apply the Pod annotation ferrolb.io/weight. This grants the agents read access to all Pods.
  enabled: false
  # Watch only the Pods with these labels, for example app=web.
  selector: ""

image:
  repository: ferrolb
  # The default is the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never. If empty, the Kubernetes default applies.
  pullPolicy: ""

# As in a PodSpec, for example [{name: registry}].
imagePullSecrets: []

# error, warn, info (the default), debug or trace. Levels can be set per module: info,ferrolb_speaker=debug.
logLevel: ""

podMonitor:
  # Create Prometheus Operator PodMonitors for the controllers and agents. The agents then expose metrics on all node IPs.
  enabled: false
  # The labels by which your Prometheus selects PodMonitors, for example {release: prometheus}.
  labels: {}
  # The scrape interval, for example 30s. Defaults to your Prometheus setting.
  interval: ""

controller:
  # One replica is the leader, and the others are on standby.
  replicas: 2
  # Serve the web UI for `kubectl port-forward`. This grants the controllers RBAC permission to list all events and Leases.
  ui: false
  # Extra arguments, which override the chart's. See `ferrolb controller --help`.
  args: []
  # Extra environment variables, as in a Container.
  env: []
  # Merged with the defaults: requests of 10m CPU and 32Mi, Linux nodes, and preferred anti-affinity between replicas.
  resources: {}
  nodeSelector: {}
  affinity: {}
  # Added to the default tolerations, which let a controller start before any Service works.
  tolerations: []
  # Defaults to system-cluster-critical.
  priorityClassName: ""
  podAnnotations: {}
  # Other PodSpec and Container fields. Maps are merged with the defaults, and lists replace them.
  pod: {}
  container: {}

node:
  # Extra arguments, which override the chart's. See `ferrolb node --help`.
  args: []
  # Extra environment variables, as in a Container.
  env: []
  # Merged with the defaults: requests of 50m CPU and 64Mi, and Linux nodes. If ferrolb is the proxy, Services work only on nodes that run
  # an agent.
  resources: {}
  nodeSelector: {}
  affinity: {}
  # By default, agents tolerate all taints. If you set a list, nodes with other taints have no proxy.
  tolerations: []
  # Defaults to system-node-critical.
  priorityClassName: ""
  podAnnotations: {}
  # Other PodSpec and Container fields, merged as for the controller.
  pod: {}
  container: {}
