#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};

use super::*;
use crate::command::{Cli, Command};

#[test]
fn what_is_about_a_cluster_and_nothing_else_stands_under_that_heading() {
    for name in ["node", "controller"] {
        let program = Cli::command();
        let command = program.find_subcommand(name).unwrap();
        let under = command
            .get_arguments()
            .filter(|a| a.get_help_heading() == Some(CLUSTER_HEADING));
        let under: Vec<&str> = under.filter_map(|a| a.get_long()).collect();
        let expected = [
            "kubeconfig",
            "context",
            "server",
            "namespace",
            "lb-class",
            "coexist",
        ];
        assert_eq!(under, expected, "{name}");
    }
}

#[test]
fn a_namespace_of_the_pools_is_refused_where_a_folder_says_it() {
    let with = |more: &[&'static str]| {
        let line = ["ferrolb", "node", "--manifests", "m", "--state", "s"];
        Cli::try_parse_from(line.iter().chain(more))
    };
    assert!(with(&[]).is_ok());
    let error = with(&["--namespace", "lb"]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ArgumentConflict);
    assert_eq!(error.exit_code(), 2);
}

#[test]
fn service_cidrs_may_be_separated_by_commas_as_for_the_api_server() {
    let line = [
        "ferrolb",
        "node",
        "--state=s",
        "--service-cidr=10.96.0.0/12,fd00::/112",
    ];
    let matches = Cli::command().try_get_matches_from(line).unwrap();
    let node = matches.subcommand_matches("node").unwrap();
    let ranges = node.get_many::<IpNet>("service_cidr").unwrap();
    assert_eq!(
        Vec::from_iter(ranges.map(ToString::to_string)),
        ["10.96.0.0/12", "fd00::/112"]
    );
}

#[test]
fn a_port_of_zero_is_refused() {
    let line = [
        "ferrolb",
        "node",
        "--manifests",
        "m",
        "--state",
        "s",
        "--port",
        "0",
    ];
    assert_eq!(Cli::try_parse_from(line).unwrap_err().exit_code(), 2);
}

#[test]
fn no_line_of_help_is_longer_than_a_terminal_of_80_columns() {
    let mut program = Cli::command();
    program.build();
    let commands = program.get_subcommands().cloned();
    for mut command in commands.chain([Cli::command()]) {
        for text in [command.render_help(), command.render_long_help()] {
            let text = text.to_string();
            let long = text.lines().find(|line| line.chars().count() > 80);
            assert_eq!(long, None, "{}", command.get_name());
        }
    }
}

/// A longer line is broken where the terminal ends, and the rest of an example then looks like a command.
#[test]
fn no_example_is_broken_by_the_end_of_a_line() {
    let mut commands = vec![Cli::command()];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().cloned());
        let after = [command.get_after_help(), command.get_after_long_help()];
        let text: String = after
            .into_iter()
            .flatten()
            .map(ToString::to_string)
            .collect();
        let long = text.lines().find(|line| line.chars().count() > 80);
        assert_eq!(long, None, "{}", command.get_name());
    }
}

#[test]
fn every_command_that_takes_arguments_shows_an_example_and_its_exit_codes() {
    for command in Cli::command().get_subcommands() {
        let after = command.get_after_help().map(ToString::to_string);
        let after = after.unwrap_or_default();
        assert!(after.contains("Example"), "{}", command.get_name());
        let runs = ["node", "controller", "status", "cleanup", "migrate"];
        if runs.contains(&command.get_name()) {
            assert!(after.contains("Exit codes: 0 "), "{}", command.get_name());
        }
    }
}

#[test]
fn the_flags_of_kube_proxy_say_the_same_as_its_file() {
    use ferrolb_source::proxy_config::parse;
    let flags = |more: &str| node(more).unwrap().proxy_flags.configuration();
    assert_eq!(flags(""), None);
    let all = "--cluster-cidr 10.244.0.0/16,fd00::/48 --detect-local-mode BridgeInterface --pod-bridge-interface cni0 --masquerade-all \
               --nodeport-addresses 192.0.2.0/24,198.51.100.0/24 --ipvs-scheduler wlc --ipvs-exclude-cidrs 10.9.0.0/16 --ipvs-strict-arp \
               --ipvs-tcp-timeout 1m --ipvs-tcpfin-timeout 2m --ipvs-udp-timeout 3m --conntrack-max-per-core 7 --conntrack-min 8 \
               --conntrack-tcp-timeout-established 4m --conntrack-tcp-timeout-close-wait 5m --conntrack-tcp-be-liberal \
               --conntrack-udp-timeout 6m --conntrack-udp-timeout-stream 7m";
    let file = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\nmode: ipvs\n\
                clusterCIDR: 10.244.0.0/16,fd00::/48\ndetectLocalMode: BridgeInterface\ndetectLocal: {bridgeInterface: cni0}\n\
                iptables: {masqueradeAll: true}\nnodePortAddresses: [192.0.2.0/24, 198.51.100.0/24]\n\
                ipvs: {scheduler: wlc, excludeCIDRs: [10.9.0.0/16], strictARP: true, tcpTimeout: 1m, tcpFinTimeout: 2m, udpTimeout: 3m}\n\
                conntrack: {maxPerCore: 7, min: 8, tcpEstablishedTimeout: 4m, tcpCloseWaitTimeout: 5m, tcpBeLiberal: true, udpTimeout: 6m, \
                udpStreamTimeout: 7m}\n";
    let said = parse(&flags(all).unwrap().to_string()).unwrap();
    assert_eq!(said, parse(file).unwrap());
    assert_eq!(said.1, []);
    let prefix = "--detect-local-mode InterfaceNamePrefix --pod-interface-name-prefix veth";
    let (config, _) = parse(&flags(prefix).unwrap().to_string()).unwrap();
    assert_eq!(config.detect_local.to_string(), "InterfaceNamePrefix");
}

