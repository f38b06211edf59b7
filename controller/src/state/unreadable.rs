//! Tracks the pools and Services that may exist although the source could not read them, because they are invalid or misplaced.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use ferrolb_api::ObjectKey;
use ferrolb_api::near::nearest;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject};

/// The pool kinds: IPAddressPool, and MetalLB's older, unsupported AddressPool.
const KINDS: [&str; 2] = ["IPAddressPool", "AddressPool"];

/// Why a pool is not applied as written.
#[derive(Debug, Clone, PartialEq, Eq)]
struct UnreadablePool {
    /// A message with the cause and the fix.
    text: String,
    /// Whether Services may have VIPs from an earlier version of the pool.
    earlier: bool,
}

impl UnreadablePool {
    /// The name and error of the pool that `problem` concerns. `None` if the problem makes no pool unusable.
    fn of(problem: &Problem) -> Option<(String, Self)> {
        let Problem { subject, field, .. } = problem;
        let (kind, name) = match subject {
            Subject::Object { kind, key } => (Some(*kind), key.name()),
            Subject::Other { title } => {
                nearest(title.split(' ').next()?, &KINDS)?;
                (None, title.rsplit(['/', ' ']).next()?)
            }
            _ => return None,
        };
        if !matches!(kind, None | Some(Kind::IpAddressPool | Kind::LegacyConfig)) {
            return None;
        }
        let field = match field.as_str() {
            "" => String::new(),
            field => format!(" ({field})"),
        };
        let mut earlier = true;
        let text = match (problem.consequence, kind, &problem.cause) {
            // A warning about a part of an object does not keep the object from being used.
            (Consequence::Partial, ..) => return None,
            // A pool that is defined twice stays usable, because one of its definitions is active.
            (.., Cause::Duplicate { .. }) => return None,
            (Consequence::Kept | Consequence::Rest, ..) => {
                format!("{subject} is not applied as written{field}: correct it")
            }
            (Consequence::Nothing, None, _) => {
                earlier = false;
                format!("{subject} is not supported: write an IPAddressPool instead")
            }
            // An ignored ConfigMap: `text` already explains where to move its configuration.
            (Consequence::Nothing, Some(Kind::LegacyConfig), Cause::Invalid { text }) => {
                format!("{subject} {text}")
            }
            _ => format!("{subject} is not active{field}: correct it"),
        };
        Some((name.to_owned(), Self { text, earlier }))
    }
}

/// The pools, Services and manifest files that could not be decoded.
#[derive(Debug, Clone, Default)]
pub(super) struct Unreadable {
    /// The unreadable pools, by name.
    pools: BTreeMap<String, UnreadablePool>,
    /// The unreadable pools in each ConfigMap.
    legacy: BTreeMap<ObjectKey, Vec<String>>,
    /// The first unreadable file, which could define any pool or Service.
    file: Option<String>,
    services: BTreeSet<ObjectKey>,
}

impl Unreadable {
    /// Records the unreadable pools and file named in the source's problems. Returns whether they changed.
    pub(super) fn set_pools(&mut self, problems: &[Problem]) -> bool {
        let pools = problems.iter().filter_map(UnreadablePool::of).collect();
        let is_file = |p: &&Problem| {
            matches!(p.cause, Cause::NotYaml { .. } | Cause::Unreadable { .. })
                && !p.origin.is_empty()
        };
        let file = problems.iter().find(is_file).map(|p| p.origin.clone());
        let changed = self.pools != pools || self.file != file;
        self.pools = pools;
        self.file = file;
        changed
    }

    /// Records the unreadable Services named in the source's problems. Returns those that are no longer unreadable.
    pub(super) fn set_services(&mut self, problems: &[Problem]) -> BTreeSet<ObjectKey> {
        let unused = problems
            .iter()
            .filter(|p| p.consequence == Consequence::Unused);
        let services = unused.filter_map(|p| match p.subject.object() {
            Some((Kind::Service, key)) => Some(key.clone()),
            _ => None,
        });
        let before = mem::replace(&mut self.services, services.collect());
        &before - &self.services
    }

    /// Records a legacy ConfigMap's unreadable pools; `None` means that it was deleted. Returns true if the list changed.
    pub(super) fn set_legacy(&mut self, config: &ObjectKey, pools: Option<&[String]>) -> bool {
        let before = match pools {
            Some(pools) => self.legacy.insert(config.clone(), pools.to_vec()),
            None => self.legacy.remove(config),
        };
        before.as_deref() != pools
    }

    pub(super) fn file(&self) -> Option<&str> {
        self.file.as_deref()
    }

    pub(super) fn has_service(&self, key: &ObjectKey) -> bool {
        self.services.contains(key)
    }

    /// Whether any pool object could not be decoded.
    pub(super) fn has_pools(&self) -> bool {
        !self.pools.is_empty()
    }

    /// Whether Services may have VIPs from an unreadable pool.
    pub(super) fn may_have_assigned(&self) -> bool {
        self.pools.values().any(|pool| pool.earlier) || self.in_legacy().next().is_some()
    }

    /// The cause and fix for the first unreadable pool, if any.
    pub(super) fn why_first(&self) -> Option<String> {
        let text = self.pools.values().next().map(|pool| pool.text.clone());
        text.or_else(|| self.in_legacy().next().map(unreadable_in))
    }

    /// The cause and fix if the pool `name` is unreadable.
    pub(super) fn why(&self, name: &str) -> Option<String> {
        let text = self.pools.get(name).map(|pool| pool.text.clone());
        text.or_else(|| {
            self.in_legacy()
                .find(|(pool, _)| *pool == name)
                .map(unreadable_in)
        })
    }

    fn in_legacy(&self) -> impl Iterator<Item = (&String, &ObjectKey)> {
        let all = self.legacy.iter();
        all.flat_map(|(key, names)| names.iter().map(move |name| (name, key)))
    }
}

fn unreadable_in((pool, config): (&String, &ObjectKey)) -> String {
    format!("pool {pool} of ConfigMap {config} is not active: correct it")
}
