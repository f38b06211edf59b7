//! `ferrolb control-plane`, with nginx in the place of the API servers.

use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use ferrolb_tests::control_plane::{Machines, NAMES, Readyz, SOON};
use ferrolb_tests::need::Need;
use ferrolb_tests::paths::ferrolb;
use ferrolb_tests::process::Process;
use ferrolb_tests::{need, wait};
use nix::sys::signal::Signal;

macro_rules! needs {
    ($test:expr) => {
        need!(
            $test,
            Need::Root,
            Need::Ferrolb,
            Need::Tool("nginx"),
            Need::Tool("curl"),
            Need::Tool("openssl")
        )
    };
}

/// Longer than it takes a better member to get the address.
const A_WHILE: Duration = Duration::from_secs(3);

#[track_caller]
fn stays(machines: &Machines, holder: usize) {
    wait::holds("the address stays", A_WHILE, || {
        machines.holders() == [holder]
    })
    .unwrap();
}

#[track_caller]
fn reaches(machines: &Machines, holder: usize) {
    wait::expect("the client reaches the holder", SOON, || {
        Some(machines.answerer())
            .filter(|name| name == NAMES[holder])
            .ok_or(())
    });
}

#[track_caller]
fn says(machines: &Machines, n: usize, command: &str, (code, text): (i32, &str)) {
    wait::expect(text, SOON, || {
        let output = machines.command(n, command);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code() == Some(code) && said.contains(text))
            .then_some(())
            .ok_or(said)
    });
}

fn others(holder: usize) -> Vec<usize> {
    (0..3).filter(|n| *n != holder).collect()
}

#[test]
fn the_first_machine_holds_the_address_alone_and_then_the_best_server_does() {
    needs!("the_first_machine_holds_the_address_alone_and_then_the_best_server_does");
    let mut machines = Machines::new();
    let (key, elsewhere) = (
        machines.folder().join("key"),
        machines.folder().join("no-key"),
    );
    std::fs::rename(&key, &elsewhere).unwrap();
    machines.start(1);
    says(&machines, 1, "explain", (3, "waiting for the shared key"));
    std::fs::rename(&elsewhere, &key).unwrap();
    machines.expect_holder(&[1]);
    says(
        &machines,
        1,
        "explain",
        (
            3,
            "https://127.0.0.1:6443/readyz does not accept connections (connection refused)",
        ),
    );
    let servers = machines.serve(500);
    reaches(&machines, 1);
    [0, 2].into_iter().for_each(|n| machines.start(n));
    machines.expect_states(&["Unready"; 3]);
    stays(&machines, 1);

    servers[0].answer(401);
    reaches(&machines, machines.expect_holder(&[0]));
    servers[2].answer(200);
    reaches(&machines, machines.expect_holder(&[2]));
    machines.expect_states(&["Listening", "Unready", "Ready"]);
    says(
        &machines,
        0,
        "status --exit-code",
        (3, "c        Alive   Ready        yes"),
    );
    says(&machines, 0, "explain 172.17.0.2", (0, "c has 172.17.0.2"));
    let metrics = machines.hosts[2].netns.sh(
        "curl",
        &["-sf", "--noproxy", "*", "http://127.0.0.1:7951/metrics"],
    );
    for line in [
        "ferrolb_control_plane_api_server{state=\"ready\"} 1",
        "ferrolb_speaker_announced_addresses 1",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }

    says(&machines, 2, "drain --timeout 3", (1, "no other node can"));
    servers[1].answer(200);
    says(&machines, 2, "drain", (0, "announces no VIPs"));
    reaches(&machines, machines.expect_holder(&[1]));
    says(&machines, 2, "undrain", (0, "can announce VIPs again"));
    servers[0].answer(200);
    says(
        &machines,
        0,
        "status --exit-code",
        (0, "b        Alive   Ready        yes"),
    );
}

