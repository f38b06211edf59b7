//! Stores the BGP configuration objects and resolves the references between them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::change::Change;
use crate::crd::bgp::{
    BfdProfile, BgpAdvertisement, BgpObject, BgpPeer, Community, Password, selects,
};
use crate::near::nearest;
use crate::object::{Kind, Object};
use crate::pools::Pools;
use crate::problem::{Cause, Consequence, Problem, Subject};
use crate::quote::quoted;
use crate::{Family, Labels, ObjectKey};

/// A BGPPeer's password and BFDProfile, resolved from the names in its spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerReferences {
    /// The TCP-MD5 password, from the BGPPeer or its Secret.
    pub password: Password,
    /// The peer's BFDProfile, if it names one.
    pub bfd: Option<BfdProfile>,
}

/// All configuration objects that determine BGP routes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BgpObjects {
    objects: BTreeMap<(Kind, ObjectKey), BgpObject>,
    pools: Pools,
}

fn not_found_message(what: &str, name: &str, known: &[&str]) -> String {
    match nearest(name, known) {
        Some(near) => format!("there is no {what} {}: did you mean {near}?", quoted(name)),
        None => format!(
            "there is no {what} {}: add it, or name another one",
            quoted(name)
        ),
    }
}

fn invalid(kind: Kind, key: &ObjectKey, field: impl Into<String>, text: String) -> Box<Problem> {
    let problem = Problem::new(
        Subject::object_of(kind, key.clone()),
        Cause::Invalid { text },
    );
    Box::new(problem.field(field))
}

impl BgpObjects {
    /// Whether [`BgpObjects::apply`] uses objects of this kind.
    pub fn reads(kind: Kind) -> bool {
        kind.is_bgp() || matches!(kind, Kind::IpAddressPool | Kind::LegacyConfig)
    }

