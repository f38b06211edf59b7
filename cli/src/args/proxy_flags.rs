//! kube-proxy's own flags for the fields of a KubeProxyConfiguration, so that its command line works unmodified (kubernetes,
//! `cmd/kube-proxy/app/options.go`). They become such a configuration: whoever reads it follows a field or says why not.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Number, Value, json};

use self::ValueFormat::{Count, Gates, List, Text, Truth};

/// Heading of these arguments.
const HEADING: &str = "Instead of --config, with kube-proxy's names";

/// How the value of a flag is written.
#[derive(Debug, Clone, Copy, PartialEq)]
enum ValueFormat {
    Text,
    Count,
    /// Go's notation; without a value it is true.
    Truth,
    /// Separated by commas.
    List,
    /// `Name=true,Other=false`.
    Gates,
}

/// The flags that the help shows: name, field of the configuration, form, name of the value, help.
static SHOWN: [(&str, &str, ValueFormat, &str, &str); 19] = [
    (
        "cluster-cidr",
        "clusterCIDR",
        Text,
        "CIDRS",
        "Ranges of the pods, one per family, separated by a comma",
    ),
    (
        "detect-local-mode",
        "detectLocalMode",
        Text,
        "MODE",
        "How the traffic of pods is recognised: ClusterCIDR, NodeCIDR, BridgeInterface or InterfaceNamePrefix",
    ),
    (
        "pod-bridge-interface",
        "detectLocal.bridgeInterface",
        Text,
        "NAME",
        "Bridge of the pods, for BridgeInterface",
    ),
    (
        "pod-interface-name-prefix",
        "detectLocal.interfaceNamePrefix",
        Text,
        "PREFIX",
        "Beginning of the names of the pods' interfaces, for InterfaceNamePrefix",
    ),
    (
        "masquerade-all",
        "iptables.masqueradeAll",
        Truth,
        "BOOL",
        "Masquerade all traffic to ClusterIPs",
    ),
    (
        "nodeport-addresses",
        "nodePortAddresses",
        List,
        "CIDRS",
        "Ranges of this node's addresses on which node ports are served, or `primary`, `localhost` or `all`, separated by commas",
    ),
    (
        "ipvs-scheduler",
        "ipvs.scheduler",
        Text,
        "NAME",
        "Scheduler for Services without a scheduler of their own",
    ),
    (
        "ipvs-exclude-cidrs",
        "ipvs.excludeCIDRs",
        List,
        "CIDRS",
        "Ranges whose virtual servers are left alone, separated by commas",
    ),
    (
        "ipvs-strict-arp",
        "ipvs.strictARP",
        Truth,
        "BOOL",
        "Announce no externalIPs; arp_ignore and arp_announce are always set",
    ),
    (
        "ipvs-tcp-timeout",
        "ipvs.tcpTimeout",
        Text,
        "TIME",
        "IPVS timeout of idle TCP connections, like 15m0s; 0s follows conntrack",
    ),
    (
        "ipvs-tcpfin-timeout",
        "ipvs.tcpFinTimeout",
        Text,
        "TIME",
        "IPVS timeout of TCP connections after a FIN",
    ),
    (
        "ipvs-udp-timeout",
        "ipvs.udpTimeout",
        Text,
        "TIME",
        "IPVS timeout of UDP",
    ),
    (
        "conntrack-max-per-core",
        "conntrack.maxPerCore",
        Count,
        "NUMBER",
        "Limit of tracked connections for each core; 0 leaves it as it is",
    ),
    (
        "conntrack-min",
        "conntrack.min",
        Count,
        "NUMBER",
        "Lowest limit of tracked connections, whatever the number of cores",
    ),
    (
        "conntrack-tcp-timeout-established",
        "conntrack.tcpEstablishedTimeout",
        Text,
        "TIME",
        "Conntrack timeout of established TCP connections; 0s keeps it",
    ),
    (
        "conntrack-tcp-timeout-close-wait",
        "conntrack.tcpCloseWaitTimeout",
        Text,
        "TIME",
        "Conntrack timeout of TCP connections in CLOSE_WAIT",
    ),
    (
        "conntrack-tcp-be-liberal",
        "conntrack.tcpBeLiberal",
        Truth,
        "BOOL",
        "Packets outside of the TCP window stay valid for conntrack",
    ),
    (
        "conntrack-udp-timeout",
        "conntrack.udpTimeout",
        Text,
        "TIME",
        "Conntrack timeout of UDP without an answer; 0s keeps it",
    ),
    (
        "conntrack-udp-timeout-stream",
        "conntrack.udpStreamTimeout",
        Text,
        "TIME",
        "Conntrack timeout of UDP with answers",
    ),
];

