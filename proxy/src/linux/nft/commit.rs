//! Sends a batch of set element changes as one nftables transaction, and handles the changes that the kernel refuses.

use std::collections::BTreeMap;
use std::io;

use netlink_packet_netfilter::NetfilterMessage;
use nix::errno::Errno;

use super::super::netlink::{Block, Channel, Request, Socket, refused};
use super::super::{KernelError, Op};
use super::element;
use super::encode::{self, Message};
use super::rule::{Element, SetDef, Table};
use super::table_id::TableId;

/// The most elements in one message. Their list is one attribute, which has at most 64 KiB.
const MAX_ELEMENTS_PER_MESSAGE: usize = 128;

/// The addition or deletion of one set element.
struct Unit<'a> {
    /// The operation's index in its batch.
    index: usize,
    set: &'a SetDef,
    element: &'a Element,
    add: bool,
    /// Whether the map already has this key with another value, so that the old element must be deleted first.
    replaces: bool,
}

impl Unit<'_> {
    fn describe(&self) -> String {
        let verb = if self.add { "add to" } else { "delete from" };
        format!("{verb} {}: {:?}", self.set.name, self.element)
    }
}

/// Encodes element changes, up to `most` per message, and pairs each message with the index of its first change. Fails with the index of a
/// change whose element does not match its set's type.
fn messages(
    table: TableId,
    units: &[Unit<'_>],
    most: usize,
) -> Result<Vec<(usize, Message)>, usize> {
    let alike = units.chunk_by(|a, b| (a.set.name, a.add) == (b.set.name, b.add));
    let (mut messages, mut at) = (Vec::new(), 0);
    for group in alike.flat_map(|alike| alike.chunks(most)) {
        let Some(first) = group.first() else { continue };
        for add in first
            .replaces
            .then_some(false)
            .into_iter()
            .chain([first.add])
        {
            let mut entries = Block::default();
            for (i, unit) in (at..).zip(group) {
                element::entries(&mut entries, unit.set, unit.element, add).ok_or(i)?;
            }
            messages.push((at, element::message(table, first.set, entries, add)));
        }
        at += group.len();
    }
    Ok(messages)
}

/// The error for an element whose set is unknown or has a different type.
fn type_mismatch(set: &str, element: &Element) -> KernelError {
    let what = format!("{set} {element:?}: no such set, or wrong element type");
    refused(what, io::ErrorKind::InvalidInput.into())
}

/// Applies the set element operations in one transaction and skips all others. Returns the index and error of each failed operation.
pub(super) async fn apply<S: Socket>(
    channel: &mut Channel<S>,
    table: &Table,
    ops: &[Op],
) -> Vec<(usize, KernelError)> {
    let mut errors = Vec::new();
    let mut units = Vec::new();
    for (index, op) in ops.iter().enumerate() {
        let (name, element, add) = match op {
            Op::AddElement(name, element) => (*name, element, true),
            Op::DelElement(name, element) => (*name, element, false),
            _ => continue,
        };
        match table.sets.iter().find(|set| set.name == name) {
            Some(set) => units.push(Unit {
                index,
                set,
                element,
                add,
                replaces: false,
            }),
            None => errors.push((index, type_mismatch(name, element))),
        }
    }
    // Holds the halves that are still to be sent when a batch is too long for the kernel and gets split.
    let mut waiting = vec![units];
    let mut silent = false;
    while let Some(units) = waiting.pop() {
        if silent {
            let unsent = |u: &Unit<'_>| (u.index, KernelError::Unsent { what: u.describe() });
            errors.extend(units.iter().map(unsent));
            continue;
        }
        let done = commit(channel, TableId::of(table), units, &mut errors);
        let Err((mut units, error)) = done.await else {
            continue;
        };
        silent = error.is_unanswered();
        let split = !silent && !matches!(error, KernelError::Permission { .. });
        if split && units.len() > 1 {
            let rest = units.split_off(units.len() / 2);
            waiting.push(rest);
            waiting.push(units);
        } else if silent {
            let unanswered =
                |u: &Unit<'_>| (u.index, KernelError::Unanswered { what: u.describe() });
            errors.extend(units.iter().map(unanswered));
        } else {
            errors.extend(units.iter().map(|u| (u.index, error.duplicate())));
        }
    }
    errors.sort_by_key(|(index, _)| *index);
    errors
}

/// Sends messages as one transaction. Returns `None` on success, or the index of the first failed message and its error.
pub(crate) async fn transaction<S: Socket>(
    channel: &mut Channel<S>,
    messages: &[Message],
) -> Result<Option<(usize, io::Error)>, KernelError> {
    let mut all: Vec<Request<NetfilterMessage>> = vec![encode::begin()];
    all.extend_from_slice(messages);
    all.push(encode::end());
    let mut errors = channel.batch(&all, messages.len()).await?;
    errors.sort_by_key(|(index, _)| *index);
    let first = errors.into_iter().next();
    Ok(first.map(|(index, error)| (index.saturating_sub(1), error)))
}

/// Commits element changes, and moves the ones that the kernel refuses to `refusals`. An error that no single change caused is returned
/// with the remaining changes. An unanswered transaction is resent once, which is idempotent.
async fn commit<'a, S: Socket>(
    channel: &mut Channel<S>,
    table: TableId,
    mut units: Vec<Unit<'a>>,
    refusals: &mut Vec<(usize, KernelError)>,
) -> Result<(), (Vec<Unit<'a>>, KernelError)> {
    let (mut again, mut most) = (true, MAX_ELEMENTS_PER_MESSAGE);
    while !units.is_empty() {
        let (owners, inner): (Vec<usize>, Vec<Message>) = match messages(table, &units, most) {
            Ok(messages) => messages.into_iter().unzip(),
            Err(at) => {
                let unit = units.remove(at);
                refusals.push((unit.index, type_mismatch(unit.set.name, unit.element)));
                continue;
            }
        };
        let all = [encode::begin()]
            .into_iter()
            .chain(inner)
            .chain([encode::end()]);
        let all: Vec<Message> = all.collect();
        let errors = match channel.batch(&all, owners.len()).await {
            Ok(errors) => errors,
            Err(error) if error.is_unanswered() && std::mem::take(&mut again) => continue,
            Err(error) => return Err((units, error)),
        };
        if errors.is_empty() {
            break;
        }
        let mut at_fault: BTreeMap<usize, io::Error> = BTreeMap::new();
        for (message, error) in errors {
            match message.checked_sub(1).and_then(|inner| owners.get(inner)) {
                // Replacing a set element takes a delete and an add message. If both fail, keep the later error, which is the useful one.
                Some(&unit) => at_fault.insert(unit, error),
                None => return Err((units, refused("change nf_tables", error))),
            };
        }
        // The kernel identifies only the failing message, so retry with one element per message.
        most = 1;
        if owners.len() < units.len() {
            continue;
        }
        let mut rest = Vec::with_capacity(units.len());
        for (i, mut unit) in units.into_iter().enumerate() {
            let Some(error) = at_fault.remove(&i) else {
                rest.push(unit);
                continue;
            };
            match error.raw_os_error().map(Errno::from_raw) {
                // The element is already deleted.
                Some(Errno::ENOENT) if !unit.add => {}
                Some(Errno::EEXIST | Errno::EBUSY) if unit.add && !unit.replaces => {
                    unit.replaces = true;
                    rest.push(unit);
                }
                _ => refusals.push((unit.index, refused(unit.describe(), error))),
            }
        }
        units = rest;
    }
    Ok(())
}
