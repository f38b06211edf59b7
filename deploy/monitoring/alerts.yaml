# Alerts for the Prometheus Operator. With plain Prometheus, use the contents of `spec` as a rule file.
# Controllers serve metrics on port 7949. Agents use 127.0.0.1:10249, like kube-proxy; for remote scraping, start them with
# --metrics-bind-address=[::]:10249. Alongside another proxy, agents listen on port 7472 on all IPs.
# The chart's podMonitor.enabled=true sets that flag and scrapes both components.
# Standalone mode has no controller, so remove FerrolbNoController there.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ferrolb
  namespace: ferrolb-system
spec:
  groups:
  - name: ferrolb
    rules:
    - alert: FerrolbNoController
      expr: sum(ferrolb_controller_leads) == 0 or absent(ferrolb_controller_leads)
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: No controller of ferrolb is in charge
        description: New Services get no address. Services that have one keep it. Check the Deployment ferrolb-controller.
    - alert: FerrolbNotMonitored
      expr: absent(ferrolb_speaker_majority)
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: Prometheus gets no metrics from the nodes of ferrolb
        description: None of the other alerts about nodes can fire. Check the scrape configuration and --metrics-bind-address.
    - alert: FerrolbNodeAlone
      expr: ferrolb_speaker_majority == 0 and ferrolb_speaker_members > 2
      for: 1m
      labels: {severity: critical}
      annotations:
        summary: "{{ $labels.instance }} does not hear more than half of the nodes"
        description: Two nodes may announce the same address. Open UDP port 7947 between the nodes, and run `ferrolb status` on this one.
    - alert: FerrolbNodeGone
      expr: max(ferrolb_speaker_members_by_state{state="dead"}) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: The other nodes have not heard the agent of at least one node for five minutes
        description: Other nodes announce its addresses. `ferrolb status --kubeconfig` names it.
    - alert: FerrolbAddressConflict
      expr: increase(ferrolb_speaker_conflicts_total[10m]) > 0
      labels: {severity: critical}
      annotations:
        summary: Another station claims an address that {{ $labels.instance }} announces
        description: Clients may reach the wrong machine. `ferrolb status` on this node shows the address and who claims it.
    - alert: FerrolbSpeakerProblem
      expr: ferrolb_speaker_problems > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.instance }} has problems with announcing addresses"
        description: "`ferrolb status` on this node says what is wrong and what to do."
    - alert: FerrolbServicesNotProgrammed
      expr: ferrolb_proxy_unprogrammed_services > 0
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: "{{ $labels.instance }} cannot program {{ $value }} Services"
        description: Connections through this node to these Services fail. `ferrolb status` on this node shows the kernel's error.
    - alert: FerrolbConnectionsLost
      expr: ferrolb_proxy_losing_connections == 1
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: "New connections to Service {{ $labels.service }} fail on {{ $labels.instance }}"
        description: "`ferrolb explain` for this Service says which endpoints are concerned, where the connections are lost, and the likely causes."
    - alert: FerrolbBgpSessionDown
      expr: metallb_bgp_session_up == 0
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.instance }} has no BGP session with {{ $labels.peer }}"
        description: This router sends the node no traffic. `ferrolb status` on the node shows the last error of the session.
    - alert: FerrolbKubeProxyRuns
      expr: ferrolb_proxy_kube_proxy_runs == 1
      labels: {severity: critical}
      annotations:
        summary: kube-proxy has come back on {{ $labels.instance }}
        description: Two proxies decide about traffic to Services. Stop kube-proxy for good, then run `ferrolb migrate clean --yes` on this node.
    - alert: FerrolbTableNearlyFull
      expr: ferrolb_proxy_table_usage_ratio > 0.9
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: The kernel's table {{ $labels.table }} on {{ $labels.instance }} is nearly full
        description: Connections fail once it is full. `ferrolb status` on the node says how to make room.
    - alert: FerrolbForeignChanges
      expr: increase(ferrolb_proxy_repairs_total[1h]) > 3
      labels: {severity: warning}
      annotations:
        summary: Something on {{ $labels.instance }} removes what ferrolb programs
        description: ferrolb repairs it each time, but connections may break. Another proxy or a firewall script may still run there.
    - alert: FerrolbPoolAlmostFull
      expr: metallb_allocator_addresses_in_use_total / metallb_allocator_addresses_total > 0.9
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: More than 90% of the addresses of pool {{ $labels.pool }} are assigned
        description: When the pool is full, new Services wait. Add a range to the pool, or delete Services of type LoadBalancer.
    - alert: FerrolbPoolNotInForce
      expr: metallb_k8s_client_config_stale_bool == 1
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: A pool of ferrolb has a mistake, so its last change is not in force
        description: "`ferrolb status --kubeconfig` names the pool and the field."
