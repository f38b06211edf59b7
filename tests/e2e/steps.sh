# shellcheck shell=bash
# The steps of `make e2e`; tests/tests/e2e.rs runs one at a time, on a client of the LAN. Lines that begin with "=> " are results.
set -euo pipefail
shopt -s inherit_errexit
places=(lan pod-1 pod-2 node-1 node-2)

result() { echo "=> $*"; }
fail() { result "$*" >&2; exit 1; }

# Repeats a command until it succeeds: eventually SECONDS COMMAND...
eventually() {
  local end=$((SECONDS + $1))
  until "${@:2}"; do
    [ $SECONDS -lt $end ] || fail "not within $1 s: ${*:2}"
    sleep 2
  done
}

# A field of the client pod at a place other than the LAN.
client() { kubectl get pods -l "client=${1%-*}" --field-selector "spec.nodeName=node-${1#*-}" -o "jsonpath={.items[0].$2}"; }
# Runs a script at a place.
at() { if [ "$1" = lan ]; then bash -ec "$2"; else kubectl exec "$(client "$1" metadata.name)" -- bash -ec "$2"; fi; }
# Whether the output of a script matches: says PLACE SCRIPT REGEX
says() {
  local output
  output=$(at "$1" "$2" 2>&1) && [[ $output =~ $3 ]] || { echo "$1: $2: $output"; return 1; }
}
everywhere() { for place in "${places[@]}"; do says "$place" "$@" || fail "$place: $1"; done; }

service() { kubectl get service "${@:2}" -o "jsonpath={.$1}"; }
cluster_ip() { service spec.clusterIP "$@"; }
external_ip() { service 'status.loadBalancer.ingress[0].ip' "$@"; }
node_port() { service 'spec.ports[0].nodePort' "$@"; }
rolled_out() { for workload in "${@:2}"; do kubectl -n "$1" rollout status --timeout=10m "$workload"; done; }
curl='curl --silent --show-error --fail --max-time 10'
dig='dig +short +tries=1 +time=10'

kubeadm_addons() { kubeadm init phase addon all --config tests/e2e/kubeadm.yaml --kubeconfig "$KUBECONFIG"; }
all_addons() {
  kubeadm_addons
  eventually 600 kubectl get node node-1 node-2
  rolled_out kube-system daemonset/kube-proxy
}

# CoreDNS and kube-proxy's ConfigMap, from kubeadm itself.
addons() {
  kubeadm_addons
  kubectl -n kube-system delete daemonset kube-proxy --cascade=foreground
  eventually 600 kubectl get node node-1 node-2
}

# Before the plugin, which reaches the API server through its ClusterIP.
install_ferrolb() {
  bash -ex "$HOME/install"
  kubectl apply -f deploy/examples/metallb-config.yaml
  rolled_out ferrolb-system deployment/ferrolb-controller daemonset/ferrolb-node
}

install_plugin() {
  kubectl create -f "$BUILT/$PLUGIN.yaml"
  case $PLUGIN in
    flannel) rolled_out kube-flannel daemonset/kube-flannel-ds ;;
    calico) rolled_out kube-system daemonset/calico-node ;;
  esac
  rolled_out kube-system deployment/coredns
}

workloads() {
  local image
  image=$(tar -xOf "$BUILT/images/common/agnhost.tar" manifest.json | grep -o 'ferrolb.example/agnhost:[^"]*')
  kubectl apply -n kube-system -f deploy/examples/kube-system/coredns-svc-lb.yaml
  sed "s|image: AGNHOST|image: $image|" tests/e2e/workloads.yaml | kubectl apply -f -
  kubectl apply -f deploy/examples/nginx-lb.yaml -f deploy/examples/web-svc-cip.yaml -f deploy/examples/web-svc-lb.yaml
  rolled_out default daemonset/{pod,node,web}
  routes
  kubectl wait --for=condition=Ready --timeout=5m --all pods --all-namespaces
  eventually 60 says lan "$curl http://$(external_ip -n ingress-nginx ingress-nginx)/hostname -H 'Host: shop.example.com'" shop
}

