//! Maintains [the nftables tables](rules) that protect open connections between `nft flush ruleset` and its repair.

use crate::linux::netlink::NetlinkSocket;
use crate::linux::nft::Nft;
use crate::linux::{KernelError, Op};
use rules::{MARKS, guard, intact, unmark_element};

pub(crate) mod rules;

/// After a ruleset flush, TCP segments unknown to conntrack are dropped until this many consecutive checks find the proxy's nftables tables
/// intact. The wait lets the task that forwards such segments to a VIP's previous owner repair its tables too.
const MIN_CLEAN_CHECKS: u32 = 2;
/// After a ruleset flush, TCP segments unknown to conntrack are dropped for at most this many periodic table checks. The limit exists
/// because the segments may belong to a host socket.
const MAX_CHECKS_WHILE_DROPPING: u32 = 12;

/// Removes `ferrolb_intact`, one of the two nftables tables that protect connections from a ruleset flush. The kernel removes the other,
/// `ferrolb_flush_guard`, when the netlink socket that owns it closes.
pub(crate) async fn remove() -> Result<(), KernelError> {
    Nft::open(intact())?.delete_if_present().await
}

#[derive(Debug)]
pub(crate) struct FlushGuard {
    guard: Nft<NetlinkSocket>,
    intact: Nft<NetlinkSocket>,
    repair: Repair,
}

impl FlushGuard {
    /// Creates the two nftables tables that keep `nft flush ruleset` from resetting connections. Fails before Linux
    /// 5.12, where no table survives a flush.
    pub(crate) async fn start() -> Result<Self, KernelError> {
        let mut this = Self {
            guard: Nft::open(guard())?,
            intact: Nft::open(intact())?,
            repair: Repair::default(),
        };
        this.write().await?;
        Ok(this)
    }

    async fn write(&mut self) -> Result<(), KernelError> {
        self.repair = Repair::default();
        self.intact.prepare().await?;
        if !self.has_element().await? {
            let add = Op::AddElement(MARKS, unmark_element());
            self.intact.apply_all(&[add]).await?;
        }
        self.guard.prepare().await
    }

    async fn has_element(&mut self) -> Result<bool, KernelError> {
        self.intact.has_element(MARKS, &unmark_element()).await
    }

    /// After a ruleset flush, stops dropping TCP segments unknown to conntrack once the proxy's nftables tables are intact (`are_whole`)
    /// again. Call this after each check of those tables, and discard `self` on an error.
    pub(crate) async fn check(&mut self, are_whole: bool) -> Result<(), KernelError> {
        if self.intact.intact().await? && self.has_element().await? {
            return Ok(());
        }
        self.repair.count(are_whole);
        if self.repair.is_over() {
            self.write().await?;
        }
        Ok(())
    }
}

/// Counts the checks of the proxy's nftables tables since a ruleset flush.
#[derive(Debug, Default)]
struct Repair {
    checks: u32,
    clean_checks: u32,
}

impl Repair {
    fn count(&mut self, is_clean: bool) {
        self.checks += 1;
        self.clean_checks = if is_clean { self.clean_checks + 1 } else { 0 };
    }

    fn is_over(&self) -> bool {
        self.clean_checks >= MIN_CLEAN_CHECKS || self.checks >= MAX_CHECKS_WHILE_DROPPING
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_pass_again_after_two_clean_checks_in_a_row_and_also_if_the_repair_fails() {
        let last_check = |checks: &[bool]| {
            let mut repair = Repair::default();
            checks.iter().position(|is_clean| {
                repair.count(*is_clean);
                repair.is_over()
            })
        };
        assert_eq!(last_check(&[false, true, true]), Some(2));
        assert_eq!(last_check(&[false, true, false, true, true]), Some(4));
        assert_eq!(last_check(&[false; 100]), Some(11));
    }
}