/// The others: name, field, form. All but the mode have no effect, and a warning says so where that matters.
static HIDDEN: [(&str, &str, ValueFormat); 22] = [
    ("bind-address", "bindAddress", Text),
    ("bind-address-hard-fail", "bindAddressHardFail", Truth),
    ("config-sync-period", "configSyncPeriod", Text),
    ("feature-gates", "featureGates", Gates),
    (
        "iptables-localhost-nodeports",
        "iptables.localhostNodePorts",
        Truth,
    ),
    ("iptables-masquerade-bit", "iptables.masqueradeBit", Count),
    ("iptables-min-sync-period", "iptables.minSyncPeriod", Text),
    ("iptables-sync-period", "iptables.syncPeriod", Text),
    ("ipvs-min-sync-period", "ipvs.minSyncPeriod", Text),
    ("ipvs-sync-period", "ipvs.syncPeriod", Text),
    ("kube-api-burst", "clientConnection.burst", Count),
    (
        "kube-api-content-type",
        "clientConnection.contentType",
        Text,
    ),
    ("kube-api-qps", "clientConnection.qps", Count),
    ("log-flush-frequency", "logging.flushFrequency", Text),
    ("logging-format", "logging.format", Text),
    ("oom-score-adj", "oomScoreAdj", Count),
    ("profiling", "enableProfiling", Truth),
    ("proxy-mode", "mode", Text),
    ("proxy-port-range", "portRange", Text),
    (
        "show-hidden-metrics-for-version",
        "showHiddenMetricsForVersion",
        Text,
    ),
    ("v", "logging.verbosity", Count),
    ("vmodule", "logging.vmodule", Text),
];

/// Flags with which kube-proxy does something else than run, and what to do instead.
static REFUSED: [(&str, &str); 3] = [
    (
        "cleanup",
        "use `ferrolb cleanup`, or `ferrolb migrate clean` for what kube-proxy left",
    ),
    (
        "init-only",
        "a node prepares the kernel whenever it starts, so remove this step; `ferrolb check` says what a machine lacks",
    ),
    (
        "write-config-to",
        "a running node shows its configuration at /configz of its metrics port",
    ),
];

/// What kube-proxy takes as flags: name, field and value of each that is given. A file in `--config` replaces them.
#[derive(Debug, Clone)]
pub(crate) struct ProxyFlags(Vec<(&'static str, &'static str, Value)>);

impl ProxyFlags {
    /// The given flags that a file in `--config` replaces. Those of the log stand beside a file in kube-proxy.
    pub(crate) fn replaced(&self) -> Vec<String> {
        let flags = self.0.iter();
        let flags = flags.filter(|(_, field, _)| !field.starts_with("logging."));
        flags.map(|(name, ..)| format!("--{name}")).collect()
    }

    /// The equivalent KubeProxyConfiguration; `None` if no flag is set.
    pub(crate) fn configuration(&self) -> Option<Value> {
        if self.0.is_empty() {
            return None;
        }
        let mut all = json!({
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "mode": "ipvs",
        });
        for (_, field, value) in &self.0 {
            // Indexing adds what is missing.
            *field
                .split('.')
                .fold(&mut all, |part, name| &mut part[name]) = value.clone();
        }
        Some(all)
    }
}

impl Args for ProxyFlags {
    fn augment_args(command: Command) -> Command {
        let shown = SHOWN.iter().map(|(name, _, form, value, help)| {
            let arg = argument(name, *form);
            arg.value_name(*value).help(*help).help_heading(HEADING)
        });
        let hidden = HIDDEN.iter().map(|(name, _, form)| {
            let arg = argument(name, *form).hide(true);
            match *name {
                "v" => arg.short('v'),
                _ => arg,
            }
        });
        let refused = REFUSED.iter().map(|(name, instead)| {
            let arg = Arg::new(*name).long(*name).hide(true);
            let arg = arg.num_args(0..=1).default_missing_value("true");
            arg.value_parser(|_: &str| Err::<Value, _>(*instead))
        });
        command.args(shown).args(hidden).args(refused)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ProxyFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let shown = SHOWN.iter().map(|(name, field, ..)| (*name, *field));
        let hidden = HIDDEN.iter().map(|(name, field, _)| (*name, *field));
        let given = shown.chain(hidden).filter_map(|(name, field)| {
            let values = matches.get_many::<Value>(name)?.cloned();
            Some((name, field, values.reduce(again)?))
        });
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn argument(name: &'static str, form: ValueFormat) -> Arg {
    let arg = Arg::new(name)
        .long(name)
        .action(ArgAction::Append)
        .allow_negative_numbers(form == Count)
        .value_parser(move |text: &str| value(form, text));
    match form {
        Truth => arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
        _ => arg,
    }
}

/// A flag that is given twice, as Go reads it: lists grow, and of anything else the last counts.
fn again(first: Value, second: Value) -> Value {
    match (first, second) {
        (Value::Array(first), Value::Array(second)) => [first, second].concat().into(),
        (_, second) => second,
    }
}

fn value(form: ValueFormat, text: &str) -> Result<Value, String> {
    match form {
        Text => Ok(text.into()),
        Count => text
            .parse::<Number>()
            .map(Value::Number)
            .map_err(|_| "expected a number".to_owned()),
        Truth => match text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true.into()),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false.into()),
            _ => Err("expected true or false".to_owned()),
        },
        List => Ok(text.split(',').filter(|t| !t.is_empty()).collect()),
        Gates => {
            let gates = text.split(',').filter(|text| !text.is_empty());
            let gates: Result<Map<String, Value>, String> = gates.map(gate).collect();
            gates.map(Value::Object)
        }
    }
}

fn gate(text: &str) -> Result<(String, Value), String> {
    let (name, on) = text
        .split_once('=')
        .ok_or("expected NAME=true or NAME=false, separated by commas")?;
    Ok((name.trim().to_owned(), value(Truth, on.trim())?))
}
