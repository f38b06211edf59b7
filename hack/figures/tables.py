"""The measured tables of the manual. Each function takes the kept lines by benchmark, and yields the headings and then the rows."""
from collections.abc import Iterator
from statistics import median

from .lines import NATIVE, VM, compared, matching, one, some
from .units import mib, ms, percent, rounded, seconds, span, thousands

SPEAKERS = ["ferrolb", "metallb"]
NFTABLES = ["ferrolb nftables", "kube-proxy nftables"]
PACKET_VARIANTS = {
    "routing": "routing alone",
    "ipvs": "ferrolb, IPVS",
    "nftables": "ferrolb, nftables",
    "direct": "ferrolb, `direct`",
    **{f"kube-proxy-{mode}": f"kube-proxy, {mode}" for mode in ["ipvs", "nftables", "iptables"]},
}
COSTS = ["startup", "endpoint update, median", "memory", "idle CPU"]


def failover(kept):
    both = compared(kept["metallb"], "speaker", SPEAKERS)
    times = [[last for _, last in line["first_and_last_ms"]] for line in both]
    deaths = len(times[0])
    moves = [line["moves_after_returns"] / deaths for line in both]
    yield "", "ferrolb", "MetalLB"
    yield f"Time until the last VIP is announced again, in {deaths} node failures", *map(span, times)
    yield "VIPs that move when the node returns", *(f"{rounded(mean)} on average" if mean else "none" for mean in moves)
    yield "Memory of the agent without its proxy, and of MetalLB's speaker", *(mib(line["resident_mib"]) for line in both)


def outage(kept):
    ours = some(kept["outage"], fault=None, peers=None)
    ours.sort(key=lambda line: (line.get("overloaded", False), line["services"], line["forwarding"] != "nat"))
    theirs = some(kept["outage"], peers="MetalLB and kube-proxy")
    yield "source ports", "setup", "node failures", "time to the last failed new connection, median", "longest"
    for line in sorted(ours + theirs, key=lambda line: line["ports"]):
        name = line.get("peers") or f"ferrolb with `{line['forwarding']}`"
        if line.get("services"):
            name += f", and {line['services']:,} Services with an endpoint on the failed node"
        if line.get("overloaded"):
            name += ", under CPU overload"
        times = line["deaths_ms"]
        yield line["ports"], name, str(len(times)), seconds(median(times)), seconds(max(times))


def bgp(kept):
    sizes = sorted(line["addresses"] for line in some(kept["bgp"], speaker="ferrolb"))
    yield "", "VIPs", "ferrolb", "MetalLB"
    for label, field, unit in [
        ("Startup, until the router has all routes", "start_ms", seconds),
        ("A new Service, until the router has its route, median", "one_more_ms", ms),
        ("Memory", "resident_mib", mib),
    ]:
        for size in sizes:
            yield label, f"{size:,}", *(unit(line[field]) for line in compared(kept["bgp"], "speaker", SPEAKERS, addresses=size))


def control_plane(kept):
    programs = ["ferrolb", "keepalived"]
    yield "fault on the VIP's node", "rounds", *programs
    for label, row in [
        ("The machine fails", "the machine dies"),
        ("The API server is killed", "its API server is killed"),
        ("The API server becomes unready", "its API server turns unready"),
    ]:
        both = compared(kept["control-plane"], "program", programs, row=row)
        yield label, str(both[0]["rounds"]), *(f"{ms(line['median_ms'])} ({rounded(line['longest_ms'])})" for line in both)
    row = "etcd stalls for 30 s"
    moves = [line["moves"] for line in compared(kept["control-plane"], "program", programs, row=row)]
    yield row, str(len(moves[0])), *({0: "no move", 1: "1 move"}.get(count, f"{count} moves") for count in map(sum, moves))


def costs(line):
    if "given_up_s" in line:
        return f"over {line['given_up_s']} s", "", "", ""
    return f"{rounded(line['served_s'])} s", ms(line["endpoint_ms"]["median"]), mib(line["memory_mib"]), percent(line["idle_cores"])


def many_services(lines, labels):
    """`labels` names the proxies, ferrolb first. Each size shows those that ran with it, which must include the second."""
    ours, peer, *_ = labels
    yield "Services", "proxy", *COSTS
    for size in sorted(line["services"] for line in some(lines, proxy=ours)):
        run = compared(lines, "proxy", [ours, peer], services=size)[0]["run"]
        for proxy, label in labels.items():
            for line in matching(lines, services=size, proxy=proxy, run=run):
                yield f"{size:,}", label, *costs(line)


def services_nftables(kept):
    return many_services(some(kept["kube-proxy"], **NATIVE), dict(zip(NFTABLES, ["ferrolb", "kube-proxy"])))


def services_ipvs(kept):
    labels = {"ferrolb": "ferrolb with IPVS", "kube-proxy ipvs": "kube-proxy in ipvs mode", "kube-proxy nftables": "kube-proxy in nftables mode"}
    return many_services(some(kept["kube-proxy"], **VM), labels)


