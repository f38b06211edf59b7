//! A link on the way to the client takes smaller packets than the pods send. The router there says so to the sender, which is the
//! load-balancer address (RFC 1191): the message must reach the pod.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use ferrolb_tests::client::{Ask, connect, fresh_port};
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::solo::{KEPT, Solo, WEB};
use ferrolb_tests::wait;

/// The largest packet on the narrow link.
const NARROW: usize = 1200;

/// Sends a line of this length to a pod and returns the length of the echo.
fn echo(to: SocketAddr, length: usize) -> std::io::Result<usize> {
    let ask = Ask {
        source_port: fresh_port(),
        timeout: Duration::from_secs(10),
        ..Ask::default()
    };
    let mut stream = connect(to, ask)?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let mut greeting = String::new();
    reader.read_line(&mut greeting)?;
    writeln!(stream, "{}", "x".repeat(length))?;
    let mut answer = String::new();
    reader.read_line(&mut answer)?;
    Ok(answer.trim_end().rsplit(' ').next().map_or(0, str::len))
}

#[test]
fn a_pod_learns_that_a_link_on_the_way_takes_smaller_packets() {
    need!(
        "a_pod_learns_that_a_link_on_the_way_takes_smaller_packets",
        Need::Root,
        Need::Datapath,
        Need::Ferrolb
    );
    let mut solo = Solo::new("pmtu");
    // The client's end of the link takes usual packets, so the pods learn nothing when the connection opens (TCP's MSS).
    let (near, far) = (solo.client.netns.clone(), Netns::new("far"));
    near.sysctl("net/ipv4/ip_forward", "1").expect("a knob");
    near.ip(&format!(
        "link add narrow type veth peer name eth0 netns {}\naddr add 198.51.100.1/24 dev narrow\nlink set narrow mtu {NARROW}\nlink set narrow up\n",
        far.tid()
    ));
    far.ip(
        "addr add 198.51.100.2/24 dev eth0\nlink set eth0 up\nroute add default via 198.51.100.1\n",
    );
    let back = format!("route add 198.51.100.0/24 via {}\n", solo.client.v4);
    solo.node.netns().ip(&back);
    solo.start();
    for address in [WEB, KEPT] {
        let to = SocketAddr::from((address, 9000));
        wait::expect(
            "a long answer arrives",
            Duration::from_secs(60),
            || match far.run(move || echo(to, 10 * NARROW)) {
                Ok(length) if length == 10 * NARROW => Ok(()),
                other => Err(format!("{address}: {other:?}")),
            },
        );
    }
    let learnt = solo.servers.iter().any(|pod| {
        let route = pod.netns.sh(
            "ip",
            &["route", "get", &Ipv4Addr::new(198, 51, 100, 2).to_string()],
        );
        route.contains(&format!("mtu {NARROW}"))
    });
    assert!(
        learnt,
        "no pod knows a smaller packet size, so nothing was tested"
    );
}
