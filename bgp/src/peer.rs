//! Drives one BGP session over TCP. Each peer has its own task, so a slow peer cannot block the others.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_api::delta;
use ferrolb_api::wait::{or_pending, until};
use ipnet::IpNet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::message::{Attributes, Notification};
use crate::neighbour::{self, Interfaces};
use crate::session::{Session, Settings, Timers};
use crate::status::{HoldTimes, SessionState, SessionStatus};
use crate::table::PeerId;
use crate::{bfd, socket};

const READ_BYTES: usize = 16 << 10;
/// How long to wait for the router to close its side of a connection.
const MAX_CLOSE_WAIT: Duration = Duration::from_millis(500);

/// The settings and commands that the main BGP loop sends to the task that runs one peer's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Orders {
    pub(crate) settings: Settings,
    pub(crate) timers: Timers,
    pub(crate) has_bfd: bool,
    /// The number of BFD detection timeouts for the router. An increase ends the BGP session.
    pub(crate) bfd_failures: u64,
    /// Set to end the peer's task: the NOTIFICATION to send, and whether the router should keep the routes.
    pub(crate) end: Option<(Notification, bool)>,
}

#[derive(Debug)]
pub(crate) struct Wiring {
    pub(crate) id: PeerId,
    pub(crate) node: Arc<str>,
    pub(crate) orders: watch::Receiver<Orders>,
    pub(crate) routes: delta::Receiver<IpNet, Arc<Attributes>>,
    pub(crate) interfaces: watch::Receiver<Interfaces>,
    pub(crate) status: Arc<delta::Sender<PeerId, SessionStatus>>,
    pub(crate) hold_times: watch::Sender<HoldTimes>,
}

pub(crate) async fn run(mut wiring: Wiring) {
    let mut orders = wiring.orders.borrow_and_update().clone();
    let mut start = Instant::now();
    if orders.has_bfd {
        start += bfd::HEAD_START;
    }
    let mut session = Session::new(orders.settings.clone(), orders.timers, start);
    let router = wiring.id.0.ip();
    if let Some(seconds) = wiring.hold_times.borrow().get(&router) {
        session.raise_hold_time(*seconds);
    }
    let (mut stream, mut dialing, mut reported) = (None::<TcpStream>, None, None);
    let (mut buffer, mut rival) = (vec![0; READ_BYTES], None);
    loop {
        session.change_routes(wiring.routes.take());
        if session.state() == SessionState::Idle {
            dialing = None;
            if let Some(stream) = stream.take() {
                let local = stream.local_addr();
                close(stream, session.output(Instant::now()), &mut buffer).await;
                rival = match local {
                    Ok(local) if orders.end.is_none() => {
                        neighbour::conflicting_session(local.ip(), wiring.id.0).await
                    }
                    _ => None,
                };
            }
        }
        if orders.end.is_some() {
            return;
        }
        if session.state() == SessionState::Connect && dialing.is_none() {
            if let Some(seconds) = session.raised_hold_time() {
                wiring
                    .hold_times
                    .send_if_modified(|all| all.insert(router, seconds) != Some(seconds));
            }
            let dial = socket::dial(session.settings().clone(), session.offered_hold_time());
            dialing = Some(Box::pin(dial));
        }
        let has_output = stream.is_some() && !session.output(Instant::now()).is_empty();
        let mut status = session.status();
        if status.state == SessionState::Established {
            rival = None;
        }
        status.last_error = rival.clone().or(status.last_error);
        if reported.as_ref() != Some(&status) {
            reported = Some(status.clone());
            wiring.status.send([(wiring.id, Some(status))].into());
        }
        let (reader, writer) = stream.as_mut().map(TcpStream::split).unzip();
        let read = reader.map(async |mut reader| reader.read(&mut buffer).await);
        let deadline = session.deadline();
        let output = if has_output {
            session.output(Instant::now())
        } else {
            &[]
        };
        let write = writer
            .filter(|_| has_output)
            .map(async |mut writer| writer.write(output).await);
        tokio::select! {
            changed = wiring.orders.changed() => {
                let old = std::mem::replace(&mut orders, wiring.orders.borrow_and_update().clone());
                let now = Instant::now();
                if changed.is_err() && orders.end.is_none() {
                    orders.end = Some((Notification::SHUTDOWN, true));
                }
                if let Some((why, is_restart)) = orders.end.clone() {
                    session.stop(why, is_restart, now);
                } else if orders.bfd_failures > old.bfd_failures {
                    session.fail(Notification::BFD_DOWN, ". Check the router and the network", now);
                }
                session.configure(orders.settings.clone(), orders.timers, now);
            }
            () = wiring.routes.changed() => {}
            Ok(()) = wiring.interfaces.changed() => session.follow(&wiring.interfaces.borrow()),
            dialed = or_pending(dialing.as_mut()) => {
                dialing = None;
                match dialed.and_then(|new| Ok((new.local_addr().map_err(|error| error.to_string())?, new))) {
                    Ok((local, new)) => {
                        let local = neighbour::local_end(&wiring.interfaces.borrow(), local.ip(), &wiring.node);
                        session.connected(local, Instant::now());
                        stream = Some(new);
                    }
                    Err(why) => session.closed(why, Instant::now()),
                }
            }
            read = or_pending(read) => match read {
                Ok(0) => connection_failed(&mut session, ErrorKind::UnexpectedEof.into()),
                Ok(bytes) => session.receive(buffer.get(..bytes).unwrap_or_default(), Instant::now()),
                Err(error) => connection_failed(&mut session, error),
            },
            written = or_pending(write) => match written {
                Ok(bytes) => session.sent(bytes, Instant::now()),
                Err(error) => connection_failed(&mut session, error),
            },
            () = until(deadline) => session.tick(Instant::now()),
        }
    }
}

fn connection_failed(session: &mut Session, error: std::io::Error) {
    let is_closed = matches!(
        error.kind(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
    );
    let why = match session.state() {
        _ if !is_closed => format!("the connection has failed: {error}. Check the network"),
        SessionState::Established => "the router has closed the connection".to_owned(),
        _ => {
            let local = session
                .status()
                .local_address
                .map(|address| address.to_string());
            format!(
                "the router closes the connection at once. Check that it has {} as a neighbour",
                local.unwrap_or_default()
            )
        }
    };
    session.closed(why, Instant::now());
}

/// Sends `last`, then drains and closes the connection. Closing with unread input would send a RST, and the router might never read `last`.
async fn close(mut stream: TcpStream, last: &[u8], buffer: &mut [u8]) {
    let orderly = async {
        stream.write_all(last).await?;
        stream.shutdown().await?;
        while stream.read(buffer).await? > 0 {}
        std::io::Result::Ok(())
    };
    let _ = tokio::time::timeout(MAX_CLOSE_WAIT, orderly).await;
}
