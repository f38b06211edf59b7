//! NOTIFICATION (RFC 4271, section 4.5; RFC 4486, 9003, 9384 and 9687), with human-readable descriptions of the error codes.

use std::fmt;

use ferrolb_api::quote::quoted;

use super::{NOTIFICATION, frame};

const CEASE: u8 = 6;
/// The limit on stored NOTIFICATION data: enough for a length-prefixed shutdown message (RFC 9003) inside a Hard Reset.
const MAX_DATA_BYTES: usize = 258;

/// A NOTIFICATION message, which gives the reason for closing a BGP session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Notification {
    code: u8,
    subcode: u8,
    data: Vec<u8>,
}

impl Notification {
    pub(crate) const NOT_SYNCHRONIZED: Self = Self::new(1, 1);
    pub(crate) const BAD_LENGTH: Self = Self::new(1, 2);
    pub(crate) const BAD_TYPE: Self = Self::new(1, 3);
    pub(crate) const MALFORMED_OPEN: Self = Self::new(2, 0);
    pub(crate) const BAD_VERSION: Self = Self::new(2, 1);
    pub(crate) const BAD_PEER_AS: Self = Self::new(2, 2);
    pub(crate) const BAD_IDENTIFIER: Self = Self::new(2, 3);
    pub(crate) const BAD_PARAMETER: Self = Self::new(2, 4);
    pub(crate) const BAD_HOLD_TIME: Self = Self::new(2, 6);
    pub(crate) const HOLD_TIMER_EXPIRED: Self = Self::new(4, 0);
    pub(crate) const UNEXPECTED: Self = Self::new(5, 0);
    pub(crate) const SHUTDOWN: Self = Self::new(CEASE, 2);
    pub(crate) const DECONFIGURED: Self = Self::new(CEASE, 3);
    pub(crate) const RECONFIGURED: Self = Self::new(CEASE, 6);
    pub(crate) const BFD_DOWN: Self = Self::new(CEASE, 10);
    pub(crate) const SEND_HOLD_TIMER_EXPIRED: Self = Self::new(8, 0);

    const fn new(code: u8, subcode: u8) -> Self {
        Self {
            code,
            subcode,
            data: Vec::new(),
        }
    }

    pub(crate) fn with(mut self, data: &[u8]) -> Self {
        self.data = data.iter().copied().take(MAX_DATA_BYTES).collect();
        self
    }

    pub(super) fn decode(body: &[u8]) -> Self {
        match *body {
            // A hard reset wraps the real reason (RFC 8538).
            [CEASE, 9, code, subcode, ref data @ ..] | [code, subcode, ref data @ ..] => {
                Self::new(code, subcode).with(data)
            }
            _ => Self::new(0, 0),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        frame(NOTIFICATION, &[&[self.code, self.subcode], &self.data], out);
    }

    pub(crate) fn refuses_hold_time(&self) -> bool {
        Self::new(self.code, self.subcode) == Self::BAD_HOLD_TIME
    }

    /// Advice for the administrator, if a router has sent this notification.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        Some(match (self.code, self.subcode) {
            (2, 2) => "Set myASN to the ASN that the router expects for this node",
            (2, 3) => "Give each node a unique routerID, or omit the field",
            (2, 6) => "Set holdTime to a value that the router allows",
            (2, 7) => "Enable the address family of peerAddress for this node on the router",
            (CEASE, 1) => "Raise the router's limit, or aggregate the routes",
            (CEASE, 3 | 5) => "Add this node's address as a neighbour on the router",
            _ => return None,
        })
    }
}

impl fmt::Display for Notification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = match (self.code, self.subcode) {
            (1, _) => "a message header is invalid",
            (2, 1) => "the BGP version is not supported",
            (2, 2) => "the AS number is not the expected one",
            (2, 3) => "the router ID is not accepted",
            (2, 6) => "the hold time is not accepted",
            (2, 7) => "a required capability is missing",
            (2, _) => "the OPEN message is not accepted",
            (3, 8) => "the next hop is not accepted",
            (3, 11) => "the AS path is not accepted",
            (3, _) => "an UPDATE message is not accepted",
            (4, _) => "the hold timer expired",
            (5, _) => "an unexpected message arrived",
            (CEASE, 1) => "there are too many prefixes",
            (CEASE, 2) => "administrative shutdown",
            (CEASE, 3) => "the peer was removed from the configuration",
            (CEASE, 4) => "administrative reset",
            (CEASE, 5) => "the connection is rejected",
            (CEASE, 6) => "the configuration has changed",
            (CEASE, 7) => "there is another connection from the same address",
            (CEASE, 8) => "resources are exhausted",
            (CEASE, 10) => "the BFD session is down",
            (8, _) => "the send hold timer expired because the peer is not reading messages",
            _ => "unknown reason",
        };
        write!(f, "{words} (code {}/{})", self.code, self.subcode)?;
        match (self.code, self.subcode, self.data.as_slice()) {
            (CEASE, 2 | 4, [1..=u8::MAX, text @ ..]) => write!(
                f,
                ", with the note {}",
                quoted(&String::from_utf8_lossy(text))
            ),
            _ => Ok(()),
        }
    }
}
