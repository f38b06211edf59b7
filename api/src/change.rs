//! Object additions, updates and deletions, which a source delivers to the daemons.

use std::fmt;
use std::sync::Arc;

use crate::ObjectKey;
use crate::object::{Kind, Object};
use crate::problem::Problem;

/// The addition, update or deletion of one object.
// Changes are short-lived, so boxing the large variant would only add an allocation to each.
#[allow(clippy::large_enum_variant)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The object was added or updated.
    Upsert(Object),
    /// The object was deleted.
    Remove(Kind, ObjectKey),
}

impl Change {
    /// The kind of the changed object.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Upsert(object) => object.kind(),
            Self::Remove(kind, _) => *kind,
        }
    }

    /// The sort key for applying object changes. Upserts come first: Nodes and configuration, then endpoints, then Services. Deletions
    /// follow, in the reverse order of kinds.
    pub fn rank(&self) -> (bool, u8) {
        let rank = |kind: Kind| match kind {
            Kind::ProxyConfig => 0,
            Kind::Node | Kind::Namespace | Kind::ServiceCidr => 1,
            Kind::IpAddressPool | Kind::LegacyConfig => 2,
            Kind::L2Advertisement
            | Kind::BgpPeer
            | Kind::BgpAdvertisement
            | Kind::BfdProfile
            | Kind::Community
            | Kind::Secret => 3,
            Kind::Pod => 4,
            Kind::EndpointSlice => 5,
            Kind::Service => 6,
        };
        match self {
            Self::Upsert(object) => (false, rank(object.kind())),
            Self::Remove(kind, _) => (true, u8::MAX - rank(*kind)),
        }
    }
}

/// Object changes that take effect together. Unchanged objects are never included.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Batch {
    /// The changes, in an order in which they can be applied one by one.
    pub changes: Vec<Change>,
    /// All current errors and warnings about the watched objects, or `None` if they are unchanged since the previous batch.
    pub problems: Option<Vec<Problem>>,
    /// Where objects are defined (`pools.yaml:12`), for messages. Lists only objects that are new or have moved.
    pub origins: Vec<((Kind, ObjectKey), Place)>,
}

/// The file and line that define an object. Objects from the same file share one copy of the path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The path of the file, as messages show it.
    pub file: Arc<str>,
    /// The line, counted from 1.
    pub line: u32,
}

impl fmt::Display for Place {
    /// Formats the location as `pools.yaml:12`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}
