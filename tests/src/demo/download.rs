//! A download from the ingress, which is read in parts so that it lasts through the demo's events.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use nix::sys::socket::{setsockopt, sockopt};

use crate::client::{Ask, connect};
use crate::netns::Netns;
use crate::rows::INGRESS;
use crate::servers::DOWNLOAD_BYTES;

/// Much less than a part, so that no part can have arrived before its event.
const BUFFER_BYTES: usize = 128 << 10;
const PART_BYTES: u64 = 8 << 20;

pub(super) struct Download {
    body: BufReader<TcpStream>,
    bytes: u64,
}

impl Download {
    /// Asks for it, and reads the head of the answer.
    pub(super) fn start(client: &Netns) -> io::Result<Self> {
        let mut stream = client.run(|| connect((INGRESS, 80).into(), Ask::default()))?;
        setsockopt(&stream, sockopt::RcvBuf, &BUFFER_BYTES)?;
        stream.write_all(b"GET /download HTTP/1.0\r\n\r\n")?;
        let mut body = BufReader::new(stream);
        while body.read_line(&mut String::new())? > "\r\n".len() {}
        Ok(Self { body, bytes: 0 })
    }

    /// Reads one more part, and says how far it is.
    pub(super) fn read_part(&mut self) -> Result<String, String> {
        self.read(PART_BYTES)
    }

    /// Reads the rest.
    pub(super) fn finish(mut self) -> Result<String, String> {
        self.read(DOWNLOAD_BYTES - self.bytes)
    }

    fn read(&mut self, bytes: u64) -> Result<String, String> {
        let read = self.body.read_exact(&mut vec![0; bytes as usize]);
        read.map_err(|error| {
            format!("the download broke after {} MiB: {error}", self.bytes >> 20)
        })?;
        self.bytes += bytes;
        Ok(format!(
            "{} of {} MiB",
            self.bytes >> 20,
            DOWNLOAD_BYTES >> 20
        ))
    }
}