#[test]
fn a_restart_moves_nothing_and_a_killed_or_hanging_holder_leaves_nothing_with_ipv6() {
    needs!("a_restart_moves_nothing_and_a_killed_or_hanging_holder_leaves_nothing_with_ipv6");
    let mut machines = Machines::new();
    machines.address = "fd00:17::2".parse().unwrap();
    let _servers = machines.serve(200);
    (0..3).for_each(|n| machines.start(n));
    machines.expect_states(&["Ready"; 3]);
    let first = machines.expect_holder(&[0, 1, 2]);
    reaches(&machines, first);
    let shown = machines.hosts[first]
        .netns
        .sh("ip", &["-o", "address", "show", "to", "fd00:17::2"]);
    assert!(
        shown.starts_with("1: lo ") && shown.contains("deprecated") && shown.lines().count() == 1,
        "{shown}"
    );
    for restarted in [&[first][..], &[0, 1, 2]] {
        restarted
            .iter()
            .for_each(|n| assert!(machines.member(*n).stop(SOON).success()));
        assert_eq!(machines.holders(), [first]);
        restarted.iter().for_each(|n| machines.start(*n));
        machines.expect_states(&["Ready"; 3]);
        stays(&machines, first);
    }
    let mut holder = first;
    for signal in [Signal::SIGINT, Signal::SIGKILL, Signal::SIGSTOP] {
        let before = holder;
        machines.member(before).signal(signal);
        holder = machines.expect_holder(&others(before));
        reaches(&machines, holder);
        let routes = machines.hosts[before]
            .netns
            .sh("ip", &["-6", "route", "show", "table", "all"]);
        assert!(!routes.contains("fd00:17::2 "), "{routes}");
        machines.member(before).kill();
        machines.start(before);
        machines.expect_states(&["Ready"; 3]);
    }
    assert_eq!(machines.holders(), [holder]);
}

#[test]
fn it_takes_over_from_another_program_and_members_are_added_and_removed() {
    needs!("it_takes_over_from_another_program_and_members_are_added_and_removed");
    let mut machines = Machines::new();
    let _servers = machines.serve(200);
    machines.extra.push("--extra-port=9345".to_owned());
    let supervisors = machines.hosts.each_ref().map(|host| {
        host.netns
            .run(|| TcpListener::bind("0.0.0.0:9345").unwrap())
    });
    for supervisor in supervisors
        .each_ref()
        .map(|listener| listener.try_clone().unwrap())
    {
        std::thread::spawn(move || while supervisor.accept().is_ok() {});
    }
    let close = |n: usize| {
        nix::sys::socket::shutdown(
            std::os::fd::AsRawFd::as_raw_fd(&supervisors[n]),
            nix::sys::socket::Shutdown::Both,
        )
        .unwrap()
    };
    // As keepalived has it.
    machines.hosts[0]
        .netns
        .ip("address add 172.17.0.2/32 dev eth0");
    machines.listed = 1;
    machines.start(0);
    says(
        &machines,
        0,
        "status",
        (0, "a        Alive   Ready        yes"),
    );
    says(&machines, 0, "status", (0, "stop kube-vip or keepalived"));
    machines.hosts[0]
        .netns
        .ip("address del 172.17.0.2/32 dev eth0");
    reaches(&machines, 0);

    machines.listed = 3;
    machines.start(1);
    says(
        &machines,
        1,
        "status",
        (0, "this member cannot hold 172.17.0.2"),
    );
    stays(&machines, 0);
    machines.member(0).stop(SOON);
    [0, 2].into_iter().for_each(|n| machines.start(n));
    machines.expect_states(&["Ready"; 3]);
    stays(&machines, 0);

    machines.member(2).stop(SOON);
    machines.listed = 2;
    for n in 0..2 {
        machines.member(n).stop(SOON);
        machines.start(n);
    }
    machines.expect_states(&["Ready"; 2]);
    says(
        &machines,
        1,
        "status --exit-code",
        (0, "a        Alive   Ready        yes"),
    );
    close(0);
    reaches(&machines, machines.expect_holder(&[1]));
    says(
        &machines,
        0,
        "status",
        (0, "tcp://127.0.0.1:9345 does not accept connections"),
    );
    close(1);
}

