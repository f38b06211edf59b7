//! `make bench-control-plane`: how long the API is away with `ferrolb control-plane` and with keepalived. `FERROLB_ONLY` names some of
//! `outages` and `faults`. docs/design/benchmarks.md has the method.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::thread::sleep;
use std::time::{Duration, Instant};

use ferrolb_tests::control_plane::{Machines, NAMES};
use ferrolb_tests::need::find_tool;
use ferrolb_tests::plane::stacked::ApiServers;
use ferrolb_tests::process::Process;
use ferrolb_tests::random::Random;
use ferrolb_tests::usage::setting;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

const PROGRAMS: [&str; 2] = ["ferrolb", "keepalived"];
/// The time between two starts of kubectl.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);
/// Long enough for both programs to trust a server again.
const REST: Duration = Duration::from_secs(5);

fn main() {
    ferrolb_tests::timers::use_defaults();
    let is_chosen = |part| {
        std::env::var("FERROLB_ONLY")
            .ok()
            .is_none_or(|only| only.contains(part))
    };
    if is_chosen("outages") {
        let mut machines = machines();
        let mut api = ApiServers::start(&machines);
        PROGRAMS
            .into_iter()
            .for_each(|program| outages(program, &mut machines, &mut api));
    }
    if is_chosen("faults") {
        std::thread::scope(|scope| {
            PROGRAMS
                .into_iter()
                .for_each(|program| _ = scope.spawn(move || faults(program)))
        });
    }
}

/// With the default timers.
fn machines() -> Machines {
    let mut machines = Machines::new();
    machines.extra.clear();
    machines
}

fn start(program: &str, machines: &mut Machines, n: usize) {
    if program == "ferrolb" {
        return machines.start(n);
    }
    let (own, curl) = (
        machines.folder().join(NAMES[n]).display().to_string(),
        find_tool("curl").unwrap(),
    );
    let config = format!(
        "global_defs {{\n vrrp_version 3\n script_user root\n vrrp_higher_prio_send_advert true\n}}
         vrrp_script ready {{\n script \"{} -skf -m 2 --noproxy * -o /dev/null https://127.0.0.1:6443/readyz\"
           interval 0.5\n timeout 3\n fall 2\n rise 2\n weight -50\n}}
         vrrp_instance api {{\n interface eth0\n virtual_router_id 1\n priority 100\n advert_int 0.1
           virtual_ipaddress {{\n {}\n}}\n track_script {{\n ready\n}}\n}}\n",
        curl.display(),
        machines.address
    );
    std::fs::write(format!("{own}.conf"), config).unwrap();
    let line = format!(
        "--dont-fork --log-console --no-syslog --vrrp -f {own}.conf -p {own}.pid -r {own}.vrrp.pid"
    );
    let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
    // A killed one leaves these, and its successor would not start.
    ["pid", "vrrp.pid"]
        .into_iter()
        .for_each(|file| _ = std::fs::remove_file(format!("{own}.{file}")));
    let keepalived = find_tool(program).expect("keepalived is installed");
    machines.members[n] = Some(Process::start(
        &machines.hosts[n].netns,
        program,
        &keepalived,
        &arguments,
        format!("{own}.vrrp.log").as_ref(),
    ));
}

/// keepalived does its work in a child.
fn signal(process: &Process, signal: Signal) {
    let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", process.pid()))
        .unwrap_or_default();
    process.signal(signal);
    children
        .split_whitespace()
        .for_each(|child| _ = kill(Pid::from_raw(child.parse().unwrap()), signal));
}

/// The time until a kubectl that starts from now on finds a ready server.
fn until_answered(api: &ApiServers) -> f64 {
    let (start, mut attempts) = (Instant::now(), Vec::<Process>::new());
    loop {
        if start.elapsed() >= ATTEMPT_INTERVAL * attempts.len() as u32 {
            attempts.push(api.kubectl("get --raw /readyz --request-timeout=2s"));
        }
        if attempts.iter_mut().any(|attempt| {
            attempt
                .wait(Duration::ZERO)
                .is_some_and(|end| end.success())
        }) {
            return start.elapsed().as_secs_f64();
        }
        assert!(
            start.elapsed() < Duration::from_secs(30),
            "kubectl is not answered"
        );
        sleep(Duration::from_millis(5));
    }
}

fn print_times(program: &str, row: &str, mut seconds: Vec<f64>) {
    seconds.sort_by(f64::total_cmp);
    let millis = |at: usize| (seconds[at] * 1000.0).round();
    println!(
        "{}",
        json!({"program": program, "row": row, "rounds": seconds.len(), "median_ms": millis(seconds.len() / 2), "longest_ms": millis(seconds.len() - 1)})
    );
}

/// Watches for so long. Returns how often the holder changed, and when there last was not exactly one.
fn watch(machines: &Machines, time: Duration) -> (usize, Duration) {
    let (start, mut moves, mut last, mut wrong) = (Instant::now(), 0, None, Duration::ZERO);
    while start.elapsed() < time {
        match machines.holders()[..] {
            [one] => moves += usize::from(last.replace(one).is_some_and(|last| last != one)),
            _ => wrong = start.elapsed(),
        }
        sleep(Duration::from_millis(10));
    }
    (moves, wrong)
}

