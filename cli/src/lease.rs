//! The name of the controllers' leader election Lease.

const LEASE: &str = "ferrolb-controller";

/// The Lease name for a `loadBalancerClass`; each class elects its own leader. The class is sanitised, because a prefix
/// (`example.com/lan`) is not valid in an object name.
pub(crate) fn lease_name(class: Option<&str>) -> String {
    match class {
        None => LEASE.to_owned(),
        Some(class) => {
            let plain = |c: char| {
                if c.is_ascii_alphanumeric() || c == '.' {
                    c.to_ascii_lowercase()
                } else {
                    '-'
                }
            };
            let class: String = class.chars().map(plain).collect();
            format!("{LEASE}-{}", class.trim_matches(['-', '.']))
        }
    }
}
