//! The Namespace: its labels, by which pools select Services.

use crate::Labels;

/// The label that Kubernetes sets on every namespace, with the namespace's name as its value.
pub const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// A Namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Namespace {
    /// `metadata.name`.
    pub name: String,
    /// `metadata.labels`, with [`NAME_LABEL`].
    pub labels: Labels,
}
