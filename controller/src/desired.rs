//! Computes the desired assignments, as a pure function of the current state and the previous assignments.
//!
//! Assignments are stable. An assignment is dropped only when its Service is deleted or requests no address any more. It is moved
//! only when the Service can have what it requests elsewhere. If a request cannot be met, the Service keeps what it has and the
//! outcome says so.

use crate::allocator::Allocator;
use crate::assignment::Assignments;
use crate::outcome::Desired;
use crate::state::{Dirty, State};

/// Computes the IP assignments of all Services, starting from `existing`.
pub fn desired(state: &State, existing: &Assignments) -> Desired {
    let mut allocator = Allocator::new(existing.clone());
    allocator.decide(state, &Dirty::everything());
    allocator.desired(state)
}

#[cfg(test)]
mod tests;
