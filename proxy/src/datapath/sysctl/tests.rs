//! Plain files stand for the sysctls, so nothing here has a side effect. The kernel tier tests the side effects.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use ferrolb_api::proxy_config::{self, ProxyConfig};
use tempfile::TempDir;

use super::forwarding::{IPV4, IPV6};
use super::*;

const ARP_IGNORE: &str = "ipv4/conf/all/arp_ignore";
const MAX: &str = "netfilter/nf_conntrack_max";
const ESTABLISHED: &str = "netfilter/nf_conntrack_tcp_timeout_established";
const CLOSE_WAIT: &str = "netfilter/nf_conntrack_tcp_timeout_close_wait";
const ACCEPT_RA: &str = "ipv6/conf/eth0/accept_ra";

/// The sysctls of a machine after its boot, and a state directory.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        let host = Self(tempfile::tempdir().unwrap());
        for setting in REQUIRED.iter().chain([&IPV6_FORWARDING]) {
            host.write(setting.name(), "0");
        }
        for (name, value) in [(MAX, "10"), (ESTABLISHED, "432000"), (CLOSE_WAIT, "60")] {
            host.write(name, value);
        }
        for interface in ["default", "eth0"] {
            host.interface(interface, "0", "1");
        }
        host
    }

    fn interface(&self, name: &str, forwarding: &str, accept_ra: &str) {
        self.write(&format!("ipv4/conf/{name}/forwarding"), forwarding);
        self.write(&format!("ipv6/conf/{name}/forwarding"), forwarding);
        self.write(&format!("ipv6/conf/{name}/accept_ra"), accept_ra);
    }

    fn sysctls(&self) -> Sysctls {
        Sysctls::new(self.path(""), &self.0.path().join("state"))
    }

    /// A node starts with the default configuration, and serves IPv6.
    fn start(&self) -> Sysctls {
        let mut sysctls = self.sysctls();
        sysctls.prepare(&defaults()).unwrap();
        sysctls.prepare_ipv6().unwrap();
        sysctls
    }

    fn cleanup(&self) {
        let errors = self.sysctls().restore();
        assert!(errors.is_empty(), "{errors:?}");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("net").join(name)
    }

    fn record(&self) -> PathBuf {
        self.0.path().join("state").join(FILE)
    }

    fn write_record(&self, text: &str) {
        std::fs::create_dir_all(self.record().parent().unwrap()).unwrap();
        std::fs::write(self.record(), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        files::read(&self.path(name)).unwrap()
    }

    fn write(&self, name: &str, value: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), format!("{value}\n")).unwrap();
    }

    fn accept_ra<const N: usize>(&self, interfaces: [&str; N]) -> [String; N] {
        interfaces.map(|name| self.read(&format!("ipv6/conf/{name}/accept_ra")))
    }
}

fn defaults() -> Conntrack {
    Conntrack::of(&ProxyConfig::default(), 1)
}

#[test]
fn only_values_that_do_not_suffice_are_changed_and_all_come_back() {
    for (name, found, running) in [
        (ARP_IGNORE, "0", "1"),
        (ARP_IGNORE, "2", "2"),
        (ARP_IGNORE, "3", "3"),
        (ARP_IGNORE, "4", "1"),
        (ARP_IGNORE, "8", "8"),
        ("ipv4/conf/all/arp_announce", "1", "2"),
        ("ipv4/vs/conn_reuse_mode", "0", "1"),
        ("ipv4/vs/conn_reuse_mode", "2", "2"),
        (IPV4, "0", "1"),
        (IPV4, "2", "2"),
        (IPV6, "0", "1"),
        (IPV6, "2", "2"),
        (MAX, "65536", "131072"),
        (MAX, "500000", "500000"),
        (MAX, "0", "0"),
        ("netfilter/nf_conntrack_buckets", "16384", "32768"),
        ("netfilter/nf_conntrack_buckets", "65536", "65536"),
        (ESTABLISHED, "432000", "86400"),
        (ESTABLISHED, "1200", "1200"),
        (CLOSE_WAIT, "60", "3600"),
        (CLOSE_WAIT, "10", "10"),
        (ACCEPT_RA, "0", "0"),
        (ACCEPT_RA, "1", "2"),
        (ACCEPT_RA, "2", "2"),
    ] {
        let host = Host::new();
        host.write(name, found);
        // A second start remembers the value from before the first.
        for _ in 0..2 {
            assert_eq!(host.start().correct_settings(&defaults()).unwrap(), []);
            assert_eq!(host.read(name), running, "{name} was {found}");
        }
        for _ in 0..2 {
            host.cleanup();
            assert_eq!(host.read(name), found, "{name}");
            assert!(!host.record().exists());
        }
    }
}

