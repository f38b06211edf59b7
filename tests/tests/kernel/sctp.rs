//! SCTP through a Service: an association reaches an endpoint, and under the policy Local the endpoint sees the client's address.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{Solo, service};
use ferrolb_tests::wait;
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockProtocol, SockType, SockaddrIn, bind, connect, listen,
    setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

const PORT: u16 = 2905;

/// A socket of the one-to-one style (RFC 6458, section 4), which is used like one of TCP.
fn open() -> OwnedFd {
    let flags = SockFlag::SOCK_CLOEXEC;
    let protocol = SockProtocol::Sctp;
    socket(AddressFamily::Inet, SockType::Stream, flags, protocol).expect("the kernel has SCTP")
}

/// Tells each client the address that it comes from.
fn serve(pod: &Netns) {
    let listener = pod.run(|| {
        let socket = open();
        let any = SockaddrIn::from(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, PORT));
        bind(socket.as_raw_fd(), &any).unwrap();
        listen(&socket, Backlog::new(8).unwrap()).unwrap();
        TcpListener::from(socket)
    });
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let answered = stream.and_then(|mut stream| {
                let from = stream.peer_addr()?.ip().to_string();
                stream.write_all(from.as_bytes())
            });
            if let Err(error) = answered {
                eprintln!("SCTP server: {error}");
            }
        }
    });
}

/// The address that the server saw.
fn ask(client: &Netns, address: Ipv4Addr) -> Result<String, String> {
    let timeout = wait::timeout(Duration::from_secs(2));
    client.run(move || {
        let socket = open();
        let limit = TimeVal::milliseconds(i64::try_from(timeout.as_millis()).unwrap());
        setsockopt(&socket, sockopt::SendTimeout, &limit).map_err(|e| e.to_string())?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &limit).map_err(|e| e.to_string())?;
        let to = SockaddrIn::from(SocketAddrV4::new(address, PORT));
        connect(socket.as_raw_fd(), &to).map_err(|e| e.to_string())?;
        let mut text = String::new();
        let mut stream = TcpStream::from(socket);
        stream
            .read_to_string(&mut text)
            .map_err(|e| e.to_string())?;
        Ok(text)
    })
}

#[test]
fn an_sctp_association_reaches_an_endpoint_that_sees_the_client_under_the_policy_local() {
    need!(
        "an_sctp_association_reaches_an_endpoint_that_sees_the_client_under_the_policy_local",
        Need::Root,
        Need::IpVs,
        Need::Nft,
        Need::Ferrolb
    );
    // Both in one run, because a kernel without IPVS often lacks SCTP too.
    Datapath::ALL.into_iter().for_each(associations_are_served);
}

fn associations_are_served(datapath: Datapath) {
    let mut solo = Solo::new("sctp");
    solo.setup.proxy = datapath.name().to_owned();
    let (any, local) = (
        Ipv4Addr::new(172, 17, 255, 3),
        Ipv4Addr::new(172, 17, 255, 4),
    );
    let ports = format!("  - {{port: {PORT}, protocol: SCTP}}\n");
    let policy = "  externalTrafficPolicy: Local\n";
    for (name, address, more) in [("any", any, ""), ("local", local, policy)] {
        let text = service(name, address, more, &ports);
        solo.manifests.write(&format!("{name}.yaml"), &text);
    }
    for pod in &solo.servers {
        serve(&pod.netns);
    }
    solo.start();
    let client = solo.client.v4.to_string();
    for (address, keeps) in [(any, false), (local, true)] {
        // Each endpoint gets an association.
        for _ in 0..datapath.tries(solo.servers.len()) {
            let what = format!("{address} answers with {datapath:?}");
            let from = wait::expect(&what, Duration::from_secs(20), || {
                ask(&solo.client.netns, address)
            });
            assert_eq!(from == client, keeps, "{address}: {from}");
        }
    }
}