    /// Applies a change to a BGP object or pool. Ignores other kinds.
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Upsert(Object::Bgp(object)) => {
                let (kind, key) = object.identity();
                self.objects
                    .insert((kind, key.clone()), BgpObject::clone(object));
            }
            Change::Remove(kind, key) if kind.is_bgp() => {
                _ = self.objects.remove(&(*kind, key.clone()))
            }
            _ => _ = self.pools.apply(change),
        }
    }

    /// Whether any BGP peer or advertisement is configured.
    pub fn is_used(&self) -> bool {
        self.peers().next().is_some()
            || self
                .advertisements()
                .chain(self.legacy_advertisements())
                .next()
                .is_some()
    }

    /// The legacy ConfigMap's peers and BFD profiles, followed by all other BGP objects.
    fn all(&self) -> impl Iterator<Item = &BgpObject> {
        let legacy = self
            .pools
            .legacy()
            .into_iter()
            .flat_map(|config| &config.peering);
        legacy.chain(self.objects.values())
    }

    /// All BGP peers, including those in the legacy ConfigMap.
    pub fn peers(&self) -> impl Iterator<Item = &Arc<BgpPeer>> {
        self.all().filter_map(|object| match object {
            BgpObject::Peer(peer) => Some(peer),
            _ => None,
        })
    }

    /// The BGPAdvertisement objects, which select IPAddressPools but no legacy pools.
    pub fn advertisements(&self) -> impl Iterator<Item = &Arc<BgpAdvertisement>> {
        self.objects.values().filter_map(|object| match object {
            BgpObject::Advertisement(advertisement) => Some(advertisement),
            _ => None,
        })
    }

    /// The BGP advertisements of the legacy ConfigMap's pools.
    pub fn legacy_advertisements(&self) -> impl Iterator<Item = &Arc<BgpAdvertisement>> {
        self.pools
            .legacy()
            .into_iter()
            .flat_map(|config| &config.routes)
    }

    fn names(&self, kind: Kind) -> Vec<&str> {
        let all = self.all().map(BgpObject::identity);
        all.filter(|(of, _)| *of == kind)
            .map(|(_, key)| key.name())
            .collect()
    }

    fn named(&self, kind: Kind, name: &str) -> Option<&BgpObject> {
        self.all()
            .find(|object| object.identity().0 == kind && object.identity().1.name() == name)
    }

    fn profile(&self, peer: &BgpPeer) -> Result<Option<BfdProfile>, Box<Problem>> {
        let Some(name) = &peer.bfd_profile else {
            return Ok(None);
        };
        match self.named(Kind::BfdProfile, name) {
            Some(BgpObject::Profile(_, profile)) => Ok(Some(*profile)),
            _ => {
                let text = not_found_message("BFDProfile", name, &self.names(Kind::BfdProfile));
                Err(invalid(Kind::BgpPeer, &peer.key, "spec.bfdProfile", text))
            }
        }
    }

    /// Resolves a peer's Secret and BFDProfile. The error names the missing one.
    pub fn references(&self, peer: &BgpPeer) -> Result<PeerReferences, Box<Problem>> {
        let secret = |name: &String| match self.named(Kind::Secret, name) {
            Some(BgpObject::Secret(_, password))
                if (1..=Password::MAX_BYTES).contains(&password.expose().len()) =>
            {
                Ok(password.clone())
            }
            _ => {
                let text = format!(
                    "namespace {} has no Secret {} of the type kubernetes.io/basic-auth whose key `password` has 1 to {} bytes: create or correct it",
                    peer.key.namespace(),
                    quoted(name),
                    Password::MAX_BYTES
                );
                Err(invalid(
                    Kind::BgpPeer,
                    &peer.key,
                    "spec.passwordSecret.name",
                    text,
                ))
            }
        };
        Ok(PeerReferences {
            bfd: self.profile(peer)?,
            password: peer
                .secret
                .as_ref()
                .map_or_else(|| Ok(peer.password.clone()), secret)?,
        })
    }

    fn aliases(&self) -> impl Iterator<Item = (&String, &Community)> {
        let all = self.all().filter_map(|object| match object {
            BgpObject::Communities(_, aliases) => Some(aliases),
            _ => None,
        });
        all.flatten()
    }

    /// Resolves a BGPAdvertisement's community aliases. Fails if an alias is unknown or ambiguous, or if `aggregationLength` would announce
    /// a prefix wider than a selected pool's range.
    pub fn communities(
        &self,
        advertisement: &BgpAdvertisement,
    ) -> Result<Vec<Community>, Box<Problem>> {
        let invalid =
            |field: &str, text| invalid(Kind::BgpAdvertisement, &advertisement.key, field, text);
        let is_legacy = self
            .legacy_advertisements()
            .any(|one| **one == *advertisement);
        for (pool, _) in self
            .pools
            .iter()
            .filter(|(pool, is)| *is == is_legacy && advertisement.selects(pool))
        {
            if let Some((family, least)) = advertisement.exceeds(pool) {
                let field = if family == Family::V4 {
                    "spec.aggregationLength"
                } else {
                    "spec.aggregationLengthV6"
                };
                let text = format!(
                    "would attract traffic for IPs outside pool {}: use at least {least}",
                    quoted(pool.key.name())
                );
                return Err(invalid(field, text));
            }
        }
        let value = |(i, text): (usize, &String)| {
            let field = format!("spec.communities[{i}]");
            let mut values = self
                .aliases()
                .filter(|(name, _)| *name == text)
                .map(|(_, value)| *value);
            match values.next().or_else(|| text.parse().ok()) {
                Some(first) if values.all(|other| other == first) => Ok(first),
                Some(_) => Err(invalid(
                    &field,
                    format!(
                        "several Community objects define {}: keep one",
                        quoted(text)
                    ),
                )),
                None => {
                    let known = Vec::from_iter(self.aliases().map(|(name, _)| name.as_str()));
                    Err(invalid(
                        &field,
                        not_found_message("community", text, &known),
                    ))
                }
            }
        };
        advertisement
            .communities
            .iter()
            .enumerate()
            .map(value)
            .collect()
    }

    /// The first unusable peer, advertisement or ConfigMap that applies to a node with these labels, or to any node if `node` is `None`.
    pub fn unusable(&self, node: Option<&Labels>) -> Option<Subject> {
        if let Some(config) = self.pools.legacy().filter(|one| one.is_peering_broken) {
            return Some(Subject::object_of(Kind::LegacyConfig, config.key.clone()));
        }
        let applies = |selectors| node.is_none_or(|labels| selects(selectors, labels));
        let peers = self.peers().filter(|peer| applies(&peer.node_selectors));
        let advertisements = self
            .advertisements()
            .filter(|one| applies(&one.node_selectors));
        let mut problems = peers
            .filter_map(|peer| self.references(peer).err())
            .chain(advertisements.filter_map(|one| self.communities(one).err()));
        problems.next().map(|problem| problem.subject)
    }

    /// The broken references between the BGP objects. Secrets are not checked, because only agents read them.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.peers().filter_map(|peer| self.profile(peer).err()));
        let (peers, pools) = (
            self.names(Kind::BgpPeer),
            Vec::from_iter(self.pools.iter().map(|(pool, _)| pool.key.name())),
        );
        for advertisement in self.advertisements() {
            problems.extend(self.communities(advertisement).err());
            let invalid =
                |field, text| invalid(Kind::BgpAdvertisement, &advertisement.key, field, text);
            for (field, what, named, known) in [
                ("peers", "BGPPeer", &advertisement.peers, &peers),
                ("ipAddressPools", "pool", &advertisement.pools, &pools),
            ] {
                for (i, name) in named
                    .iter()
                    .enumerate()
                    .filter(|(_, name)| !known.contains(&name.as_str()))
                {
                    problems.push(
                        invalid(
                            format!("spec.{field}[{i}]"),
                            not_found_message(what, name, known),
                        )
                        .so(Consequence::Partial)
                        .into(),
                    );
                }
            }
            if peers.is_empty() && advertisement.peers.is_empty() {
                problems.push(invalid(
                    String::new(),
                    "there is no valid BGPPeer to announce to: add or correct one".to_owned(),
                ));
            }
        }
        problems.into_iter().map(|problem| *problem).collect()
    }
}