#[test]
fn what_somebody_changed_since_is_left_alone() {
    for (name, value) in [(IPV4, "7"), (ARP_IGNORE, "2"), (ACCEPT_RA, "0")] {
        let host = Host::new();
        host.start();
        host.write(name, value);
        host.cleanup();
        assert_eq!(host.read(name), value, "{name}");
    }
}

#[test]
fn advertisements_are_accepted_as_long_as_somebody_else_keeps_forwarding_on() {
    let host = Host::new();
    host.start();
    host.write(IPV6, "2");
    host.cleanup();
    assert_eq!(host.read(ACCEPT_RA), "2");
}

#[test]
fn a_wish_that_cannot_be_fulfilled_is_no_error_and_a_need_is() {
    let host = Host::new();
    std::fs::remove_file(host.path(MAX)).unwrap();
    host.start();
    std::fs::remove_file(host.path("ipv4/vs/conntrack")).unwrap();
    let error = host.sysctls().prepare(&defaults()).unwrap_err();
    assert!(error.to_string().contains("ipv4/vs/conntrack"), "{error}");
}

#[test]
fn a_damaged_record_is_named_once_there_is_something_to_record() {
    let host = Host::new();
    host.start();
    host.write_record("{");
    let sysctls = host.start();
    host.write(ARP_IGNORE, "0");
    let error = sysctls.correct_settings(&defaults()).unwrap_err();
    assert!(error.to_string().contains(FILE), "{error}");
}

#[test]
fn what_somebody_sets_later_is_put_right_and_named_and_comes_back() {
    let (host, name) = (Host::new(), "ipv4/conf/all/arp_announce");
    let sysctls = host.start();
    host.write(name, "1");
    host.write(ACCEPT_RA, "1");
    let expected = CorrectedSetting {
        what: format!("sysctl net/{name}"),
        was: "1".into(),
        is: "2".into(),
    };
    assert_eq!(sysctls.correct_settings(&defaults()).unwrap(), [expected]);
    assert_eq!([host.read(name), host.read(ACCEPT_RA)], ["2", "2"]);
    host.cleanup();
    assert_eq!([host.read(name), host.read(ACCEPT_RA)], ["1", "1"]);
}

#[test]
fn every_conntrack_setting_of_a_configuration_is_followed() {
    let host = Host::new();
    let config = ProxyConfig {
        conntrack: proxy_config::Conntrack {
            max_per_core: 10,
            min: 5,
            tcp_established: Duration::from_secs(6),
            tcp_close_wait: Duration::from_secs(7),
            udp: Duration::from_secs(8),
            udp_stream: Duration::from_secs(9),
            tcp_be_liberal: true,
        },
        ..ProxyConfig::default()
    };
    let (udp, liberal) = (
        "netfilter/nf_conntrack_udp_timeout",
        "netfilter/nf_conntrack_tcp_be_liberal",
    );
    let stream = "netfilter/nf_conntrack_udp_timeout_stream";
    for name in [udp, stream, liberal] {
        host.write(name, "0");
    }
    host.write(CLOSE_WAIT, "10");
    let all = || [MAX, ESTABLISHED, CLOSE_WAIT, udp, stream, liberal].map(|name| host.read(name));
    host.sysctls().prepare(&Conntrack::of(&config, 2)).unwrap();
    assert_eq!(all(), ["20", "6", "7", "8", "9", "1"]);
    // Zero and false keep what the kernel has, and a default gives way to the administrator's value.
    host.start();
    assert_eq!(all(), ["131072", "86400", "10", "8", "9", "1"]);
}

