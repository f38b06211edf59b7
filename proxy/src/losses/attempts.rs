//! The nftables rules that count each virtual server's first packets, before and after other programs' packet filters. Conntrack cannot
//! show filter drops, because it confirms a connection only after the first packet has passed every filter.

use std::collections::BTreeMap;

use ferrolb_api::view::Protocol;

use crate::datapath::kernel::Attempts;
use crate::datapath::rules::common::PROTOCOLS;
use crate::datapath::rules::{FamilySelectors, count, set};
use crate::linux::KernelError;
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;
use crate::linux::nft::build::{RETURN, regular, rule};
use crate::linux::nft::rule::Statement::{CountBy, L4Proto, Masked};
use crate::linux::nft::rule::{Chain, ElementKey, Family, Key, Rule, Selector, SetDef};
use crate::plan::FrontKey;

/// The most virtual servers whose new connections are counted at a time.
const MAX_COUNTERS: u32 = SetDef::DEFAULT_SIZE;
/// A virtual server's connection counter is removed after this many seconds without a connection.
const COUNTER_TIMEOUT: u32 = 300;
const TCP_FLAGS: Selector = Selector::Transport(13, 1);
const SYN: u32 = 2;

pub(crate) fn sets(w: &FamilySelectors) -> [SetDef; 2] {
    let def = |name, comment| SetDef {
        learns: Some(MAX_COUNTERS),
        timeout: Some(COUNTER_TIMEOUT),
        ..SetDef::plain(name, w.key, None, comment)
    };
    [
        def(set::attempts(w.family), "new connections"),
        def(set::passed(w.family), "those that no filter dropped"),
    ]
}

/// The chains that count new connections before and after the firewall. `exempt` skips the packets that the datapath itself drops.
pub(crate) fn chains(w: &FamilySelectors, exempt: Vec<Rule>) -> [Chain; 2] {
    // Do not count TCP segments without SYN. Conntrack treats another node's connection as new when it arrives mid-stream, and many
    // firewalls drop such segments on purpose.
    let no_syn = [L4Proto(Protocol::Tcp), Masked(TCP_FLAGS, SYN, 0), RETURN];
    let chain = |name, exempt: Vec<Rule>, key, set| {
        let count = |p| rule("a new connection", &[L4Proto(p), CountBy(key, set), RETURN]);
        let rules = [rule("no new connection", &no_syn)].into_iter();
        regular(
            name,
            Vec::from_iter(rules.chain(exempt).chain(PROTOCOLS.map(count))),
        )
    };
    let f = w.family;
    [
        chain(count::reached(f), exempt, w.service, set::attempts(f)),
        chain(count::passed(f), Vec::new(), w.original, set::passed(f)),
    ]
}

/// Reads how many new connections to each virtual server reached this node, and how many passed the firewall.
pub(crate) async fn read(
    nft: &mut Nft<impl Socket>,
) -> Result<BTreeMap<FrontKey, Attempts>, KernelError> {
    let mut all = BTreeMap::<FrontKey, Attempts>::new();
    let server = |key: ElementKey| match Vec::from_iter(key.parts())[..] {
        [Key::Addr(addr), Key::Proto(protocol), Key::Port(port)] => Some((addr, port, protocol)),
        _ => None,
    };
    // Read the pre-firewall counters first and the post-firewall counters second, so that a connection that begins
    // between the two reads does not look lost.
    for family in Family::ALL {
        for (key, reached) in nft.learned(set::attempts(family)).await? {
            if let Some(key) = server(key) {
                all.insert(key, Attempts { reached, passed: 0 });
            }
        }
        for (key, passed) in nft.learned(set::passed(family)).await? {
            if let Some(attempts) = server(key).and_then(|key| all.get_mut(&key)) {
                attempts.passed = passed;
            }
        }
    }
    Ok(all)
}
