//! The testbed's links. Every interface is a tap, and a write to a tap runs the receiving host's whole packet path. The CPU time of the
//! writes to one node's taps is therefore the cost of that node alone, without the TCP stacks of the client and the pod.
// Creating a tap needs an ioctl. A raw write(2) costs the same in user space whether it succeeds or fails.
#![allow(unsafe_code)]

use std::fs::File;
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use ferrolb_tests::netns::Netns;
use nix::errno::Errno;
use nix::libc;
use nix::time::ClockId;

/// How often frames are delivered outside a measurement.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(5);

/// An Ethernet segment.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Segment {
    Lan,
    /// The link between the node with this index and its pod.
    Pod(usize),
}

struct Port {
    tap: File,
    segment: Segment,
    is_measured: bool,
}

/// All taps. The last byte of a tap's MAC address is its index in `ports`.
pub(crate) struct Wire {
    ports: Vec<Port>,
    measured: Netns,
}

impl Wire {
    pub(crate) fn measuring(node: &Netns) -> Self {
        Self {
            ports: Vec::new(),
            measured: node.clone(),
        }
    }

    /// Creates an interface on a segment, and returns the MAC address that the caller must give it.
    pub(crate) fn plug(&mut self, host: &Netns, name: &'static str, segment: Segment) -> String {
        let mac = format!("02:00:00:00:00:{:02x}", self.ports.len());
        self.ports.push(Port {
            tap: host.run(move || create_tap(name)),
            segment,
            is_measured: host.inode() == self.measured.inode(),
        });
        mac
    }

    /// Delivers frames in the background while `job` runs.
    pub(crate) fn deliver_during<T>(&self, job: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(DELIVERY_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    self.deliver();
                }
            });
            job()
        })
    }

    /// Delivers frames until none is left. Returns the instructions that the measured node executed.
    pub(crate) fn deliver(&self) -> i64 {
        let (mut instructions, mut has_frames) = (0, true);
        while std::mem::take(&mut has_frames) {
            for (from, port) in self.ports.iter().enumerate() {
                let frames = read_all(&port.tap);
                if !frames.is_empty() {
                    has_frames = true;
                    instructions += self.switch(from, &frames);
                }
            }
        }
        instructions
    }

    fn switch(&self, from: usize, frames: &[Vec<u8>]) -> i64 {
        let mut instructions = 0;
        for (to, port) in self.ports.iter().enumerate() {
            if to == from || port.segment != self.ports[from].segment {
                continue;
            }
            let is_addressed = |frame: &&[u8]| frame[0] & 1 == 1 || usize::from(frame[5]) == to;
            let frames = Vec::from_iter(frames.iter().map(Vec::as_slice).filter(is_addressed));
            let total = timed_writes(&port.tap, &frames);
            if port.is_measured && !frames.is_empty() {
                // The tap rejects a one-byte frame at once, which gives the cost of the bare system calls.
                instructions += total - timed_writes(&port.tap, &vec![&[0][..]; frames.len()]);
            }
        }
        instructions
    }
}

fn read_all(mut tap: &File) -> Vec<Vec<u8>> {
    let (mut frames, mut buffer) = (Vec::new(), [0; 1600]);
    while let Ok(len) = tap.read(&mut buffer) {
        frames.push(buffer[..len].to_vec());
    }
    frames
}

/// Writes frames to a tap, and returns the CPU time in nanoseconds.
fn timed_writes(tap: &File, frames: &[&[u8]]) -> i64 {
    let now = || Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap());
    let start = now();
    for frame in frames {
        // SAFETY: the pointer and the length describe `frame`.
        unsafe { libc::write(tap.as_raw_fd(), frame.as_ptr().cast(), frame.len()) };
    }
    (now() - start).as_nanos() as i64
}

fn create_tap(name: &str) -> File {
    let tap = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open("/dev/net/tun")
        .unwrap();
    // SAFETY: all zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF reads and writes one `ifreq`.
    let result = unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    Errno::result(result).expect("the kernel creates a tap");
    tap
}
