#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use super::*;

/// Takes nothing until it is let go.
struct BlockedWriter(Receiver<()>, Sender<Vec<u8>>);

impl Write for BlockedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _ = self.0.recv();
        self.1.send(bytes.to_vec()).unwrap();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_log_that_nothing_reads_keeps_nobody_waiting_and_says_how_much_is_missing() {
    for json in [false, true] {
        let (go, held) = channel();
        let (out, seen) = channel();
        let mut lines = LineWriter::start(BlockedWriter(held, out), json);
        // One line is being written, so there is room for one more than may wait.
        for n in 0..MAX_QUEUED_LINES + 100 {
            lines.write_all(format!("{n}\n").as_bytes()).unwrap();
        }
        drop(Log(lines.to.clone()));
        let lost = lines.lost.load(Ordering::Relaxed);
        assert!((99..=100).contains(&lost), "{lost}");
        drop(go);
        let mut text = String::new();
        while !text.ends_with("nothing read it\n") && !text.ends_with("\"ferrolb::log\"}\n") {
            text.push_str(std::str::from_utf8(&seen.recv().unwrap()).unwrap());
        }
        let (first, rest) = text.split_once('\n').unwrap();
        assert_eq!(first, "0");
        assert!(rest.contains(&format!("{lost} lines of this log are missing")));
        assert_eq!(
            json,
            serde_json::from_str::<serde_json::Value>(rest).is_ok()
        );
    }
}