fn node(more: &str) -> Result<NodeArgs, clap::Error> {
    let line = "ferrolb node --manifests m --state s";
    let words = line.split(' ').chain(more.split_whitespace());
    match Cli::try_parse_from(words)?.command {
        Command::Node(args) => Ok(*args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn kube_proxys_other_flags_are_taken_and_reported_like_the_fields_of_its_file() {
    use ferrolb_source::proxy_config::parse;
    for (flags, expected) in [
        ("--proxy-mode=ipvs", &[][..]),
        ("--proxy-mode=iptables", &["mode"]),
        ("--bind-address=0.0.0.0", &[]),
        ("--bind-address 192.0.2.1", &["bindAddress"]),
        ("--ipvs-sync-period=30s --ipvs-min-sync-period=10s", &[]),
        ("--ipvs-sync-period=1h", &["ipvs.syncPeriod"]),
        ("--ipvs-min-sync-period=1m", &["ipvs.minSyncPeriod"]),
        ("--feature-gates=A=true,B=false", &["featureGates"]),
        ("--oom-score-adj=-999 --profiling=false", &[]),
        ("--oom-score-adj -998", &["oomScoreAdj"]),
        ("--profiling", &["enableProfiling"]),
        ("--v=0", &[]),
        ("-v 4", &["logging"]),
        ("--ipvs-strict-arp=false", &["ipvs.strictARP"]),
    ] {
        let config = node(flags).unwrap().proxy_flags.configuration().unwrap();
        let (_, problems) = parse(&config.to_string()).unwrap();
        let fields = problems.iter().map(|p| p.field.as_str());
        assert_eq!(fields.collect::<Vec<_>>(), expected, "{flags}");
    }
}

#[test]
fn truths_and_repeated_flags_are_read_as_go_reads_them() {
    let flags = |more| node(more).unwrap().proxy_flags.configuration().unwrap();
    for (flag, expected) in [
        ("--masquerade-all", true),
        ("--masquerade-all=true", true),
        ("--masquerade-all=F", false),
    ] {
        let config = flags(flag);
        assert_eq!(config["iptables"]["masqueradeAll"], expected, "{flag}");
    }
    let twice = flags("--v=1 --v=2 --nodeport-addresses a,b --nodeport-addresses c");
    assert_eq!(twice["logging"]["verbosity"], 2);
    assert_eq!(twice["nodePortAddresses"].to_string(), r#"["a","b","c"]"#);
    let error = node("--masquerade-all=maybe").unwrap_err();
    assert_eq!(error.exit_code(), 2);
}

#[test]
fn a_port_of_kube_proxy_may_be_left_out_and_nothing_opens_none() {
    for (text, expected) in [
        ("0.0.0.0", ["0.0.0.0:10256", "0.0.0.0:10249"]),
        ("::1", ["[::1]:10256", "[::1]:10249"]),
        ("[::]:7", ["[::]:7", "[::]:7"]),
        ("", ["0.0.0.0:0", "0.0.0.0:0"]),
    ] {
        let flags = format!("--healthz-bind-address={text} --metrics-bind-address={text}");
        let args = node(&flags).unwrap();
        let said = [args.healthz_bind_address, args.metrics_bind_address];
        assert_eq!(said, expected.map(|at| at.parse().ok()), "{text}");
    }
    assert!(node("--healthz-bind-address=localhost").is_err());
}

#[test]
fn a_file_replaces_kube_proxys_flags_which_may_stand_beside_it() {
    let args = node("--config f --proxy-mode=ipvs --v=2").unwrap();
    assert_eq!(args.proxy_flags.replaced(), ["--proxy-mode"]);
}

#[test]
fn the_help_shows_no_flag_that_has_no_effect() {
    let mut program = Cli::command();
    program.build();
    let node = program.find_subcommand_mut("node").unwrap();
    let help = node.render_long_help().to_string();
    assert!(help.contains("--ipvs-scheduler"), "{help}");
    for hidden in ["--proxy-mode", "--oom-score-adj", "--master", "--v"] {
        let shown = help.split_whitespace().any(|word| word == hidden);
        assert!(!shown, "{hidden}");
    }
}

#[test]
fn a_flag_with_which_kube_proxy_does_something_else_says_what_to_do_instead() {
    for (flags, instead) in [
        ("--cleanup", "ferrolb cleanup"),
        ("--init-only=true", "ferrolb check"),
        ("--write-config-to=a.yaml", "/configz"),
    ] {
        let said = node(flags).unwrap_err().to_string();
        assert!(said.contains(instead), "{said}");
    }
}

#[test]
fn every_command_takes_kubeconfig_with_and_without_a_file() {
    let mut program = Cli::command();
    program.build();
    let mut commands = vec![&program];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands());
        for option in command
            .get_arguments()
            .filter(|a| a.get_long() == Some("kubeconfig"))
        {
            assert_eq!(option.get_num_args(), Some((0..=1).into()), "{command}");
        }
    }
    for line in [
        "ferrolb drain --kubeconfig file a",
        "ferrolb drain a --kubeconfig",
    ] {
        let matches = Cli::command()
            .try_get_matches_from(line.split(' '))
            .unwrap();
        let (_, drain) = matches.subcommand().unwrap();
        assert_eq!(drain.get_one::<String>("node").unwrap(), "a");
    }
}