routes() {
  local place
  ip route replace 10.96.0.0/12 via 172.17.0.11
  # On a node, the API server would have the plugin's routes to the pods.
  for place in pod-1 pod-2; do
    local address block
    address=$(client $place status.podIP)
    case $PLUGIN in
      flannel) block=${address%.*}.0/24 ;;
      calico) block=${address%.*}.$((${address##*.} & 192))/26 ;;
    esac
    nsenter "--net=$API_NETNS" ip route replace "$block" via "$(client $place status.hostIP)"
  done
}

# The nodes' kernel has both datapaths, and only the chosen one may serve.
datapath() {
  local place servers='^[1-9]'
  if [ "$PROXY" = nftables ]; then servers='^0$'; fi
  for place in node-1 node-2; do
    says $place 'grep -c ^TCP /proc/net/ip_vs || true' "$servers" || fail "$place does not serve with $PROXY"
  done
}

# Ten questions over each protocol, so that both servers are asked even if they are chosen at random.
resolves() {
  everywhere "for how in +notcp +tcp; do $dig \$how @$1 kubernetes.default.svc.cluster.local{,,,,,,,,,}; done | xargs" \
    '^(10\.96\.0\.1 ?){20}$'
}
cluster_dns() { resolves "$(cluster_ip -n kube-system kube-dns)"; }

shared_address() {
  for name in coredns-svc-lb-{tcp,udp}; do
    [ "$(external_ip -n kube-system $name)" = 172.17.255.2 ] || fail "$name has another address"
  done
  resolves 172.17.255.2
}

api_server() {
  local account=/var/run/secrets/kubernetes.io/serviceaccount
  says lan "$curl --insecure https://10.96.0.1/version" gitVersion
  places=("${places[@]:1}")
  everywhere "$curl --cacert $account/ca.crt --oauth2-bearer \$(cat $account/token) https://kubernetes.default/api" APIVersions
}

logged() { kubectl -n ingress-nginx logs controller | grep "^$1 .*?from=$2 "; }
ingress() {
  local address host place
  address=$(external_ip -n ingress-nginx ingress-nginx)
  for host in web shop; do everywhere "$curl -H 'Host: $host.example.com' http://$address/hostname" "^$host"; done
  for place in lan pod-1 pod-2; do
    at $place "$curl -H 'Host: shop.example.com' http://$address/hostname?from=$place"
    eventually 20 logged "$(if [ $place = lan ]; then echo 172.17.0.100; else client $place status.podIP; fi)" $place
  done
}

# Whether a pod reaches `shop` by its ClusterIP, its node port and its load-balancer address: reaches PLACE "CODE CODE CODE"
reaches() {
  local targets
  targets="$(cluster_ip shop) $(client "$1" status.hostIP):$(node_port shop) $(external_ip shop)"
  says "$1" "for to in $targets; do curl -s -m 5 -o /dev/null -w '%{http_code} ' \$to || true; done" "^$2 \$"
}
# The allowed pod is once on the node of the server, and once on the other.
network_policy() {
  kubectl apply -f - <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shop}
spec: {podSelector: {matchLabels: {app: shop}}, ingress: [{from: [{podSelector: {matchLabels: {allowed: "true"}}}]}]}
END
  for pair in "pod-1 pod-2" "pod-2 pod-1"; do
    read -r allowed denied <<<"$pair"
    kubectl label --overwrite pod "$(client "$allowed" metadata.name)" allowed=true
    kubectl label --overwrite pod "$(client "$denied" metadata.name)" allowed=false
    eventually 60 reaches "$denied" "000 000 000"
    eventually 60 reaches "$allowed" "200 200 200"
  done
  kubectl delete networkpolicy shop
}

# Runs a command while every place opens new connections to the web servers in every way, and fails if one is lost.
without_loss() {
  local place urls clients=() stop="\${TMPDIR:-/tmp}/stop-$$"
  urls="http://{$(cluster_ip web-svc-cip),$(external_ip web-svc-lb),$(external_ip web-local),172.17.0.12:$(node_port web-svc-lb)}"
  for place in "${places[@]}"; do
    at "$place" "until [ -e $stop ]; do
      $curl --rate 5/s -H 'Connection: close' -w '\n%{http_code} %{url}\n' '$urls/hostname?[1-5]' || true
    done" >"$HOME/requests-$place" 2>&1 &
    clients+=($!)
  done
  for place in "${places[@]}"; do eventually 60 grep -q '^200 ' "$HOME/requests-$place"; done
  ("$@") &
  local code=0 sent lost
  wait $! || code=$?
  for place in "${places[@]}"; do at "$place" "touch $stop"; done
  for place in "${clients[@]}"; do wait "$place"; done
  sent=$(cat "$HOME"/requests-* | grep -c '^[0-9]* http')
  lost=$(grep '^[0-9]* http' "$HOME"/requests-* | grep -v ':200 ' || true)
  result "$(grep -c . <<<"$lost") of $sent requests lost"
  [ -z "$lost" ] || { echo "$lost"; grep '^curl' "$HOME"/requests-*; exit 1; }
  return $code
}

restart_backends() {
  local old
  mapfile -t old < <(kubectl get pods -l app=web -o name)
  kubectl rollout restart daemonset/web
  rolled_out default daemonset/web
  kubectl wait --for=delete --timeout=5m "${old[@]}"
}
backends_roll() { without_loss restart_backends; }

upgrade_ferrolb() {
  bash -ex "$HOME/upgrade"
  rolled_out ferrolb-system deployment/ferrolb-controller daemonset/ferrolb-node
  says lan "kubectl -n ferrolb-system get daemonset ferrolb-node -o wide" ferrolb:next
  datapath
}
ferrolb_rolls() { without_loss upgrade_ferrolb; }

# Runs a group of Kubernetes' own tests, and fails unless all that are chosen pass: suite NAME REGEX [OPTION OF GINKGO...]
# They run on the client behind the router, because they take a source in the nodes' /16 for a masqueraded one.
suite() {
  local code=0 log=$HOME/ginkgo-$1.log all passed failed
  printf '%s: ferrolb.example\n' promoterE2eRegistry gcRegistry >"$HOME/registries.yaml"
  # Without --num-nodes, only the first process counts the nodes, and the others skip the tests that need two.
  KUBE_TEST_REPO_LIST=$HOME/registries.yaml nsenter "--net=$OUTSIDE_NETNS" ginkgo --no-color --procs=3 --timeout=60m \
    --focus="$2" "${@:3}" "$BUILT/bin/e2e.test" \
    -- --provider=skeleton --num-nodes=2 --kubeconfig="$KUBECONFIG" --disable-log-dump >"$log" 2>&1 || code=$?
  sed -nE 's/^ *(\[(FAIL|TIMEDOUT|PANICKED!)\] .*)/=> \1/p' "$log"
  read -r passed failed < <(sed -nE 's/^(SUCCESS|FAIL)!.* ([0-9]+) Passed \| ([0-9]+) Failed.*/\2 \3/p' "$log") || fail "$log has no counts"
  # Ginkgo counts the tests of all other groups as skipped.
  all=$(e2e.test --list-tests | grep -cE "$2") || fail "$1 has no tests"
  result "$1: $passed passed, $failed failed, $((all - passed - failed)) skipped"
  [ "$passed" != 0 ] || fail "no test of $1 has passed"
  grep -aq "^Will run $((passed + failed)) of" "$log" || fail "tests of $1 that are not left out did not run"
  return $code
}
conformance() { suite Conformance '\[sig-network\].*\[Conformance\]'; }
conntrack_group() { suite Conntrack '\[sig-network\] Conntrack '; }
services_group() {
  local left_out=(
    # They delete the pods of these programs, and this cluster has none.
    --skip='should work after restarting (kube-proxy|apiserver)'
    # It needs three nodes.
    --skip='should implement NodePort and HealthCheckNodePort correctly when ExternalTrafficPolicy changes'
  )
  # This test must end within the 100 s that its pod takes to terminate. Beside others, it is too slow here.
  local timed='should fallback to local terminating endpoints .* externalTrafficPolicy=Local' code=0
  suite Services '\[sig-network\] Services ' "${left_out[@]}" --skip="$timed" || code=$?
  suite TerminatingEndpoints "$timed" || code=$?
  return $code
}
granular_services_group() {
  # This test always skips itself.
  local left_out=(--skip='should function for node-Service: sctp')
  # Linux gives VXLAN a wrong UDP checksum around a pod's SCTP packet that IPVS has translated.
  if [ "$PROXY" = ipvs ]; then left_out+=(--skip='should function for (pod|endpoint)-Service: sctp'); fi
  suite GranularServices '\[sig-network\] Networking Granular Checks: Services ' "${left_out[@]}"
}

# Turns direct forwarding on for the Services of these names, as soon as a test has made them.
forward_directly() {
  local name namespace
  while sleep 5; do
    kubectl get services -A --no-headers -o custom-columns=:metadata.namespace,:metadata.name | while read -r namespace name; do
      if [[ " $* " = *" $name "* ]]; then kubectl -n "$namespace" annotate --overwrite service "$name" ferrolb.io/forwarding=direct; fi
    done || true
  done
}
load_balancers_group() {
  local left_out=(
    # It expects the finalizer of the cloud providers' controller, which ferrolb does not set.
    --skip='should handle load balancer cleanup finalizer for service'
    # Their pods have no readiness probe. On these nodes they are ready seconds before they listen, and refuse too many requests.
    --skip='should not have connectivity disruption during rolling update with externalTrafficPolicy=(Cluster|Local)'
  )
  # "should target all nodes with endpoints" and "should be able to switch session affinity ... with Local traffic policy" expect the
  # pods of several nodes to answer under the policy Local. By default, only those of the address's owner do.
  forward_directly external-local-update affinity-lb-esipp-transition >/dev/null &
  # shellcheck disable=SC2064
  trap "kill $!" EXIT
  suite LoadBalancers '\[sig-network\] LoadBalancers ' "${left_out[@]}"
}

healthy() {
  local restarts
  # Kubernetes' tests starve the nodes, which say so for a while.
  eventually 600 ferrolb check --kubeconfig
  ferrolb status --kubeconfig
  restarts=$(kubectl -n ferrolb-system get pods -o 'jsonpath={..restartCount}')
  [[ $restarts =~ ^[0\ ]+$ ]] || fail "pods of ferrolb have restarted: $restarts"
}

# The Leases of the first installation stay behind.
another_namespace() {
  helm uninstall ferrolb --namespace ferrolb-system --cascade foreground --wait
  sed s/ferrolb-system/load-balancer/ "$HOME/install" | bash -ex
  rolled_out load-balancer deployment/ferrolb-controller daemonset/ferrolb-node
  eventually 300 ferrolb check --kubeconfig
}

has_rules() { kubectl -n kube-system exec daemonset/kube-proxy -- iptables-save -t nat | grep -c '^-A KUBE-SEP'; }
# What `kubeadm upgrade` does if nobody has kept kube-proxy away. The agents give way to it, and take over again when it goes.
kube_proxy_returns() {
  kubeadm init phase addon kube-proxy --config tests/e2e/kubeadm.yaml --kubeconfig "$KUBECONFIG"
  rolled_out kube-system daemonset/kube-proxy
  eventually 180 has_rules
  eventually 180 says lan 'ferrolb status --kubeconfig' 'On 2 of 2 nodes, ferrolb only announces'
  kubectl -n kube-system delete daemonset kube-proxy --cascade=foreground
  eventually 180 says lan "ferrolb status --kubeconfig | grep -c ' $PROXY\$'" '^2$'
  eventually 180 ferrolb check --kubeconfig
  # kube-proxy's rules would still lead to the old pods.
  restart_backends
  everywhere "$curl http://$(cluster_ip web-svc-cip)/hostname" ^web
}

install_beside_kube_proxy() {
  grep -v '^ferrolb migrate' "$HOME/migration" | bash -ex
  rolled_out ferrolb-system deployment/ferrolb-controller daemonset/ferrolb-node
}
# Runs the manual's command, and agrees to its plan: migrate apply|undo
migrate() {
  local command
  command=$(grep "^ferrolb migrate $1" "$HOME/migration")
  bash -exc "$command" <<<y
}
take_over() {
  without_loss migrate apply
  datapath
  eventually 120 says lan 'kubectl -n kube-system get pods -l k8s-app=kube-proxy -o name' '^$'
  eventually 180 ferrolb check --kubeconfig
}
give_back() {
  local place
  without_loss migrate undo
  has_rules
  for place in node-1 node-2; do
    eventually 60 says $place 'grep -cE "^(TCP|UDP)" /proc/net/ip_vs || true' '^0$'
    says $place 'grep -c kube-ipvs0 /proc/net/dev || true' '^0$' || fail "$place still has kube-ipvs0"
  done
  # Stale rules would still lead to the old pods.
  restart_backends
  everywhere "$curl http://$(external_ip web-svc-lb)/hostname" ^web
}

# The numbers of the nodes that answer ARP for an address. The last digit of a node's MAC address is its number.
announcers() { { arping -b -c 1 -I eth0 "$1" || true; } | sed -n 's/.*\[02:00:00:00:00:0\(.\)\].*/\1/p' | sort -u | xargs; }
announces() { [ "$(announcers "$2")" = "$1" ]; }

# Under Cluster, forty requests reach both pods, which see the client.
sees_client() {
  says lan "for path in clientip hostname; do $curl -H 'Connection: close' -w '\n' \"http://$1/\$path?[1-20]\"; done | cut -d : -f 1 | sort -u | xargs" \
    '^172\.17\.0\.100 web-[a-z0-9]+ web-[a-z0-9]+$'
}
# Whether the pod answers on an open connection. Its answer ends with the message.
echoes() {
  printf 'GET /echo?msg=~ HTTP/1.1\r\nHost: web\r\n\r\n' >&"$1"
  read -r -d '~' -t 20 -u "$1" && [[ $REPLY = 'HTTP/1.1 200'* ]]
}
admit() {
  kubectl apply -f - <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec: {podSelector: {matchLabels: {app: web}}, ingress: [{from: [{ipBlock: $1}]}]}
END
}
direct() {
  local address connection connections=() from
  kubectl expose service web-local --name web-direct --type LoadBalancer --port 80 --target-port 8000
  trap 'kubectl delete --ignore-not-found service/web-direct networkpolicy/web' EXIT
  kubectl annotate service web-direct ferrolb.io/forwarding=direct
  kubectl wait --timeout=2m '--for=jsonpath={.status.loadBalancer.ingress}' service/web-direct
  [ "$(service spec.externalTrafficPolicy web-direct)" = Cluster ]
  address=$(external_ip web-direct)
  eventually 60 sees_client "$address"
  everywhere "$curl http://$address/hostname" ^web
  eventually 60 says lan 'ferrolb explain web-direct --kubeconfig' 'node-1 \(50%\) and node-2 \(50%\)'
  for _ in {1..20}; do
    exec {connection}<>"/dev/tcp/$address/80"
    echoes "$connection"
    connections+=("$connection")
  done
  for _ in 1 2; do
    from=$(announcers "$address")
    kubectl annotate node "node-$from" ferrolb.io/drain=true
    eventually 60 announces $((3 - from)) "$address"
    kubectl annotate node "node-$from" ferrolb.io/drain-
    for connection in "${connections[@]}"; do echoes "$connection" || fail "a connection broke when the address left node-$from"; done
  done
  result "${#connections[@]} connections lasted through two moves, and both pods see the client"
  [ "$PLUGIN" = calico ] || return 0
  admit '{cidr: 0.0.0.0/0, except: [172.17.0.100/32]}'
  eventually 60 says lan "curl -s -m 1 -o /dev/null -w '%{http_code}' 'http://$address/?[1-8]' || true" '^0{24}$'
  admit '{cidr: 172.17.0.100/32}'
  eventually 60 sees_client "$address"
  result "a NetworkPolicy decides by the client's address"
}

outside() { nsenter --net="$OUTSIDE_NETNS" "$@"; }
routed_by() { [ "$(kubectl -n metallb-system get servicebgpstatuses -o 'jsonpath={.items[*].status.node}' | xargs -rn 1 | sort | xargs)" = "$*" ]; }
# With the objects of the manual, and BIRD on the router.
bgp() {
  local address
  # Pools cannot come from the old ConfigMap and from IPAddressPools at once.
  ferrolb migrate config deploy/examples/metallb-config.yaml >"$HOME/migrated.yaml"
  trap 'kubectl delete --ignore-not-found service/web-routed; kubectl apply -f deploy/examples/metallb-config.yaml
    kubectl delete --ignore-not-found -f "$HOME/bgp.yaml" -f "$HOME/migrated.yaml"' EXIT
  kubectl apply -f "$HOME/migrated.yaml" -f "$HOME/bgp.yaml"
  kubectl delete -f deploy/examples/metallb-config.yaml
  kubectl expose service web-local --name web-routed --type LoadBalancer --port 80 --target-port 8000 \
    --overrides '{"metadata": {"annotations": {"metallb.io/address-pool": "routed"}}}'
  kubectl wait --timeout=2m '--for=jsonpath={.status.loadBalancer.ingress}' service/web-routed
  address=$(external_ip web-routed)
  eventually 60 routed_by node-1 node-2
  eventually 60 outside $curl "http://$address/hostname"
  [ "$(outside $curl -w '\n' "http://$address/hostname?[1-40]" -H 'Connection: close' | sort -u | wc -l)" = 2 ] || fail "not both pods answer"
  says lan 'ferrolb explain web-routed --kubeconfig' "announces $address to router"
  kubectl annotate node node-1 ferrolb.io/drain=true
  eventually 60 routed_by node-2
  outside $curl "http://$address/hostname?[1-40]" -H 'Connection: close' || fail "a request failed while node-1 was drained"
  kubectl annotate node node-1 ferrolb.io/drain-
  eventually 60 routed_by node-1 node-2
  result "both nodes announce $address to BIRD, and a drained one withdraws it"
}

node_off() {
  local address gone left
  address=$(external_ip web-local)
  gone=$(announcers "$address")
  [[ $gone =~ ^[12]$ ]] || fail "$address is announced by: $gone"
  left=$((3 - gone))
  says lan "$curl http://$address/hostname" ^web
  # The answer of this command never comes.
  timeout 120 kubectl exec "$(client "node-$gone" metadata.name)" -- bash -c 'echo o >/proc/sysrq-trigger' >/dev/null 2>&1 &
  eventually 60 grep -q 'Power down' "$HOME/node-$gone/console"
  kill $! || true
  # The client's ARP cache still has the old node, unless the new one has corrected it.
  eventually 30 says lan "$curl --max-time 1 http://$address/hostname" ^web
  for address in "$address" "$(external_ip web-svc-lb)" 172.17.255.2; do eventually 30 announces $left "$address"; done
  # Kubernetes misses the node after 50 s, and until then its pods stay endpoints. Twenty requests do not avoid them by chance.
  for place in lan pod-$left node-$left; do
    says "$place" "$curl --max-time 5 -H 'Connection: close' 'http://$(external_ip web-svc-lb)/hostname?[1-20]' --fail-early" ^web
  done
}

"$@"
