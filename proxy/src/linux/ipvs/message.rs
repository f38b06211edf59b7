//! The name, version and commands of the generic netlink family `IPVS`.

/// `IPVS_GENL_VERSION`.
pub(super) const VERSION: u8 = 1;
/// `IPVS_GENL_NAME`.
pub(super) const FAMILY: &str = "IPVS";

/// Length of `struct genlmsghdr`, in front of the attributes.
pub(super) const HEADER: usize = 4;

/// `IPVS_CMD_*`.
pub(super) mod command {
    pub(crate) const NEW_SERVICE: u8 = 1;
    pub(crate) const SET_SERVICE: u8 = 2;
    pub(crate) const DEL_SERVICE: u8 = 3;
    pub(crate) const GET_SERVICE: u8 = 4;
    pub(crate) const NEW_DEST: u8 = 5;
    pub(crate) const SET_DEST: u8 = 6;
    pub(crate) const DEL_DEST: u8 = 7;
    pub(crate) const GET_DEST: u8 = 8;
    pub(crate) const SET_CONFIG: u8 = 12;
    pub(crate) const GET_CONFIG: u8 = 13;
    pub(crate) const GET_INFO: u8 = 15;
}