def budgets(kept):
    line = one(kept["kube-proxy"], **NATIVE, services=10_000, proxy="ferrolb nftables")
    yield "", "budget", "measured"
    for label, budget, unit, value in [
        ("Resident memory", 100, " MiB", line["memory_mib"]),
        ("Startup, until the Services respond", 5, " s", line["served_s"]),
        ("Idle CPU", 1, "% of a core", line["idle_cores"] * 100),
    ]:
        yield label, f"{budget}{unit}", rounded(value) + unit + (", over the budget" if value > budget else "")


def idle(kept: dict[str, list[dict]]) -> Iterator[tuple[str, ...]]:
    speakers = [line["idle_percent"] / 100 for line in compared(kept["metallb"], "speaker", SPEAKERS)]
    proxies = [line["idle_cores"] for line in compared(kept["kube-proxy"], "proxy", NFTABLES, **NATIVE, services=1000)]
    yield "idle CPU per node", "ferrolb", "MetalLB plus kube-proxy"
    yield "Announcing 500 VIPs on three nodes", *map(percent, speakers)
    yield "Proxying 1,000 Services with nftables", *map(percent, proxies)
    yield "Sum", *(percent(speaker + proxy) for speaker, proxy in zip(speakers, proxies))


def dns(kept: dict[str, list[dict]]) -> Iterator[tuple[str, ...]]:
    yield "datapath", "client IPs", "rollouts", "queries sent", "lost before", "while the pod terminates", "after its exit"
    for datapath, label in {"nftables": "nftables", "ipvs": "IPVS in the VM"}.items():
        for pods in [1, 100]:
            lines = some(kept["dns"], datapath=datapath, pods=pods)
            lost = [sum(line["lost"][phase] for line in lines) for phase in ["before", "terminating", "exited"]]
            yield label, *(f"{count:,}" for count in [pods, len(lines), sum(line["sent"] for line in lines), *lost])


def busy(kept):
    subjects = {"nat": "`nat`", "direct": "`direct`", "kube-proxy": "kube-proxy"}
    yield ("connections", "datapath and forwarding", "endpoint update, 99th percentile", "longest outage after a node failure",
           "memory above an empty node: peak and final", "idle CPU")
    for line in sorted(some(kept["busy"]), key=lambda it: (it["connections"], it["datapath"] == "ipvs", list(subjects).index(it["proxy"]))):
        datapath = line["datapath"].replace("ipvs", "IPVS") + (" in the VM" if line["in"] == VM["in"] else "")
        deaths, more = line["deaths_ms"], line["more_mib"]
        yield (f"{line['connections']:,}", f"{datapath}, {subjects[line['proxy']]}", ms(line["endpoint_ms"]["p99"]),
               f"{seconds(max(deaths))} (of {len(deaths)})" if deaths else "",
               f"{more['peak']:.1f} and {more['afterwards']:.1f} MiB", percent(line["quiet_cores"]))


def moves(kept):
    def broken(line, events):
        return (f"{line['broken']:,}" + (f" of {line['connections']:,}" if line["connections"] != line["size"] else "")
                + (f" (in {line['events']})" if line["events"] != events else ""))

    columns = {}
    for label, find, stack, proxy, size in [
        ("ferrolb with nftables", some, "ferrolb", "nftables", 10_000),
        ("with IPVS", matching, "ferrolb", "ipvs", 500),
        ("ferrolb alongside kube-proxy", matching, "beside", "nftables", 10_000),
        ("MetalLB and kube-proxy", some, "metallb", "nftables", 10_000),
    ]:
        if lines := find(kept["moves"], stack=stack, proxy=proxy, size=size):
            columns[f"{label}, of {size:,}"] = lines
    yield "event", *columns
    ours = next(iter(columns.values()))
    for row, label in {
        "moves": "{} planned moves",
        "upgrades": "every agent or speaker restarts in turn",
        "pauses": "{} pauses of the owner, of 1 to 4 s",
        "rollouts": "{} rollouts with `externalTrafficPolicy: Local`, before the pods exit",
        "reloads": "{} firewall reloads on the owner",
        "stalls": "{} stalls of the owner's agent, with `--timer-scale 0.5`",
    }.items():
        events = one(ours, row=row)["events"]
        yield label.format(events), *("".join(broken(line, events) for line in matching(lines, row=row)) for lines in columns.values())


def direct(kept):
    yield "event", "broken connections", "longest stall per connection, 99th percentile"
    for row, label in {
        "no move": "nothing, for 15 s",
        "moves": "{moves} planned moves",
        "crash": "the owner crashes",
        "changes": "pods and nodes come and go, the VIP moves, and a node is switched off",
        "all agents restart 10 times": "all agents restart at once, ten times",
        "50 changes of a router's next hops": "a BGP router changes its next hops 50 times",
        "random steps": "{steps} random steps",
    }.items():
        line = one(kept["connections"] + kept["steering"], row=row)
        wait = line.get("stall_p99_ms")
        yield label.format(**line), f"{line['broken']:,} of {line['connections']:,}", "" if wait is None else f"{wait:,.0f} ms"


