//! The report of a sysctl or timeout that had to be set again.

/// A kernel setting that had drifted from the value that the datapath needs, and was set again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorrectedSetting {
    /// The setting's name, such as `sysctl net/ipv4/vs/conntrack`.
    pub what: String,
    /// The wrong value that the kernel setting had drifted to.
    pub was: String,
    /// The value that ferrolb restored the kernel setting to.
    pub is: String,
}

impl std::fmt::Display for CorrectedSetting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { what, was, is } = self;
        write!(
            f,
            "{what} was {was} and is {is} again: something else on this node changes it, and connections may fail while it is wrong. Find \
             and stop the process that changes the setting"
        )
    }
}
