//! The extensible set of status reasons.
//!
//! [`Reason`] is a closed wire format: older CLIs and agents reject a whole status that contains an unknown word. A new reason is
//! therefore a variant of [`DetailedReason`]. JSON carries it in an optional `detailedReason` field, next to the field that holds its
//! [`fallback`](DetailedReason::fallback).

use std::fmt;

use serde::de::IntoDeserializer;
use serde::{Deserialize, Deserializer, Serialize};

use crate::reason::Reason;

/// Why a Service, VIP, node or endpoint is in its current state. Serialized and displayed as one CamelCase word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DetailedReason {
    /// The node withholds its BGP route, because a node that serves the VIP better announces it.
    BetterNode,
    /// A basic status reason, which older ferrolb versions can also parse.
    #[serde(untagged)]
    Basic(Reason),
}

impl DetailedReason {
    /// The substitute reason for older ferrolb versions that cannot parse this reason.
    pub fn fallback(self) -> Reason {
        match self {
            Self::BetterNode => Reason::EndpointElsewhere,
            Self::Basic(reason) => reason,
        }
    }

    /// The value for the `detailedReason` field in status JSON. `None` for a basic `Reason`, which needs no extra field.
    pub fn detail(self) -> Option<Self> {
        (!matches!(self, Self::Basic(_))).then_some(self)
    }

    /// Deserializes a `detailedReason` field. An unknown value from a newer version becomes `None`, so the reader uses the basic `Reason`.
    pub fn deserialize_known<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Self>, D::Error> {
        let parse = |word: String| -> Result<Self, D::Error> {
            Self::deserialize(word.into_deserializer())
        };
        Ok(Option::deserialize(from)?.and_then(|word| parse(word).ok()))
    }
}

impl From<Reason> for DetailedReason {
    fn from(reason: Reason) -> Self {
        Self::Basic(reason)
    }
}

impl fmt::Display for DetailedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
