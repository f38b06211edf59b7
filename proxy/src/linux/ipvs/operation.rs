//! Converts IPVS operations to netlink requests, and their failures to errors. Pure.

use std::net::SocketAddr;

use nix::errno::Errno;

use super::VirtualServerId;
use super::attr::{self, CMD_DEST, CMD_SERVICE};
use super::message::command;
use crate::linux::netlink::{Block, Outcome, OutcomeExt};
use crate::linux::{KernelError, Op};

/// The netlink command and attributes for an IPVS operation. Uses "set" instead of "new" if `existing`.
pub(super) fn request(op: &Op, existing: bool) -> Option<(u8, Block)> {
    let with_dest = |id, dest: &dyn Fn(&mut Block)| {
        let mut attributes = attr::about(id);
        attributes.nest(CMD_DEST, dest);
        attributes
    };
    Some(match op {
        Op::SetVirtualServer(server) => (
            if existing {
                command::SET_SERVICE
            } else {
                command::NEW_SERVICE
            },
            Block::of(|out| out.nest(CMD_SERVICE, |out| attr::service(out, server))),
        ),
        Op::DelVirtualServer(id) => (command::DEL_SERVICE, attr::about(*id)),
        Op::SetRealServer(id, server) => (
            if existing {
                command::SET_DEST
            } else {
                command::NEW_DEST
            },
            with_dest(*id, &|out| attr::dest(out, server)),
        ),
        Op::DelRealServer(id, addr) => (
            command::DEL_DEST,
            with_dest(*id, &|out| attr::dest_identity(out, *addr)),
        ),
        _ => return None,
    })
}

/// The virtual server or real server that an operation changes.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Object {
    Service(VirtualServerId),
    Dest(VirtualServerId, SocketAddr),
}

impl Object {
    pub(super) fn of(op: &Op) -> Option<Self> {
        match op {
            Op::SetVirtualServer(s) => Some(Self::Service(s.id)),
            Op::DelVirtualServer(id) => Some(Self::Service(*id)),
            Op::SetRealServer(id, s) => Some(Self::Dest(*id, s.addr)),
            Op::DelRealServer(id, addr) => Some(Self::Dest(*id, *addr)),
            _ => None,
        }
    }
}

/// The error of an IPVS operation, or `None` on success. For a virtual server, `ENOENT` says that its scheduler is neither built in nor a
/// module that can be loaded (`ip_vs_add_service`, `ip_vs_edit_service`).
pub(super) fn error_of(op: &Op, outcome: Outcome) -> Option<KernelError> {
    match (op, &outcome) {
        (Op::SetVirtualServer(server), Outcome::Refused(e))
            if e.raw_os_error() == Some(Errno::ENOENT as i32) =>
        {
            Some(KernelError::NoScheduler {
                name: server.scheduler.to_string(),
            })
        }
        _ => outcome.error(|| describe(op)),
    }
}

fn describe(op: &Op) -> String {
    let name = |id: &VirtualServerId| match id {
        VirtualServerId::Address {
            addr,
            port,
            protocol,
        } => format!(
            "virtual server {protocol:?} {}",
            SocketAddr::new(*addr, *port)
        ),
        VirtualServerId::Fwmark { mark, family } => {
            format!("virtual server fwmark {mark} {family:?}")
        }
    };
    match op {
        Op::SetVirtualServer(s) => format!("set {} (scheduler {})", name(&s.id), s.scheduler),
        Op::DelVirtualServer(id) => format!("delete {}", name(id)),
        Op::SetRealServer(id, s) => format!("set real server {} of {}", s.addr, name(id)),
        Op::DelRealServer(id, addr) => format!("delete real server {addr} of {}", name(id)),
        other => format!("{other:?}"),
    }
}
