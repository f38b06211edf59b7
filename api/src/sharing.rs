//! Encodes the settings from kube-vip and Cilium annotations in a sharing key.
//!
//! Adding a field to [`ServiceAnnotations`](crate::annotations::ServiceAnnotations) would be a breaking change, so the settings are stored
//! as extra lines of its `sharing_key`. The annotation values contain no line breaks.

/// A Service's IP sharing settings, one per line of its `sharing_key`. MetalLB's annotations set only the first line.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Sharing<'a> {
    /// Services with the same key may share an IP. An empty key disables sharing.
    pub key: &'a str,
    /// The namespace of the Service that has these IP sharing settings.
    pub namespace: &'a str,
    /// The comma-separated namespaces with which the Service may share an IP. Empty or `*` allows all.
    pub admitted: &'a str,
    /// The kube-vip or Cilium annotation (one of [`REQUEST_FIELDS`]) with which the Service requests its IPs, if any.
    pub request_field: Option<&'static str>,
}

/// The annotations with which kube-vip, Cilium and earlier versions of Cilium ask for addresses, in order of precedence.
pub const REQUEST_FIELDS: [&str; 3] = [
    "metadata.annotations[kube-vip.io/loadbalancerIPs]",
    "metadata.annotations[lbipam.cilium.io/ips]",
    "metadata.annotations[io.cilium/lb-ipam-ips]",
];

impl<'a> Sharing<'a> {
    /// Parses the IP sharing settings from a Service's `sharing_key`.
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

    /// Encodes IP sharing settings as a `sharing_key`, one per line.
    pub fn text(key: &str, namespace: &str, admitted: &str, request_field: &str) -> String {
        [key, namespace, admitted, request_field].join("\n")
    }

    /// Whether this Service allows sharing an IP with `other`. Sharing requires this in both directions.
    pub fn admits(&self, other: &Self) -> bool {
        let mut admitted = self.admitted.split([',', ' ']).filter(|n| !n.is_empty());
        let is_admitted =
            self.admitted.is_empty() || admitted.any(|name| name == "*" || name == other.namespace);
        !self.key.is_empty() && self.key == other.key && is_admitted
    }
}
