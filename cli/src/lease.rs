//! The name of the Lease by which controllers elect the one that writes.

const LEASE: &str = "ferrolb-controller";

/// Controllers for different classes do not exclude each other. A class may have a prefix (`example.com/lan`), which the name of an
/// object may not contain.
pub(crate) fn lease_name(class: Option<&str>) -> String {
    match class {
        None => LEASE.to_owned(),
        Some(class) => {
            let plain = |c: char| match c.is_ascii_alphanumeric() || c == '.' {
                true => c.to_ascii_lowercase(),
                false => '-',
            };
            let class: String = class.chars().map(plain).collect();
            format!("{LEASE}-{}", class.trim_matches(['-', '.']))
        }
    }
}
