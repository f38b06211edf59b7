//! What the annotations of kube-vip and Cilium add to a sharing key.
//!
//! [`ServiceAnnotations`](crate::annotations::ServiceAnnotations) cannot get a field without breaking its users, so this is kept in further
//! lines of its `sharing_key`. No annotation's value has a line break.

/// The lines of a sharing key. A Service with only MetalLB's annotations has only the first line.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Sharing<'a> {
    /// Services with the same key may share an address. Empty: this one shares with none.
    pub key: &'a str,
    /// The Service's namespace.
    pub namespace: &'a str,
    /// The namespaces with which it shares, with commas between them. Empty or `*`: all.
    pub admitted: &'a str,
    /// Which of [`REQUEST_FIELDS`] holds its requested addresses, if any.
    pub request_field: Option<&'static str>,
}

/// The annotations with which kube-vip, Cilium and earlier versions of Cilium ask for addresses, in order of precedence.
pub const REQUEST_FIELDS: [&str; 3] = [
    "metadata.annotations[kube-vip.io/loadbalancerIPs]",
    "metadata.annotations[lbipam.cilium.io/ips]",
    "metadata.annotations[io.cilium/lb-ipam-ips]",
];

impl<'a> Sharing<'a> {
    /// Reads a `sharing_key`.
    pub fn parse(text: Option<&'a str>) -> Self {
        let mut lines = text.unwrap_or_default().split('\n');
        let [key, namespace, admitted, field] =
            std::array::from_fn(|_| lines.next().unwrap_or_default());
        Self {
            key,
            namespace,
            admitted,
            request_field: REQUEST_FIELDS.into_iter().find(|known| *known == field),
        }
    }

    /// Writes a `sharing_key` with these fields.
    pub fn text(key: &str, namespace: &str, admitted: &str, request_field: &str) -> String {
        [key, namespace, admitted, request_field].join("\n")
    }

    /// Whether this Service agrees to share with another. Both must agree.
    pub fn admits(&self, other: &Self) -> bool {
        let mut admitted = self.admitted.split([',', ' ']).filter(|n| !n.is_empty());
        let is_admitted =
            self.admitted.is_empty() || admitted.any(|name| name == "*" || name == other.namespace);
        !self.key.is_empty() && self.key == other.key && is_admitted
    }
}