#[test]
fn the_certificates_of_kubeadm_k3s_and_rke2_are_found_when_they_come() {
    needs!("the_certificates_of_kubeadm_k3s_and_rke2_are_found_when_they_come");
    let mut machines = Machines::new();
    let servers = machines.serve(200);
    servers.iter().for_each(Readyz::refuse_anonymous);
    (0..3).for_each(|n| machines.start(n));
    machines.expect_states(&["Listening"; 3]);
    let folder = machines.folder().display();
    let line = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kubelet -keyout {folder}/kubelet.key -out {folder}/kubelet.crt"
    );
    machines
        .client
        .netns
        .sh("openssl", &Vec::from_iter(line.split(' ')));
    let read = |name| std::fs::read_to_string(machines.folder().join(name)).unwrap();
    for (n, file, text) in [
        (
            0,
            "kubelet/pki/kubelet-client-current.pem",
            read("kubelet.crt") + &read("kubelet.key"),
        ),
        (
            1,
            "rancher/k3s/agent/client-kubelet.crt",
            read("kubelet.crt"),
        ),
        (
            1,
            "rancher/k3s/agent/client-kubelet.key",
            read("kubelet.key"),
        ),
        (
            1,
            "rancher/rke2/agent/client-kubelet.crt",
            "left over".to_owned(),
        ),
        (
            2,
            "rancher/rke2/agent/client-kubelet.crt",
            read("kubelet.crt"),
        ),
        (
            2,
            "rancher/rke2/agent/client-kubelet.key",
            read("kubelet.key"),
        ),
    ] {
        let path = machines.var_lib(n).join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    machines.expect_states(&["Ready"; 3]);
    let holder = machines.expect_holder(&[0, 1, 2]);
    servers[holder].answer(500);
    machines.expect_holder(&others(holder));
}

#[test]
fn a_bad_kubeconfig_is_named_and_makes_no_server_unready() {
    needs!("a_bad_kubeconfig_is_named_and_makes_no_server_unready");
    let mut machines = Machines::new();
    let server = Readyz::start(&machines.hosts[0].netns, "a", machines.folder(), 200);
    let file = machines.folder().join("kubeconfig");
    machines
        .extra
        .push(format!("--probe-kubeconfig={}", file.display()));
    machines.listed = 1;
    machines.start(0);
    machines.expect_states(&["Ready"]);
    server.refuse_anonymous();
    says(&machines, 0, "status", (0, "kubeconfig cannot be used"));
    for (name, user, text, state) in [
        ("kubernetes", "token: old", "HTTP status 401", "Listening"),
        (
            "other.invalid",
            "token: good",
            "invalid peer certificate",
            "Listening",
        ),
        (
            "kubernetes",
            "exec: {command: 'false'}",
            "do not run credential plugins",
            "Listening",
        ),
        ("kubernetes", "token: good", "Ready", "Ready"),
    ] {
        let config = format!(
            "{{current-context: c, contexts: [{{name: c, context: {{cluster: c, user: u}}}}], users: [{{name: u, user: {{{user}}}}}],
              clusters: [{{name: c, cluster: {{server: 'https://{name}', certificate-authority: ca.crt}}}}]}}"
        );
        std::fs::write(&file, config).unwrap();
        says(&machines, 0, "status", (0, text));
        machines.expect_states(&[state]);
    }
}

fn discard(machines: &Machines, n: usize, what: &str) {
    let table = format!(
        "table netdev t {{ chain c {{ type filter hook ingress device eth0 priority 0; {what} drop; }}; }}"
    );
    machines.hosts[n].netns.sh("nft", &[&table]);
}

/// So many members, of which the first holds the address. Then these machines close the members' port.
fn filtered(count: usize, filtering: &[usize]) -> (Machines, [Readyz; 3]) {
    let mut machines = Machines::new();
    let servers = machines.serve(500);
    machines.listed = count;
    servers[0].answer(200);
    servers[1].answer(401);
    (0..count).for_each(|n| machines.start(n));
    machines.expect_states(&["Ready", "Listening", "Unready"][..count]);
    machines.expect_holder(&[0]);
    filtering
        .iter()
        .for_each(|n| discard(&machines, *n, "udp dport 7951"));
    (machines, servers)
}

#[test]
fn an_unheard_holder_yields_to_a_better_server() {
    needs!("an_unheard_holder_yields_to_a_better_server");
    need!(
        "an_unheard_holder_yields_to_a_better_server",
        Need::Tool("nft")
    );
    let labs = [filtered(2, &[0, 1]), filtered(2, &[1]), filtered(3, &[0])];
    labs.iter().for_each(|(_, servers)| servers[0].answer(500));
    for (machines, _) in &labs {
        wait::until("the address moves", SOON * 2, || machines.holders() == [1]);
        reaches(machines, 1);
    }
    // The leader of these three hears nobody.
    let (machines, servers) = &labs[2];
    servers[2].answer(200);
    wait::until("it moves on", SOON * 2, || machines.holders() == [2]);
}

