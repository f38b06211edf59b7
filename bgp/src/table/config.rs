//! The effective BGPPeers and BGPAdvertisements. An object with broken references keeps its last valid version.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_api::bgp::{BgpObjects, PeerReferences};
use ferrolb_api::crd::bgp::{BgpAdvertisement, BgpPeer, Community};
use ferrolb_api::problem::{Consequence, Problem};
use ferrolb_api::{Labels, ObjectKey};

/// The identity of a session: the router's address and port, and the source IP. The name is excluded, so a peer can move from the old
/// ConfigMap to a BGPPeer without a new session.
pub(crate) type PeerId = (SocketAddr, Option<IpAddr>);

pub(crate) fn id(peer: &BgpPeer) -> PeerId {
    (peer.address, peer.source)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) object: Arc<BgpPeer>,
    pub(crate) references: PeerReferences,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Advertisement {
    pub(super) object: Arc<BgpAdvertisement>,
    pub(super) communities: Vec<Community>,
    pub(super) is_legacy: bool,
}

#[derive(Debug, Default)]
pub(super) struct Config {
    peers: Vec<Peer>,
    advertisements: Vec<Advertisement>,
    /// Problems with a peer's password Secret. The controller reports the other broken references.
    problems: Vec<(Arc<BgpPeer>, Problem)>,
}

impl Config {
    pub(super) fn renew(&mut self, objects: &BgpObjects) {
        let old = std::mem::take(self);
        for object in objects.peers() {
            match objects.references(object) {
                Ok(references) => self.peers.push(Peer {
                    object: Arc::clone(object),
                    references,
                }),
                Err(problem) => {
                    let last = old.peers.iter().find(|peer| peer.object.key == object.key);
                    self.peers.extend(last.cloned());
                    let so = if last.is_some() {
                        Consequence::Kept
                    } else {
                        Consequence::Unused
                    };
                    if problem.field.starts_with("spec.passwordSecret") {
                        self.problems.push((Arc::clone(object), problem.so(so)));
                    }
                }
            }
        }
        let last = |key: &ObjectKey| {
            old.advertisements
                .iter()
                .find(|one| one.object.key == *key)
                .cloned()
        };
        let legacy = objects.legacy_advertisements().map(|object| (object, true));
        for (object, is_legacy) in
            legacy.chain(objects.advertisements().map(|object| (object, false)))
        {
            let new = objects.communities(object).ok();
            let new = new.map(|communities| Advertisement {
                object: Arc::clone(object),
                communities,
                is_legacy,
            });
            self.advertisements
                .extend(new.or_else(|| last(&object.key)));
        }
    }

    /// The BGP sessions for a node with these labels. If BGPPeers have the same router address and source IP, the first is used.
    pub(super) fn sessions(&self, node: &Labels) -> BTreeMap<PeerId, Peer> {
        let mut all = BTreeMap::new();
        for peer in self.peers.iter().filter(|peer| peer.object.selects(node)) {
            all.entry(id(&peer.object)).or_insert_with(|| peer.clone());
        }
        all
    }

    /// The BGPPeers that receive an advertisement's routes from a node with these labels.
    pub(super) fn peers_of<'a>(
        &'a self,
        advertisement: &'a BgpAdvertisement,
        node: &'a Labels,
    ) -> impl Iterator<Item = &'a BgpPeer> {
        let is_named = |peer: &BgpPeer| {
            advertisement.peers.is_empty()
                || advertisement
                    .peers
                    .iter()
                    .any(|name| name == peer.key.name())
        };
        self.peers
            .iter()
            .map(|peer| &*peer.object)
            .filter(move |peer| is_named(peer) && peer.selects(node))
    }

    pub(super) fn advertisements(&self) -> &[Advertisement] {
        &self.advertisements
    }

    pub(super) fn problems(&self, node: &Labels) -> impl Iterator<Item = Problem> {
        self.problems
            .iter()
            .filter(|(peer, _)| peer.selects(node))
            .map(|(_, problem)| problem.clone())
    }
}
