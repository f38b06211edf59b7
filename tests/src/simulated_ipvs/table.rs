//! Virtual and real servers as the attributes that created them, and the answers of the netlink family `IPVS` (`linux/ip_vs.h`).

use std::collections::BTreeMap;

use nix::errno::Errno;
use nix::libc::{GENL_ID_CTRL, NLM_F_ACK, NLM_F_DUMP, NLM_F_MULTI, NLMSG_DONE, NLMSG_ERROR};

/// The number of the family, and its attribute in the answer of the controller of generic netlink.
const FAMILY: u16 = 0x20;
const CTRL_FAMILY_ID: u16 = 1;
/// Lengths of `struct nlmsghdr` and `struct genlmsghdr`.
const HEADER: usize = 16;
const GENERIC: usize = 4;
/// The most bytes in a datagram of a dump, as in the kernel.
const DATAGRAM: usize = 32 << 10;
/// `IPVS_CMD_ATTR_*`.
const SERVICE: u16 = 1;
const DEST: u16 = 2;
/// The first attribute behind those that identify a service (`IPVS_SVC_ATTR_SCHED_NAME`) or a destination (`IPVS_DEST_ATTR_FWD_METHOD`).
const SCHEDULER: u16 = 6;
const METHOD: u16 = 3;
/// `IPVS_CMD_*`.
const NEW_SERVICE: u8 = 1;
const GET_SERVICE: u8 = 4;
const NEW_DEST: u8 = 5;
const GET_DEST: u8 = 8;
const GET_INFO: u8 = 15;

/// The attributes of objects, by those that identify them.
type Objects<T> = BTreeMap<Vec<u8>, T>;

/// It knows the requests of a start, a restart and an idle node, and refuses others.
#[derive(Debug, Default)]
pub(super) struct Table {
    services: Objects<(Vec<u8>, Objects<Vec<u8>>)>,
    pub(super) writes: usize,
}

fn half(bytes: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes([bytes[at], bytes[at + 1]])
}

/// The bytes before the attribute of this kind, and its value.
fn split(attributes: &[u8], kind: u16) -> (&[u8], &[u8]) {
    let mut at = 0;
    while at < attributes.len() {
        let length = half(attributes, at) as usize;
        if half(attributes, at + 2) & 0x3fff == kind {
            return (&attributes[..at], &attributes[at + 4..at + length]);
        }
        at += (length + 3) & !3;
    }
    (attributes, &[])
}

/// The content of an answer with one attribute.
fn reply(kind: u16, value: &[u8]) -> Vec<u8> {
    let header = [4 + value.len() as u16, kind].map(u16::to_ne_bytes);
    [&[0; GENERIC], header.as_flattened(), value].concat()
}

/// A message in answer to the request with this header.
fn message(request: &[u8], kind: i32, flags: i32, content: &[u8]) -> Vec<u8> {
    let length = HEADER + content.len();
    let mut bytes = Vec::with_capacity(length + 3);
    bytes.extend_from_slice(&(length as u32).to_ne_bytes());
    bytes.extend_from_slice(&(kind as u16).to_ne_bytes());
    bytes.extend_from_slice(&(flags as u16).to_ne_bytes());
    bytes.extend_from_slice(&request[8..HEADER]);
    bytes.extend_from_slice(content);
    bytes.resize((length + 3) & !3, 0);
    bytes
}

impl Table {
    pub(super) fn servers(&self) -> (usize, usize) {
        let reals = self.services.values().map(|(_, dests)| dests.len());
        (self.services.len(), reals.sum())
    }

    /// The datagrams that answer one.
    pub(super) fn answer(&mut self, mut requests: &[u8]) -> Vec<Vec<u8>> {
        let mut datagrams: Vec<Vec<u8>> = Vec::new();
        while !requests.is_empty() {
            let (request, rest) = requests.split_at(half(requests, 0) as usize);
            requests = rest;
            let (family, flags) = (i32::from(half(request, 4)), i32::from(half(request, 6)));
            let is_dump = flags & NLM_F_DUMP == NLM_F_DUMP;
            let result = |code: i32| {
                let content = [&code.to_ne_bytes(), &request[..HEADER]].concat();
                message(request, NLMSG_ERROR, 0, &content)
            };
            let replies = match family {
                GENL_ID_CTRL => Ok(vec![reply(CTRL_FAMILY_ID, &FAMILY.to_ne_bytes())]),
                _ => self.command(request[HEADER], &request[HEADER + GENERIC..], is_dump),
            };
            match replies {
                Err(errno) => datagrams.push(result(-(errno as i32))),
                Ok(replies) if is_dump => {
                    let mut full = Vec::new();
                    for content in replies {
                        if full.len() + HEADER + content.len() > DATAGRAM {
                            datagrams.push(std::mem::take(&mut full));
                        }
                        full.extend(message(request, family, NLM_F_MULTI, &content));
                    }
                    full.extend(message(request, NLMSG_DONE, NLM_F_MULTI, &[0; 4]));
                    datagrams.push(full);
                }
                Ok(replies) => {
                    for content in replies {
                        datagrams.push(message(request, family, 0, &content));
                    }
                    if flags & NLM_F_ACK != 0 {
                        datagrams.push(result(0));
                    }
                }
            }
        }
        datagrams
    }

    fn command(&mut self, command: u8, given: &[u8], is_dump: bool) -> Result<Vec<Vec<u8>>, Errno> {
        let service = split(given, SERVICE).1;
        let id = split(service, SCHEDULER).0;
        let is_new = match command {
            GET_INFO => return Ok(vec![vec![0; GENERIC]]),
            GET_SERVICE if is_dump => {
                let all = self.services.values();
                return Ok(all.map(|(service, _)| reply(SERVICE, service)).collect());
            }
            GET_SERVICE => {
                let (service, _) = self.services.get(id).ok_or(Errno::ESRCH)?;
                return Ok(vec![reply(SERVICE, service)]);
            }
            GET_DEST => {
                let (_, dests) = self.services.get(id).ok_or(Errno::ESRCH)?;
                return Ok(dests.values().map(|dest| reply(DEST, dest)).collect());
            }
            NEW_SERVICE => {
                let new = (service.to_vec(), Objects::new());
                self.services.insert(id.to_vec(), new).is_none()
            }
            NEW_DEST => {
                let (_, dests) = self.services.get_mut(id).ok_or(Errno::ESRCH)?;
                let dest = split(given, DEST).1;
                let id = split(dest, METHOD).0;
                dests.insert(id.to_vec(), dest.to_vec()).is_none()
            }
            _ => return Err(Errno::EOPNOTSUPP),
        };
        self.writes += 1;
        is_new.then(Vec::new).ok_or(Errno::EEXIST)
    }
}