fn outages(program: &str, machines: &mut Machines, api: &mut ApiServers) {
    (0..3).for_each(|n| start(program, machines, n));
    let mut random = Random::new(1);
    for row in [
        "nothing fails",
        "the machine dies",
        "its API server is killed",
        "its API server turns unready",
    ] {
        let round = |_| {
            sleep(REST + Duration::from_millis(random.below(1000) as u64));
            let holder = machines.expect_holder(&[0, 1, 2]);
            match row {
                "the machine dies" => machines.lan.unplug(&machines.hosts[holder]),
                "its API server is killed" => api.servers[holder].signal(Signal::SIGKILL),
                "its API server turns unready" => api.servers[holder].signal(Signal::SIGTERM),
                _ => {}
            }
            let took = until_answered(api);
            machines.lan.replug(&machines.hosts[holder]);
            if row != "nothing fails" {
                api.restart(machines, holder);
            }
            took
        };
        let rounds = if row == "nothing fails" {
            1
        } else {
            setting("FERROLB_ROUNDS", 5)
        };
        print_times(program, row, (0..rounds).map(round).collect());
    }
    let stall = |_| {
        sleep(REST + Duration::from_millis(random.below(1000) as u64));
        api.etcd.signal(Signal::SIGSTOP);
        std::thread::scope(|scope| {
            let watched = scope.spawn(|| watch(machines, Duration::from_secs(40)).0);
            sleep(Duration::from_secs(30));
            api.etcd.signal(Signal::SIGCONT);
            watched.join().unwrap()
        })
    };
    println!(
        "{}",
        json!({"program": program, "row": "etcd stalls for 30 s", "moves": Vec::from_iter((0..3).map(stall))})
    );
    (0..3).for_each(|n| machines.member(n).signal(Signal::SIGINT));
    (0..3).for_each(|n| _ = machines.member(n).wait(REST));
    ferrolb_tests::wait::until("no machine has the address", REST * 2, || {
        machines.holders().is_empty()
    });
}

/// From now on, nothing passes from the first machine of each pair to the second, and all else does.
fn cut(machines: &Machines, pairs: &[(usize, usize)]) {
    let port = |n: usize| &machines.hosts[n].port;
    let rules = String::from_iter(
        pairs
            .iter()
            .map(|(from, to)| format!("iifname {} oifname {} drop; ", port(*from), port(*to))),
    );
    let chain = format!("chain c {{ type filter hook forward priority 0; {rules} }}");
    machines.lan.netns().nft(&format!(
        "table bridge cut; delete table bridge cut; table bridge cut {{ {chain}; }}"
    ));
}

fn faults(program: &str) {
    let (mut machines, mut random) = (machines(), Random::new(setting("FERROLB_SEED", 1) as u64));
    let servers = machines.serve(200);
    (0..3).for_each(|n| start(program, &mut machines, n));
    sleep(REST);
    let (count, mut times, mut late) = (setting("FERROLB_FAULTS", 100), Vec::new(), Vec::new());
    for _ in 0..count {
        // Two faults in three hit the holder.
        let holder = machines.holders().first().copied().unwrap_or(0);
        let n = (holder + random.one_of(&[0, 0, 0, 0, 1, 2])) % 3;
        let (x, y) = ((n + 1) % 3, (n + 2) % 3);
        let kind = random.one_of(&[
            "unplug",
            "split",
            "split all",
            "deaf",
            "mute",
            "one path",
            "kill",
            "hang",
            "restart",
            "unready",
            "server hangs",
        ]);
        match kind {
            "unplug" => machines.lan.unplug(&machines.hosts[n]),
            "split" => cut(&machines, &[(n, x), (x, n), (n, y), (y, n)]),
            "split all" => cut(&machines, &[(n, x), (x, n), (n, y), (y, n), (x, y), (y, x)]),
            "deaf" => cut(&machines, &[(x, n), (y, n)]),
            "mute" => cut(&machines, &[(n, x), (n, y)]),
            "one path" => cut(&machines, &[(n, x), (x, n)]),
            "kill" => signal(machines.member(n), Signal::SIGKILL),
            "hang" => signal(machines.member(n), Signal::SIGSTOP),
            "restart" => machines.member(n).signal(Signal::SIGTERM),
            "unready" => servers[n].answer(500),
            _ => servers[n].process.signal(Signal::SIGSTOP),
        }
        sleep(Duration::from_millis(200 + random.below(3000) as u64));
        match kind {
            "unplug" => machines.lan.replug(&machines.hosts[n]),
            "kill" | "restart" => {
                machines.member(n).wait(REST);
                start(program, &mut machines, n);
            }
            "hang" => signal(machines.member(n), Signal::SIGCONT),
            "unready" => servers[n].answer(200),
            "server hangs" => servers[n].process.signal(Signal::SIGCONT),
            _ => cut(&machines, &[]),
        }
        let (_, wrong) = watch(&machines, Duration::from_secs(3));
        assert!(
            machines.member(n).running(),
            "{program} has ended after {kind}"
        );
        let is_reached = machines
            .holders()
            .first()
            .is_some_and(|holder| machines.answerer() == NAMES[*holder]);
        late.extend(
            (wrong > Duration::from_secs(2) || !is_reached)
                .then(|| json!([kind, wrong.as_millis(), is_reached])),
        );
        times.push(wrong.as_secs_f64());
    }
    print_times(
        program,
        "from the healing of a fault until one holder",
        times,
    );
    println!(
        "{}",
        json!({"program": program, "row": "later than 2 s, or the client does not reach the holder after 3 s", "faults": count, "which": late})
    );
}
