//! Checks that code written when the deprecated names were enum variants still works.
#![allow(deprecated)]

use crate::kernel::rule::ingress::{IngressStatement, Operand};
use crate::kernel::rule::{Family, NatStatement, Selector, Statement, Variable};
use crate::kernel::table::{affinity, nat, set, table};

const CLIENT: &[Selector] = &[
    Selector::Of(Variable::Priority),
    Selector::Saddr(Family::V4),
];

#[test]
fn earlier_names_give_the_statements_that_the_tables_use() {
    let chains = [table().chains, nat::table().chains].concat();
    let rules = Vec::from_iter(chains.iter().flat_map(|chain| &chain.rules));
    let [clients4, clients6] = Family::ALL.map(set::clients);
    for statement in [
        Statement::PrivilegedSource,
        Statement::StateNew(true),
        Statement::StateNew(false),
        Statement::Unestablished,
        Statement::First,
        Statement::Confirmed,
        Statement::Answer,
        Statement::SetMarkBit(1),
        Statement::SetPriorityBit(1),
        Statement::KeepMarkBits(affinity::HOME),
        Statement::HasMarkBit(affinity::HOME),
        Statement::Clear(Variable::CtMark),
        Statement::Learn(CLIENT, clients4, 60),
        Statement::Forget(CLIENT, clients4),
        Statement::Nat(NatStatement::Translated),
        Statement::Nat(NatStatement::Untracked),
        Statement::Nat(NatStatement::LearnEndpoint(Family::V4, clients4, 60)),
        Statement::Nat(NatStatement::LearnEndpoint(Family::V6, clients6, 60)),
        Statement::Nat(NatStatement::ForgetEndpoint(Family::V6, clients6)),
        Statement::Ingress(IngressStatement::Set(Operand::Priority, 0)),
    ] {
        let is_used = rules
            .iter()
            .any(|rule| rule.statements.contains(&statement));
        assert!(is_used, "{statement:?}");
    }
}

#[test]
fn earlier_names_without_arguments_are_still_patterns() {
    let statement = Statement::IsNot(Selector::InputIndex, 0);
    assert!(matches!(statement, NatStatement::Arrived));
    assert!(!matches!(statement, NatStatement::FromLoopback));
}

#[test]
fn former_names_lead_to_the_current_items() {
    use std::any::{Any, TypeId};

    use crate::{kernel, lower, plan::detection};

    fn same<A: Any, B: Any>() -> bool {
        TypeId::of::<A>() == TypeId::of::<B>()
    }
    assert!(same::<lower::affinity::Loose, lower::affinity::AffinityLimit>());
    assert!(same::<lower::service::Lack, lower::service::MissingScheduler>());
    assert!(same::<kernel::Lapse, kernel::AffinityFailure>());
    assert!(same::<kernel::Mended, kernel::CorrectedSetting>());
    assert!(same::<crate::traffic::Traffic, crate::linux::Traffic>());
    assert_eq!(detection::doubts.type_id(), detection::warnings.type_id());
    let names = [
        set::twin,
        set::twin_inside,
        nat::name::connections,
        nat::name::requests,
        nat::name::answers,
    ];
    assert_eq!(
        names.map(|name| name(Family::V6)),
        [
            "twin6",
            "twin_inside6",
            "connections6",
            "requests6",
            "answers6"
        ]
    );
}
