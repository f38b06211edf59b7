//! The ownership protocol as one pure state machine: events and the time go in, actions come out.
//!
//! The machine decides which node announces a VIP. It holds no socket, no clock and no source of randomness except its seed, so the
//! daemon drives it with the real network and the tests drive it with a virtual one. docs/design/protocol.md has the rules, and
//! comments refer to them by number.
//!
//! Only a settled node, one that has learnt the VIP owners, claims, places or answers for a VIP:
//!
//! ```text
//!              ┌──── restart ─────┐
//!              v                  │
//! start ──> unsettled ──settle──> settled ──short pause──> reading
//!              ^                  ^                        │   │
//!              │                  └──── queue is read ─────┘   │
//!              └──── restart: the queue has a death notice ────┘
//! ```
//!
//! A settled node restarts after a long pause, and when it cannot receive or cannot send. That withdraws every VIP and begins a new
//! incarnation. Within one incarnation, another member only moves to the right, so views merge in any order:
//!
//! ```text
//! unknown ──heard──> alive ──goodbye, closed port──> held ──hold ends, kernel silent──> dead
//!                    │   ^                            ^                                  ^
//!             silent v   │ heard                      │ its kernel answers               │
//!                   overdue ──────────────────────────┴───── its kernel is silent too ───┘
//! ```
//!
//! `dead` describes the agent, and starts a reversible failover. `crate::peers` decides whether the node is Suspect or Down.
//!
//! How the caller drives it:
//! - Call [`Machine::step`] for every event, and carry out the actions in the order in which it pushes them.
//! - When [`Machine::next_wakeup`] is reached, pass in everything from the receive queue, then `Event::Tick`.
//! - Answer an ARP request only if [`Machine::may_answer`] allows it *at that moment*. A process that was stopped must not answer
//!   for addresses that others took meanwhile, even if the request is the first thing it sees when it wakes.
//!
//! Each submodule owns its state, reads and changes the `view`, and writes to the `outbox`. Only `protocol` knows all of them.
//!
//! | module | job | rules |
//! |---|---|---|
//! | `protocol` | passes events to the parts, and makes the transitions of the first drawing | |
//! | `view` | members and claims, and what changed in them | 6, 26 |
//! | `outbox`, `split` | actions, and news that is sent together | |
//! | `membership`, `eligibility` | merge what is said about members | 8, 15, 23, 24 |
//! | `heartbeats`, `detector` | SWIM's failure detector | 7, 9, 10, 16 |
//! | `join` | what an unsettled node waits for | 11, 28 |
//! | `pause`, `local_health`, `stalls` | a late loop, and Lifeguard's multiplier | 12, 27 |
//! | `receive_check`, `send_check` | notice that this node cannot receive or send | 13, 14 |
//! | `addresses` | merges and issues claims, announces and withdraws | 1, 5 |
//! | `loans` | returns VIPs to an owner that recovers | 2 |
//! | `placer`, `preferences`, `balancer` | which address goes to which node, and when | 3, 18 to 22 |
//! | `grants`, `votes` | repeat claims until they are acknowledged | 3, 4 |
//! | `leap` | drops counters that are out of range | 29 |
//! | `latecomers` | which addresses go to members that have started late | 30 |

mod addresses;
mod balancer;
mod detector;
mod eligibility;
pub(crate) mod event;
mod grants;
mod heartbeats;
mod join;
mod latecomers;
mod leap;
mod loans;
mod local_health;
mod membership;
mod outbox;
mod pause;
mod placer;
mod preferences;
pub(crate) mod protocol;
mod receive_check;
mod send_check;
mod split;
mod stalls;
mod view;
mod votes;

#[cfg(test)]
mod tests;

pub use event::{Action, Clock, Moved, READY_ENDPOINTS_BIT, Tally, Weights};
pub(crate) use event::{CORDONED_BIT, PINNED_BIT, UNSERVED_BIT};
pub use leap::{Leap, Leaper};
pub(crate) use preferences::Rank;

pub use crate::compat::machine::{Event, Machine};

#[doc(hidden)]
pub use crate::compat::LASTS;
