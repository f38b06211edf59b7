//! Shorthand constructors for nftables rules and chains.

use super::rule::Selector::{CtDirection, CtState, CtStatus};
use super::rule::Statement::{HasAny, Is, IsNot, Masked};
use super::rule::Verdict::{Accept, Drop, Goto, Jump, Return};
use super::rule::{Chain, Hook, HookPoint, Rule, Statement, ct};

pub(crate) const ACCEPT: Statement = Statement::Verdict(Accept);
pub(crate) const DROP: Statement = Statement::Verdict(Drop);
pub(crate) const RETURN: Statement = Statement::Verdict(Return);

pub(crate) const NEW: Statement = HasAny(CtState, ct::NEW);
pub(crate) const NOT_NEW: Statement = IsNot(CtState, ct::NEW);
pub(crate) const ESTABLISHED: Statement = HasAny(CtState, ct::ESTABLISHED);
pub(crate) const ESTABLISHED_OR_RELATED: Statement = HasAny(CtState, ct::ESTABLISHED | ct::RELATED);
pub(crate) const UNTRACKED: Statement = HasAny(CtState, ct::UNTRACKED);
/// The packet belongs to no connection that has been answered.
pub(crate) const UNESTABLISHED: Statement = HasAny(CtState, ct::INVALID | ct::NEW | ct::UNTRACKED);
/// The very first packet of a connection.
pub(crate) const FIRST_PACKET: Statement = Masked(CtStatus, ct::CONFIRMED, 0);
/// Any packet of a connection after its first.
pub(crate) const CONFIRMED: Statement = HasAny(CtStatus, ct::CONFIRMED);
/// `ct status dnat`.
pub(crate) const TRANSLATED: Statement = HasAny(CtStatus, ct::DST_NAT);
/// `ct direction reply`.
pub(crate) const REPLY: Statement = Is(CtDirection, 1);

pub(crate) fn go(chain: &'static str) -> Statement {
    Statement::Verdict(Goto(chain))
}

pub(crate) fn jump(chain: &'static str) -> Statement {
    Statement::Verdict(Jump(chain))
}

pub(crate) fn rule(comment: &'static str, statements: &[Statement]) -> Rule {
    Rule {
        statements: statements.to_vec(),
        comment,
    }
}

pub(crate) fn regular(name: &'static str, rules: Vec<Rule>) -> Chain {
    Chain {
        name,
        hook: None,
        devices: Default::default(),
        rules,
    }
}

pub(crate) fn base(
    name: &'static str,
    point: HookPoint,
    priority: i32,
    nat: bool,
    rules: Vec<Rule>,
) -> Chain {
    let hook = Some(Hook {
        point,
        priority,
        nat,
    });
    Chain {
        hook,
        ..regular(name, rules)
    }
}
