//! Structured errors for API server requests. Only this module renders them as text.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why an API server request failed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Refusal {
    /// The API server's response is missing or incomplete.
    Unanswered {
        /// The connection error or timeout.
        why: String,
    },
    /// The API server is temporarily unable to serve the request (HTTP 429 and 5xx).
    Busy {
        /// The API server's error message.
        said: String,
    },
    /// A load balancer or proxy responded instead of the API server.
    Gateway {
        /// HTTP status.
        code: u16,
    },
    /// The responding server is not a Kubernetes API server.
    NotKubernetes,
    /// The API server rejected the credentials (HTTP 401).
    Credentials,
    /// The API server denied access (HTTP 403).
    Forbidden {
        /// The required RBAC permission, such as `list and watch nodes`.
        right: String,
        /// The API server's error message. An exceeded quota or a terminating namespace also returns 403.
        said: String,
    },
    /// The object does not exist (HTTP 404).
    NotFound {
        /// The API server's error message.
        said: String,
    },
    /// The API server does not serve the kind, usually because its CRD is missing (HTTP 404).
    UnknownKind {
        /// The resource name, such as `ipaddresspools.metallb.io`.
        kind: String,
    },
    /// An object of that name already exists (HTTP 409).
    AlreadyExists,
    /// The object changed, or is not the intended one (HTTP 409, or 422 for its uid).
    Conflict {
        /// The API server's error message.
        said: String,
    },
    /// The API server has discarded the changes since the last list (HTTP 410).
    Expired,
    /// The API server rejected the request for another reason.
    Rejected {
        /// The API server's error message.
        said: String,
    },
}

impl Refusal {
    /// Converts `NotFound` to `UnknownKind`, for a request on a collection instead of a named object.
    #[must_use]
    pub fn of_kind(self, kind: &str) -> Self {
        match self {
            Self::NotFound { .. } => Self::UnknownKind {
                kind: kind.to_owned(),
            },
            other => other,
        }
    }

    /// Whether the API error is transient, so that a later retry may succeed.
    pub fn passes(&self) -> bool {
        matches!(
            self,
            Self::Unanswered { .. } | Self::Busy { .. } | Self::Gateway { .. } | Self::Expired
        )
    }

    /// Whether the request was based on an outdated version of the object. The caller should wait for the next watch event.
    pub fn is_stale(&self) -> bool {
        matches!(
            self,
            Self::NotFound { .. } | Self::AlreadyExists | Self::Conflict { .. }
        )
    }

    /// Whether `other` is the same kind of API error, perhaps for another object.
    pub fn is_like(&self, other: &Self) -> bool {
        match self {
            Self::Rejected { .. } | Self::NotFound { .. } | Self::Conflict { .. } => self == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// Whether the API error is due to invalid credentials or a missing RBAC permission.
    pub fn lacks_right(&self) -> bool {
        matches!(self, Self::Credentials | Self::Forbidden { .. })
    }
}

impl fmt::Display for Refusal {
    /// Describes the API error and its fix in one sentence.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unanswered { why } => write!(f, "the API server does not answer ({why})"),
            Self::Busy { said } => {
                write!(f, "the API server cannot serve the request at the moment ({said})")
            }
            Self::Gateway { code } => {
                write!(f, "something in front of the API server, such as a load balancer, answers with HTTP {code}")
            }
            Self::NotKubernetes => {
                f.write_str("the server that answers is not a Kubernetes API server: correct the address")
            }
            Self::Credentials => f.write_str(
                "the API server does not accept these credentials: renew the token or the kubeconfig",
            ),
            Self::Forbidden { right, said } => {
                write!(
                    f,
                    "not allowed to {right}: grant this user that permission (see deploy/kustomize/base/rbac.yaml)"
                )?;
                if said.is_empty() {
                    Ok(())
                    } else {
                    write!(f, "; the API server says: {said}")
                }
            }
            Self::NotFound { said } | Self::Conflict { said } | Self::Rejected { said } => {
                f.write_str(said)
            }
            Self::UnknownKind { kind } => write!(
                f,
                "the API server does not know {kind}: apply the CRDs that `ferrolb crds` prints"
            ),
            Self::AlreadyExists => f.write_str("an object of that name already exists"),
            Self::Expired => f.write_str(
                "the API server no longer has the changes since the last list: ferrolb lists the objects again",
            ),
        }
    }
}
