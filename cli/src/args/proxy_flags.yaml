# kube-proxy's flags. proxy_flags.rs describes the keys.

flags:
- {name: cluster-cidr, field: clusterCIDR, format: text, value: CIDRS,
   help: "Pod CIDRs, one per IP family, separated by a comma"}
- {name: detect-local-mode, field: detectLocalMode, format: text, value: MODE,
   help: "How to detect pod traffic: ClusterCIDR, NodeCIDR, BridgeInterface or InterfaceNamePrefix"}
- {name: pod-bridge-interface, field: detectLocal.bridgeInterface, format: text, value: NAME,
   help: "Name of the pod bridge, for BridgeInterface"}
- {name: pod-interface-name-prefix, field: detectLocal.interfaceNamePrefix, format: text, value: PREFIX,
   help: "Name prefix of pod interfaces, for InterfaceNamePrefix"}
- {name: masquerade-all, field: iptables.masqueradeAll, format: bool, value: BOOL,
   help: "Masquerade (SNAT) all traffic to ClusterIPs"}
- {name: nodeport-addresses, field: nodePortAddresses, format: list, value: CIDRS,
   help: "CIDRs of the node IPs that serve NodePorts, or `primary`, `localhost` or `all`, separated by commas"}
- {name: ipvs-scheduler, field: ipvs.scheduler, format: text, value: NAME,
   help: "Load-balancing algorithm for Services that do not set a scheduler"}
- {name: ipvs-exclude-cidrs, field: ipvs.excludeCIDRs, format: list, value: CIDRS,
   help: "CIDRs whose virtual servers are left alone, separated by commas"}
- {name: ipvs-strict-arp, field: ipvs.strictARP, format: bool, value: BOOL,
   help: "Do not announce externalIPs; arp_ignore and arp_announce are always set"}
- {name: ipvs-tcp-timeout, field: ipvs.tcpTimeout, format: text, value: TIME,
   help: "IPVS timeout for idle TCP connections, like 15m0s; 0s follows conntrack"}
- {name: ipvs-tcpfin-timeout, field: ipvs.tcpFinTimeout, format: text, value: TIME,
   help: "IPVS timeout for TCP connections after a FIN"}
- {name: ipvs-udp-timeout, field: ipvs.udpTimeout, format: text, value: TIME,
   help: "IPVS timeout for UDP"}
- {name: conntrack-max-per-core, field: conntrack.maxPerCore, format: number, value: NUMBER,
   help: "Maximum conntrack entries per CPU core; 0 keeps the current limit"}
- {name: conntrack-min, field: conntrack.min, format: number, value: NUMBER,
   help: "Minimum conntrack limit, regardless of the number of CPU cores"}
- {name: conntrack-tcp-timeout-established, field: conntrack.tcpEstablishedTimeout, format: text, value: TIME,
   help: "Conntrack timeout for established TCP connections; 0s keeps the current value"}
- {name: conntrack-tcp-timeout-close-wait, field: conntrack.tcpCloseWaitTimeout, format: text, value: TIME,
   help: "Conntrack timeout for TCP connections in CLOSE_WAIT"}
- {name: conntrack-tcp-be-liberal, field: conntrack.tcpBeLiberal, format: bool, value: BOOL,
   help: "Make conntrack accept packets outside the TCP window"}
- {name: conntrack-udp-timeout, field: conntrack.udpTimeout, format: text, value: TIME,
   help: "Conntrack timeout for unreplied UDP flows; 0s keeps the current value"}
- {name: conntrack-udp-timeout-stream, field: conntrack.udpStreamTimeout, format: text, value: TIME,
   help: "Conntrack timeout for UDP flows with replies"}

# Hidden from --help. Only proxy-mode has an effect; the others cause a warning where that matters.
- {name: bind-address, field: bindAddress, format: text}
- {name: bind-address-hard-fail, field: bindAddressHardFail, format: bool}
- {name: config-sync-period, field: configSyncPeriod, format: text}
- {name: feature-gates, field: featureGates, format: gates}
- {name: iptables-localhost-nodeports, field: iptables.localhostNodePorts, format: bool}
- {name: iptables-masquerade-bit, field: iptables.masqueradeBit, format: number}
- {name: iptables-min-sync-period, field: iptables.minSyncPeriod, format: text}
- {name: iptables-sync-period, field: iptables.syncPeriod, format: text}
- {name: ipvs-min-sync-period, field: ipvs.minSyncPeriod, format: text}
- {name: ipvs-sync-period, field: ipvs.syncPeriod, format: text}
- {name: kube-api-burst, field: clientConnection.burst, format: number}
- {name: kube-api-content-type, field: clientConnection.contentType, format: text}
- {name: kube-api-qps, field: clientConnection.qps, format: number}
- {name: log-flush-frequency, field: logging.flushFrequency, format: text}
- {name: logging-format, field: logging.format, format: text}
- {name: oom-score-adj, field: oomScoreAdj, format: number}
- {name: profiling, field: enableProfiling, format: bool}
- {name: proxy-mode, field: mode, format: text}
- {name: proxy-port-range, field: portRange, format: text}
- {name: show-hidden-metrics-for-version, field: showHiddenMetricsForVersion, format: text}
- {name: v, field: logging.verbosity, format: number, short: v}
- {name: vmodule, field: logging.vmodule, format: text}

refused:
  cleanup: "use `ferrolb cleanup`, or `ferrolb migrate clean` for what kube-proxy left"
  init-only: "a node prepares the kernel whenever it starts, so remove this step; `ferrolb check` says what a machine lacks"
  write-config-to: "a running node shows its configuration at /configz of its metrics port"