def traffic(lines, labels):
    def speeds(line):
        units = {"connections_per_s": "", "first_byte_us": " µs", "mbit_per_s": " Mbit/s"}
        return [rounded(line[field]["median"]) + unit for field, unit in units.items()]

    yield "through", "proxy", "connections a second", "first byte", "throughput"
    yield "routing alone", "none", *speeds(compared(lines, "proxy", ["no proxy", *labels], through="ClusterIP")[0])
    for through in ["ClusterIP", "load-balancer address"]:
        for line in compared(lines, "proxy", labels, through=through):
            yield f"a {through}".replace("address", "IP"), labels[line["proxy"]], *speeds(line)


def traffic_nftables(kept):
    return traffic(some(kept["traffic"], **NATIVE), dict(zip(NFTABLES, ["ferrolb, nftables", "kube-proxy, nftables"])))


def traffic_ipvs(kept):
    return traffic(some(kept["traffic"], **VM), {"ferrolb": "ferrolb, IPVS", "kube-proxy ipvs": "kube-proxy, ipvs"})


def instructions(cost):
    return thousands(cost["request"] + cost["reply"]), thousands(cost["connection"])


def packets(kept):
    yield "", "request and reply", "short connection", "short connection, 1,000 Services"
    for proxy, label in PACKET_VARIANTS.items():
        few, many = (one(kept["packets"], proxy=proxy, services=size)["remote"] for size in [20, 1000])
        yield label, *instructions(few), thousands(many["connection"])


def packet_paths(kept):
    paths = ["remote", "local", "no Service", "remote with agent"]
    yield "Services", "proxy", *paths
    for size in [20, 1000]:
        for proxy, label in PACKET_VARIANTS.items():
            line = one(kept["packets"], proxy=proxy, services=size)
            yield f"{size:,}", label, *("{} ({})".format(*instructions(line[path])) if path in line else "" for path in paths)


def frames(kept):
    yield "targets", "a short connection", "a datagram, at once", "a datagram, a minute later"
    for targets in [3, 12]:
        line = one(kept["steering"], targets=targets)
        yield str(targets), *map(rounded, line["after_a_change"]), rounded(line["a_minute_later"][1])


def probes(kept):
    labels = {"none": "none", "tcpSocket": "`tcpSocket`", "HTTP": "`httpGet`", "HTTPS": "`httpGet` with HTTPS"}
    yield "probe", "CPU, of one core", "memory"
    for line in compared(kept["probes"], "probe", labels):
        yield labels[line["probe"]], percent(line["percent_of_a_core"] / 100), mib(line["mib"])


def api_load(kept):
    yield "nodes", "requests a minute", "watch events a minute"
    for nodes in [10, 100, 500]:
        line = one(kept["api-load"], nodes=nodes)
        yield str(nodes), rounded(line["requests_a_minute"]["cluster"]), rounded(line["events_a_minute"]["cluster"])


# By the name in its marker: each table, and the command that measures it.
TABLES = {
    "failover": (failover, "make bench-metallb"),
    "outage": (outage, "make bench-outage"),
    "bgp": (bgp, "make bench-bgp"),
    "control-plane": (control_plane, "make bench-control-plane"),
    "services-nftables": (services_nftables, "FERROLB_SERVICES=1000,10000,30000 make bench-kube-proxy PROXY=nftables"),
    "services-ipvs": (services_ipvs, "FERROLB_SERVICES=10000 make bench-kube-proxy PROXY=ipvs"),
    "idle": (idle, "make bench-metallb bench-kube-proxy PROXY=nftables"),
    "dns": (dns, "make bench-dns PROXY=nftables && make bench-dns PROXY=ipvs"),
    "busy": (busy, "make bench-busy"),
    "moves": (moves, "make bench-moves PROXY=nftables"),
    "direct": (direct, "make bench-connections PROXY=nftables"),
    "budgets": (budgets, "FERROLB_SERVICES=10000 make bench-kube-proxy PROXY=nftables"),
    "traffic-nftables": (traffic_nftables, "FERROLB_SERVICES=10 make bench-traffic PROXY=nftables"),
    "traffic-ipvs": (traffic_ipvs, "FERROLB_SERVICES=10 make bench-traffic PROXY=ipvs"),
    "packets": (packets, "make bench-packets"),
    "packet-paths": (packet_paths, "make bench-packets"),
    "frames": (frames, "make bench-connections PROXY=nftables"),
    "probes": (probes, "make bench-probes"),
    "api-load": (api_load, "make bench-api-load"),
}


def markdown(rows):
    """A first cell that repeats the one above it stays empty."""
    text, above = "", None
    for first, *rest in rows:
        cells = ["" if first == above else first, *rest]
        text += "|" + "".join(f" {cell} |" if cell else " |" for cell in cells) + "\n"
        if above is None:
            text += "|" + "---|" * len(cells) + "\n"
        above = first
    return text
