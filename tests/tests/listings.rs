//! CNI agents and firewalls list every table with their own `nft`. These tests list ferrolb's tables with the `nft` of Debian 11, 12 and
//! 13. Run them with `make listings`; docs/design/host.md describes the defects of old versions.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use ferrolb_tests::client::{Ask, Flow, udp};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::direct::{SOON, Site, V4, V6};
use ferrolb_tests::kernel_modules::{Module, hide};
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::lab_dir;
use ferrolb_tests::{need, wait};
use serde_json::{Value, json};

const RELEASES: [&str; 3] = ["bullseye", "bookworm", "trixie"];
const SUBJECTS: [&str; 5] = ["tables", "chains", "sets", "maps", "ruleset"];
const OPTIONS: [&[&str]; 4] = [&[], &["--terse"], &["--json"], &["--json", "--terse"]];
const FLUSH_GUARD: &str = "ferrolb_flush_guard ";
/// The placeholders that `nft` prints for something that it cannot decode.
const PLACEHOLDERS: [&str; 4] = ["[invalid type]", "(null)", "unknown unknown", "BUG"];
/// The warning of nft 0.9.8 and 1.0.6 in the JSON listing of any rule that changes a map.
const MAP_WARNING: &str = "warning: stmt ops map have no json callback\n";

#[test]
fn every_nft_lists_direct_forwarding() {
    need!(
        "every_nft_lists_direct_forwarding",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[1, 1]);
    site.start();
    site.expect_targets(&[1, 1]);
    check_site(
        &mut site,
        &[
            "netdev ferrolb_direct",
            "ip ferrolb_hand_back",
            "ip6 ferrolb_hand_back",
        ],
    );
}

#[test]
fn every_nft_lists_affinity_source_ranges_and_hand_back_without_dup() {
    need!(
        "every_nft_lists_affinity_source_ranges_and_hand_back_without_dup",
        Need::RealRoot,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut site = Site::new(&[1, 1]);
    site.forwarding = "nat";
    site.spec = json!({
        "sessionAffinity": "ClientIP",
        "loadBalancerSourceRanges": ["172.17.0.0/16", "fd00:17::/64"],
    });
    hide(site.nodes[0].netns(), &[Module::DupIp]);
    site.start();
    check_site(&mut site, &["netdev ferrolb_hand_back", "172.17.0.0/16"]);
}

/// Checks all listings of the first node, once its ruleset contains each text in `expected`.
fn check_site(site: &mut Site, expected: &[&str]) {
    let node = &site.nodes[0].netns().clone();
    // Traffic before and after a VIP move fills the dynamic sets.
    let _flows = [1, 0].map(|owner| {
        site.move_to(owner);
        send_traffic(&site.client.netns)
    });
    wait_for_rules(node, expected);
    check_listings(node, |release, arguments| {
        !is_unsafe_with_flush_guard(release, arguments)
    });
    site.nodes[0].drop_agent();
    site.setup.extra.push("--no-flush-guard".into());
    site.nodes[0].start_agent(&site.setup);
    site.settled();
    check_listings(node, is_unsafe_with_flush_guard);
    let tables = node.sh(&nft("trixie"), &["list tables"]);
    assert!(!tables.contains(FLUSH_GUARD), "{tables}");
}

/// Whether any owned table can break this listing, through a use-after-free in nft 1.0.6.
fn is_unsafe_with_flush_guard(release: &str, arguments: &[&str]) -> bool {
    release == "bookworm" && matches!(arguments, ["--json", .., "tables"])
}

/// Waits until the ruleset contains the datapath, the flush guard and each text in `expected`.
fn wait_for_rules(node: &Netns, expected: &[&str]) {
    let datapath = format!("inet {} ", Datapath::current().table());
    for text in [&[&datapath, FLUSH_GUARD, "ferrolb_intact"], expected].concat() {
        wait::until(text, SOON, || {
            node.sh(&nft("trixie"), &["list ruleset"]).contains(text)
        });
    }
}

fn check_listings(node: &Netns, is_chosen: fn(&str, &[&str]) -> bool) {
    let mut faults = Vec::new();
    for release in RELEASES {
        for subject in SUBJECTS {
            for options in OPTIONS {
                let arguments = [options, &["list", subject]].concat();
                if is_chosen(release, &arguments)
                    && let Err(fault) = check_listing(node, release, &arguments)
                {
                    faults.push(format!("{release}: nft {}: {fault}", arguments.join(" ")));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn send_traffic(client: &Netns) -> Vec<Flow> {
    let open = |vip| {
        wait::expect("the VIP responds", SOON, || {
            client
                .run(move || udp(vip, Ask::default()).and_then(|_| Flow::open(vip, Ask::default())))
        })
    };
    [V4, V6].repeat(8).into_iter().map(open).collect()
}

fn nft(release: &str) -> String {
    let path = lab_dir().join("nft").join(release);
    assert!(path.exists(), "no {path:?}: run `hack/setup listings`");
    path.display().to_string()
}

fn check_listing(node: &Netns, release: &str, arguments: &[&str]) -> Result<(), String> {
    let output = node.output(&nft(release), arguments);
    let mut text = &*String::from_utf8_lossy(&output.stdout);
    let mut errors = &*String::from_utf8_lossy(&output.stderr);
    match (release, arguments) {
        ("bullseye", ["--json", .., "ruleset"]) => text = text.trim_start_matches(MAP_WARNING),
        ("bookworm", ["--json", .., "ruleset"]) => errors = errors.trim_start_matches(MAP_WARNING),
        _ => {}
    }
    if !output.status.success() || !errors.is_empty() {
        return Err(format!("{}: {errors}", output.status));
    }
    if !text.contains("ferrolb") {
        return Err(format!("ferrolb's tables are missing: {text}"));
    }
    if arguments.contains(&"--json") {
        check_json(release, text)
    } else {
        text.lines().try_for_each(check_text)
    }
}

fn check_text(text: &str) -> Result<(), String> {
    let is_printable = text.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
    if !is_printable || PLACEHOLDERS.iter().any(|word| text.contains(word)) {
        return Err(format!("garbage in {text:?}"));
    }
    Ok(())
}

fn check_json(release: &str, text: &str) -> Result<(), String> {
    let listing: Value =
        serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    for object in listing["nftables"].as_array().ok_or("no list of objects")? {
        check_text(&object.to_string())?;
        let (name, flags) = (&object["table"]["name"], &object["table"]["flags"]);
        let is_expected = match release {
            "trixie" if name == FLUSH_GUARD => flags == "owner",
            // For any table with one flag, nft 1.0.6 prints another string of the listing in place of the flag.
            "bookworm" if name == FLUSH_GUARD => flags.is_string(),
            _ => flags.is_null(),
        };
        if !is_expected {
            return Err(format!("unexpected flags in {object}"));
        }
    }
    Ok(())
}
