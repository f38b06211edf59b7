//! Rule 14: a node that nobody hears stops announcing, because the others have taken its addresses.
//!
//! It notices by hearing that it is dead, refuting that, and still hearing it. But who says so may be deaf itself. So the node asks the
//! others, and their answers prove that they hear it. It takes part again when a member has sent it its table or counts on it, or when
//! nobody has called it dead for a while.

use std::time::Duration;

use super::settle::Start;
use super::{Action, Machine};
use crate::ownership::message::{Message, NodeName, Status};

/// How many members are asked at a time.
const ASKED: usize = 3;

/// What others say about this node's death after it has refuted it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Denial {
    last: Duration,
    /// Since when others were asked and none has answered.
    since: Option<Duration>,
    /// When others were last asked.
    asked: Option<Duration>,
    proven: bool,
}

impl Machine {
    /// A member takes this node for dead, in a life that this node has ended since.
    pub(super) fn denied(&mut self, by: &NodeName, out: &mut Vec<Action>) {
        let now = self.now();
        let mut denial = self.denial().unwrap_or(Denial {
            last: now,
            since: None,
            asked: None,
            proven: false,
        });
        denial.last = now;
        let others = self
            .members
            .iter()
            .filter(|(name, m)| m.status == Status::Alive && **name != self.me && *name != by);
        let others: Vec<(NodeName, u32)> = others.map(|(n, m)| (n.clone(), m.patience())).collect();
        // A slow member answers late.
        let patience = others.iter().map(|(_, patience)| *patience).max();
        let enough = self.config.mute * patience.unwrap_or(1);
        if !denial.proven
            && denial
                .asked
                .is_none_or(|at| now >= at + self.config.heartbeat)
        {
            denial.asked = Some(now);
            denial.since.get_or_insert(now);
            let mut others = others;
            let mut to = Vec::new();
            while to.len() < ASKED && !others.is_empty() {
                let pick = self.rng.below(others.len());
                to.push(others.swap_remove(pick).0);
            }
            if !to.is_empty() {
                let message = Message::Ping;
                out.push(Action::Send { to, message });
            }
        }
        let proves = !denial.proven && denial.since.is_some_and(|at| now >= at + enough);
        denial.proven |= proves;
        self.denial = Some(denial);
        if proves && self.start.is_none() {
            self.wake(out);
            let dead = self.members.iter().filter(|(_, m)| !m.live());
            let dead: Vec<NodeName> = dead.map(|(name, _)| name.clone()).collect();
            for name in dead {
                self.change_member(&name, |m| m.status = Status::Unknown);
            }
        }
    }

    /// A member proves that it hears this node: it answers, or it names this node among those that watch it.
    pub(super) fn counted_on(&mut self) {
        let now = self.now();
        match &mut self.denial {
            Some(denial) if denial.proven => {
                self.denial = None;
                if self.start.is_some() {
                    self.start = Some(Start::new(now, true));
                }
            }
            Some(denial) => denial.since = None,
            None => {}
        }
    }

    /// Nobody can answer a node that nobody hears. So silence says nothing about the others, and those that it took for dead may be
    /// alive.
    pub(super) fn judge_nobody(&mut self) {
        let now = self.now();
        for (_, m) in self.members.touch_all() {
            (m.silent_from, m.suspicion) = (now, None);
        }
    }

    /// Whether the others do not hear this node.
    pub fn is_mute(&self) -> bool {
        self.denial().is_some_and(|denial| denial.proven)
    }

    /// Until when a mute node waits for somebody to hear it.
    pub(super) fn mute_until(&self) -> Option<Duration> {
        let denial = self.denial().filter(|denial| denial.proven)?;
        Some(denial.last + self.config.silence)
    }

    /// All members together call a dead node dead ten times a second, at random moments. Silence means that nobody does any more.
    fn denial(&self) -> Option<Denial> {
        let recent = |denial: &Denial| self.now() < denial.last + self.config.silence;
        self.denial.filter(recent)
    }
}