#[test]
fn the_report_of_a_member_that_only_answers_arp_expires() {
    needs!("the_report_of_a_member_that_only_answers_arp_expires");
    need!(
        "the_report_of_a_member_that_only_answers_arp_expires",
        Need::Tool("nft")
    );
    let mut machines = Machines::new();
    let servers = machines.serve(500);
    servers[0].answer(200);
    (0..3).for_each(|n| discard(&machines, n, "ether type 0x88b5"));
    (0..3).for_each(|n| machines.start(n));
    machines.expect_states(&["Ready", "Unready", "Unready"]);
    machines.expect_holder(&[0]);
    discard(&machines, 0, "udp dport 7951");
    let from_holder = format!("ip saddr {} udp dport 7951", machines.hosts[0].v4);
    (1..3).for_each(|n| discard(&machines, n, &from_holder));
    servers[0].answer(500);
    servers[2].answer(200);
    wait::until("the address moves", SOON * 2, || machines.holders() == [2]);
    reaches(&machines, 2);
}

/// A silent connection from each machine and from the client, as that of a watch is.
fn watches(machines: &Machines) -> Vec<TcpStream> {
    let server = (machines.address, 6443);
    let connect = move || {
        let stream = TcpStream::connect(server).unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    };
    let hosts = machines.hosts.iter().chain([&machines.client]);
    hosts.map(|host| host.netns.run(connect)).collect()
}

fn is_open(stream: &TcpStream) -> bool {
    stream
        .peek(&mut [0])
        .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn only_a_move_ends_watches(mut machines: Machines) {
    let _servers = machines.serve(200);
    (0..3).for_each(|n| machines.start(n));
    machines.expect_states(&["Ready"; 3]);
    let first = machines.expect_holder(&[0, 1, 2]);
    let all_end = |watches: Vec<TcpStream>| {
        wait::expect("all watches end", SOON, || {
            let open = Vec::from_iter(watches.iter().filter(|stream| is_open(stream)));
            open.is_empty().then_some(()).ok_or(open)
        });
    };

    let open = watches(&machines);
    machines.member(first).stop(SOON);
    machines.start(first);
    machines.expect_states(&["Ready"; 3]);
    (0..3).for_each(|n| machines.member(n).signal(Signal::SIGSTOP));
    wait::until("the address expires", SOON, || {
        machines.holders().is_empty()
    });
    (0..3).for_each(|n| machines.member(n).signal(Signal::SIGCONT));
    reaches(&machines, machines.expect_holder(&[first]));
    machines.expect_states(&["Ready"; 3]);
    assert!(open.iter().all(is_open));

    machines.member(first).signal(Signal::SIGSTOP);
    let second = machines.expect_holder(&others(first));
    machines.hosts[first].netns.ip("neighbour flush dev eth0");
    machines.member(first).signal(Signal::SIGCONT);
    all_end(open);
    machines.expect_holder(&[second]);
    assert_eq!(machines.answerer(), NAMES[second]);

    let open = watches(&machines);
    machines.member(second).signal(Signal::SIGINT);
    all_end(open);
}

#[test]
fn only_a_move_ends_the_connections_to_the_address() {
    needs!("only_a_move_ends_the_connections_to_the_address");
    only_a_move_ends_watches(Machines::new());
}

#[test]
fn only_a_move_ends_the_connections_to_the_address_with_ipv6() {
    needs!("only_a_move_ends_the_connections_to_the_address_with_ipv6");
    let mut machines = Machines::new();
    machines.address = "fd00:17::2".parse().unwrap();
    only_a_move_ends_watches(machines);
}

/// Agents without a proxy on the machines, with the key and the names of the members.
fn agents(machines: &Machines, count: usize, manifests: &str) -> Vec<Process> {
    let folder = machines.folder().display();
    std::fs::create_dir_all(format!("{folder}/manifests")).unwrap();
    std::fs::write(format!("{folder}/manifests/all.yaml"), manifests).unwrap();
    let members = String::from_iter(
        (0..count).map(|n| format!(" --member={}={}", NAMES[n], machines.hosts[n].v4)),
    );
    let start = |n: usize| {
        let own = format!("{folder}/agent-{n}");
        let line = format!(
            "node --proxy=none --manifests={folder}/manifests --key-file={folder}/key --state={own} --socket={own}/socket --node-name={} {}{members}",
            NAMES[n], machines.extra[0]
        );
        let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
        Process::start(
            &machines.hosts[n].netns,
            "agent",
            &ferrolb(),
            &arguments,
            format!("{own}.log").as_ref(),
        )
    };
    (0..count).map(start).collect()
}

/// Waits until the output of a command for the first agent has all these texts.
#[track_caller]
fn agent_says(machines: &Machines, command: &[&str], texts: &[&str]) -> String {
    let socket = format!("--socket={}/agent-0/socket", machines.folder().display());
    wait::expect(&texts.join(", "), SOON, || {
        let output = std::process::Command::new(ferrolb())
            .args(command)
            .arg(&socket)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        if texts.iter().all(|text| said.contains(text)) {
            Ok(said)
        } else {
            Err(said)
        }
    })
}

const POOL: &str = "
{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: lan}, spec: {addresses: [172.17.0.2-172.17.0.3]}}
---
{apiVersion: metallb.io/v1beta1, kind: L2Advertisement, metadata: {name: lan}}
";
const SERVICE: &str = "---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, ports: [{port: 80}]}}
";