#[test]
fn each_interface_accepts_advertisements_if_it_did_without_forwarding() {
    let host = Host::new();
    host.interface("router", "1", "1");
    host.interface("both", "0", "2");
    host.interface("odd", "0", "1");
    let odd = host.path("ipv6/conf").join(OsStr::from_bytes(b"\xff"));
    std::fs::rename(host.path("ipv6/conf/odd"), &odd).unwrap();
    let of_odd = || files::read(&odd.join("accept_ra")).unwrap();
    host.sysctls().prepare(&defaults()).unwrap();
    assert_eq!(
        [host.read(IPV6), host.read(ACCEPT_RA)],
        ["0", "1"],
        "IPv6 is not in use"
    );
    host.start();
    assert_eq!(
        host.accept_ra(["default", "router", "both"]),
        ["2", "1", "2"]
    );
    assert_eq!(of_odd(), "2");
    host.interface("later", "1", "2");
    host.start();
    host.cleanup();
    assert_eq!(
        host.accept_ra(["default", "router", "both", "later"]),
        ["1", "1", "2", "1"]
    );
    assert_eq!(of_odd(), "1");
}

#[test]
fn forwarding_stays_on_for_containers_that_came_later() {
    let host = Host::new();
    host.interface("veth-earlier", "0", "1");
    host.start();
    host.interface("cali-later", "1", "0");
    host.cleanup();
    let all = || [IPV4, IPV6, ACCEPT_RA, ARP_IGNORE].map(|name| host.read(name));
    assert_eq!(all(), ["1", "1", "2", "0"]);
    let kept = [IPV4, IPV6].map(|name| (name, vec!["cali-later".to_owned()]));
    assert_eq!(host.sysctls().kept_forwarding(), kept);
    for family in ["ipv4", "ipv6"] {
        std::fs::remove_dir_all(host.path(&format!("{family}/conf/cali-later"))).unwrap();
    }
    host.cleanup();
    assert_eq!(all(), ["0", "0", "1", "0"]);
    assert!(!host.record().exists());
}

#[test]
fn the_record_of_an_earlier_boot_does_not_count() {
    for starts_again in [false, true] {
        let host = Host::new();
        host.start();
        let boot = host.sysctls().changes()[IPV4].boot.clone().unwrap();
        let record = std::fs::read_to_string(host.record()).unwrap();
        host.write_record(&record.replace(&boot, "earlier"));
        // The administrator has made these values permanent.
        if starts_again {
            host.start();
        }
        host.cleanup();
        assert_eq!([host.read(IPV4), host.read(ARP_IGNORE)], ["1", "1"]);
    }
}

#[test]
fn a_start_repairs_what_b544e62_has_weakened() {
    let host = Host::new();
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/recorded/b544e62");
    let mut changes = Record::new(recorded.join(FILE)).load().unwrap();
    changes.insert(ARP_IGNORE.to_owned(), Change::new("2", "1"));
    for (name, change) in &changes {
        host.write(name, &change.set);
    }
    for interface in ["default", "eth0"] {
        host.interface(interface, "1", "1");
    }
    host.write_record(&serde_json::to_string(&changes).unwrap());
    host.sysctls().prepare(&defaults()).unwrap();
    assert_eq!([host.read(ARP_IGNORE), host.read(ACCEPT_RA)], ["2", "2"]);
    host.cleanup();
    for (name, change) in &changes {
        assert_eq!(host.read(name), change.before, "{name}");
    }
    assert_eq!(host.read(ACCEPT_RA), "1");
    assert_eq!(host.read("ipv4/conf/eth0/forwarding"), "0");
}

#[test]
fn without_ipv6_the_cause_is_named_and_ipv4_is_prepared() {
    let disable: fn(&Host) = |host| host.write("ipv6/conf/kube-ipvs0/disable_ipv6", "1");
    let remove: fn(&Host) = |host| std::fs::remove_dir_all(host.path("ipv6")).unwrap();
    for (take_away, cause) in [(disable, "disable_ipv6"), (remove, "ipv6.disable=1")] {
        let host = Host::new();
        take_away(&host);
        let mut sysctls = host.sysctls();
        sysctls.prepare(&defaults()).unwrap();
        let error = sysctls.prepare_ipv6().unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(sysctls.correct_settings(&defaults()).unwrap(), []);
        assert_eq!(host.read(IPV4), "1");
        assert!(!sysctls.changes().contains_key(IPV6));
        host.cleanup();
    }
}
