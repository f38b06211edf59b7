//! `ferrolb cleanup` needs no IPVS. The kernel tier tests it with IPVS.

use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::{TempDir, ferrolb};

#[test]
fn cleanup_removes_the_table_and_restores_sysctls_whether_or_not_the_kernel_has_ipvs() {
    need!(
        "cleanup_removes_the_table_and_restores_sysctls_whether_or_not_the_kernel_has_ipvs",
        Need::Root,
        Need::Nft,
        Need::Ferrolb
    );
    let (netns, state) = (Netns::new("cleanup"), TempDir::new("cleanup"));
    netns.nft("table inet ferrolb {}\ntable inet foreign {}\n");
    netns.nft("table inet ferrolb_nft { chain services { }; }\n");
    netns.sysctl("net/ipv4/conf/all/arp_ignore", "1").unwrap();
    let record = r#"{"ipv4/conf/all/arp_ignore": {"before": "2", "set": "1"}}"#;
    std::fs::write(state.path().join("sysctls.json"), record).unwrap();
    let arguments = ["cleanup", "--state", state.path().to_str().unwrap()];
    let cleanup = || netns.sh(ferrolb().to_str().unwrap(), &arguments);
    assert_eq!(
        cleanup().trim(),
        "removed the table inet ferrolb_nft\nrestored sysctls"
    );
    assert!(cleanup().starts_with("nothing was removed\n"));
    assert_eq!(
        netns.sh("nft", &["list", "tables"]).trim(),
        "table inet foreign"
    );
    assert_eq!(
        netns
            .sh("cat", &["/proc/sys/net/ipv4/conf/all/arp_ignore"])
            .trim(),
        "2"
    );
}
