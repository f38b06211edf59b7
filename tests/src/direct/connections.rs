//! Many TCP connections that keep exchanging lines with their pods.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::client::{Answer, Ask, Flow};
use crate::netns::Netns;
use crate::wait;

/// A connection without an echo for so long counts as broken.
const ECHO_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that is further behind its schedule sends fewer lines, and not a burst that would delay itself.
const MAX_LAG: Duration = Duration::from_millis(10);

/// When a connection got its last echo, or nothing once it is broken.
type LastEcho = Arc<Mutex<Option<Instant>>>;

/// What became of a connection.
#[derive(Debug)]
pub struct Outcome {
    /// The greeting of its pod.
    pub answer: Answer,
    /// The longest that it waited for an echo, or why it broke.
    pub stall: io::Result<Duration>,
    /// How many echoes it got.
    pub echoes: usize,
}

/// The connections of one client.
#[derive(Debug)]
pub struct Connections {
    /// Gets the beginning of the names of dead pods, if any, at the end.
    end: Sender<Option<String>>,
    last_echoes: Vec<LastEcho>,
    thread: JoinHandle<Vec<Outcome>>,
}

impl Connections {
    /// Opens `count`, to these servers in turn. Each sends a line after every `pause`, spread evenly over that time.
    pub fn open(client: &Netns, servers: &[SocketAddr], count: usize, pause: Duration) -> Self {
        let servers = Vec::from_iter(servers.iter().copied().cycle().take(count));
        let open =
            |to| Flow::open(to, Ask::default()).unwrap_or_else(|error| panic!("{to}: {error}"));
        let flows = client.run(move || Vec::from_iter(servers.into_iter().map(open)));
        Self::of(flows, pause)
    }

    /// The same for connections that are open already, at least one.
    pub fn of(flows: Vec<Flow>, pause: Duration) -> Self {
        let (client, (end, ended)) = (Client::new(flows, pause), channel());
        let last_echoes = Vec::from_iter(client.all.iter().map(|one| Arc::clone(&one.last_echo)));
        let thread = std::thread::spawn(move || client.run(&ended));
        Self {
            end,
            last_echoes,
            thread,
        }
    }

    /// Whether each has had an echo after this moment, or is broken.
    pub fn have_echoed_since(&self, moment: Instant) -> bool {
        self.last_echoes
            .iter()
            .all(|last| last.lock().unwrap().is_none_or(|at| at > moment))
    }

    /// Ends them after one more echo. Those to the pods of a `dead` node are left out.
    pub fn finish(self, dead: Option<&str>) -> Vec<Outcome> {
        self.end.send(dead.map(str::to_owned)).unwrap();
        self.thread.join().unwrap()
    }
}

/// One loop that reads between any two lines, so that an echo does not wait for the client.
struct Client {
    all: Vec<Connection>,
    poll: Poll,
    interval: Duration,
}

impl Client {
    fn new(flows: Vec<Flow>, pause: Duration) -> Self {
        let (mut all, poll) = (
            Vec::from_iter(flows.into_iter().map(Connection::new)),
            Poll::new().unwrap(),
        );
        for (n, one) in all.iter_mut().enumerate() {
            poll.registry()
                .register(&mut one.stream, Token(n), Interest::READABLE)
                .unwrap();
        }
        Self {
            interval: pause / all.len() as u32,
            all,
            poll,
        }
    }

    fn run(mut self, ended: &Receiver<Option<String>>) -> Vec<Outcome> {
        let dead = loop {
            match ended.try_recv() {
                Ok(dead) => break dead,
                Err(TryRecvError::Empty) => self.round(),
                Err(TryRecvError::Disconnected) => return Vec::new(),
            }
        };
        let counts = |o: &Outcome| {
            dead.as_ref()
                .is_none_or(|dead| !o.answer.pod.starts_with(dead))
        };
        let before = Vec::from_iter(self.all.iter().map(|one| one.outcome.echoes));
        let lacks_echo = |(one, before): (&Connection, &usize)| {
            counts(&one.outcome) && one.outcome.stall.is_ok() && one.outcome.echoes == *before
        };
        while self.all.iter().zip(&before).any(lacks_echo) {
            self.round();
        }
        self.all
            .into_iter()
            .map(|one| one.outcome)
            .filter(counts)
            .collect()
    }

    /// Each connection has its turn.
    fn round(&mut self) {
        let (mut events, mut due) = (Events::with_capacity(self.all.len()), Instant::now());
        let timeout = wait::timeout(ECHO_TIMEOUT);
        for turn in 0..self.all.len() {
            self.all[turn].attempt(|one| one.send(timeout));
            due = (due + self.interval).max(Instant::now() - MAX_LAG);
            loop {
                let left = due.saturating_duration_since(Instant::now());
                if let Err(error) = self.poll.poll(&mut events, Some(left)) {
                    assert_eq!(error.kind(), io::ErrorKind::Interrupted);
                }
                for event in &events {
                    self.all[event.token().0].attempt(Connection::receive);
                }
                if left.is_zero() {
                    break;
                }
            }
        }
    }
}

struct Connection {
    stream: TcpStream,
    /// When the line was sent that has no echo yet.
    sent: Option<Instant>,
    last_echo: LastEcho,
    outcome: Outcome,
}

impl Connection {
    fn new(flow: Flow) -> Self {
        let (answer, stream) = (flow.answer.clone(), flow.into_stream());
        stream.set_nonblocking(true).unwrap();
        Self {
            stream: TcpStream::from_std(stream),
            sent: None,
            last_echo: Arc::new(Mutex::new(Some(Instant::now()))),
            outcome: Outcome {
                answer,
                stall: Ok(Duration::ZERO),
                echoes: 0,
            },
        }
    }

    /// Takes a step that returns a stall, unless the connection is broken.
    fn attempt(&mut self, step: impl FnOnce(&mut Self) -> io::Result<Duration>) {
        if let Ok(longest) = self.outcome.stall {
            self.outcome.stall = step(self).map(|stall| stall.max(longest));
            if self.outcome.stall.is_err() {
                *self.last_echo.lock().unwrap() = None;
            }
        }
    }

    fn send(&mut self, timeout: Duration) -> io::Result<Duration> {
        match self.sent.map(|sent| sent.elapsed()) {
            Some(stall) if stall > timeout => Err(io::ErrorKind::TimedOut.into()),
            Some(stall) => Ok(stall),
            None => {
                self.sent = Some(Instant::now());
                self.stream.write_all(b"ping\n").map(|()| Duration::ZERO)
            }
        }
    }

    /// An echo is one segment.
    fn receive(&mut self) -> io::Result<Duration> {
        let mut line = [0; 64];
        let length = match self.stream.read(&mut line) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Duration::ZERO),
            read => read?,
        };
        let sent = self
            .sent
            .take()
            .filter(|_| line[..length].ends_with(b" ping\n"));
        let stall = sent.ok_or(io::ErrorKind::UnexpectedEof)?.elapsed();
        self.outcome.echoes += 1;
        *self.last_echo.lock().unwrap() = Some(Instant::now());
        Ok(stall)
    }
}
