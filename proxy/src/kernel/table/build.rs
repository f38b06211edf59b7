//! Short ways to write rules and chains.

use super::super::rule::Selector::{CtDirection, CtState, CtStatus};
use super::super::rule::Statement::{HasAny, Is, IsNot, Masked};
use super::super::rule::Verdict::{Accept, Drop, Goto, Jump, Return};
use super::super::rule::{Chain, Hook, HookPoint, Rule, Statement, ct};

pub(super) const ACCEPT: Statement = Statement::Verdict(Accept);
pub(super) const DROP: Statement = Statement::Verdict(Drop);
pub(super) const RETURN: Statement = Statement::Verdict(Return);

pub(super) const NEW: Statement = HasAny(CtState, ct::NEW);
pub(super) const NOT_NEW: Statement = IsNot(CtState, ct::NEW);
pub(super) const UNTRACKED: Statement = HasAny(CtState, ct::UNTRACKED);
/// The packet belongs to no connection that has been answered.
pub(super) const UNESTABLISHED: Statement = HasAny(CtState, ct::INVALID | ct::NEW | ct::UNTRACKED);
/// The very first packet of a connection.
pub(super) const FIRST_PACKET: Statement = Masked(CtStatus, ct::CONFIRMED, 0);
/// Any packet of a connection after its first.
pub(super) const CONFIRMED: Statement = HasAny(CtStatus, ct::CONFIRMED);
/// `ct status dnat`.
pub(super) const TRANSLATED: Statement = HasAny(CtStatus, ct::DST_NAT);
/// `ct direction reply`.
pub(super) const REPLY: Statement = Is(CtDirection, 1);

pub(super) fn go(chain: &'static str) -> Statement {
    Statement::Verdict(Goto(chain))
}

pub(super) fn jump(chain: &'static str) -> Statement {
    Statement::Verdict(Jump(chain))
}

pub(super) fn rule(comment: &'static str, statements: &[Statement]) -> Rule {
    Rule {
        statements: statements.to_vec(),
        comment,
    }
}

pub(super) fn regular(name: &'static str, rules: Vec<Rule>) -> Chain {
    Chain {
        name,
        hook: None,
        devices: Default::default(),
        rules,
    }
}

pub(super) fn base(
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