#[test]
fn agents_on_the_same_machines_give_the_address_to_no_service() {
    needs!("agents_on_the_same_machines_give_the_address_to_no_service");
    let mut machines = Machines::new();
    let _servers = machines.serve(200);
    (0..3).for_each(|n| machines.start(n));
    machines.expect_states(&["Ready"; 3]);
    let holder = machines.expect_holder(&[0, 1, 2]);
    let _agents = agents(&machines, 3, POOL);
    agent_says(&machines, &["status"], &["the API server"]);
    std::fs::write(
        machines.folder().join("manifests/all.yaml"),
        format!("{POOL}{SERVICE}"),
    )
    .unwrap();
    agent_says(
        &machines,
        &["explain", "web"],
        &["a node announces the address: 172.17.0.3"],
    );
    machines.lan.unplug(&machines.hosts[holder]);
    wait::until("another member is reached", SOON, || {
        others(holder)
            .iter()
            .any(|n| machines.answerer() == NAMES[*n])
    });
    machines.lan.replug(&machines.hosts[holder]);
    machines.expect_states(&["Ready"; 3]);
    reaches(&machines, machines.expect_holder(&others(holder)));
}

#[test]
fn a_probe_by_https_takes_a_backend_out_and_members_with_other_results_have_the_same_folder() {
    needs!(
        "a_probe_by_https_takes_a_backend_out_and_members_with_other_results_have_the_same_folder"
    );
    let machines = Machines::new();
    let backend = Readyz::start(&machines.client.netns, "backend", machines.folder(), 500);
    let slice = "---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: web
  labels: {kubernetes.io/service-name: web}
  annotations:
    ferrolb.io/readiness-probe: '{httpGet: {scheme: HTTPS, port: 6443, path: /readyz}, periodSeconds: 1, timeoutSeconds: 5}'
addressType: IPv4
ports: [{port: 8080}]
endpoints: [{addresses: [172.17.0.100]}]
";
    machines.hosts[1]
        .netns
        .ip("route add unreachable 172.17.0.100");
    let _agents = agents(&machines, 2, &format!("{POOL}{SERVICE}{slice}"));
    let failure = "https://172.17.0.100:6443/readyz returns HTTP status 500";
    agent_says(&machines, &["status"], &["0/1", failure]);
    agent_says(
        &machines,
        &["explain", "web"],
        &["FAULT  endpoints get no new connections", failure],
    );
    backend.answer(200);
    agent_says(&machines, &["status"], &["1/1", "Serving"]);
    // A difference is reported after ten seconds.
    wait::holds("nothing is reported", Duration::from_secs(13), || {
        std::thread::sleep(Duration::from_millis(500));
        let said = agent_says(&machines, &["status"], &["1/1"]);
        !said.contains("EndpointSlice") && !said.contains("readinessProbe")
    })
    .unwrap();
}

#[test]
fn a_static_pod_may_read_the_folder_of_its_kubeconfig() {
    need!(
        "a_static_pod_may_read_the_folder_of_its_kubeconfig",
        Need::Ferrolb
    );
    let line = "control-plane 192.0.2.100 --member a=192.0.2.1 --key-file /etc/key --static-pod image --probe-kubeconfig";
    let print = |file| {
        let mut command = std::process::Command::new(ferrolb());
        command.args(line.split(' ')).arg(file).output().unwrap()
    };
    let pod = String::from_utf8(print("/etc/probe/config").stdout).unwrap();
    let is_mount =
        |item: &str| item.contains("mountPath: /etc/probe\n") && item.contains("readOnly: true");
    assert!(pod.split("- ").any(is_mount), "{pod}");
    assert_eq!(print("/etc/config").status.code(), Some(2));
}
