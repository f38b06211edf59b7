"""The benchmarks' lines of JSON: which of them are kept, and how a figure finds its line."""
import json
import sys

# For each benchmark: the fields that tell its lines apart, and the sizes that the manual quotes. A line without a size's field counts.
BENCHMARKS: dict[str, tuple[list[str], dict[str, list[int | str]]]] = {
    "api-load": (["nodes"], {"nodes": [10, 100, 500]}),
    "bgp": (["speaker", "addresses", "connections"], {"addresses": [500, 5000]}),
    "busy": (["connections", "in", "datapath", "proxy"], {"connections": [20_000, 200_000, 1_000_000]}),
    "connections": (["row"], {"size": [10_000], "proxy": ["nftables"]}),
    "control-plane": (["program", "row"], {}),
    "controller": (["controller"], {"services": [500]}),
    "dns": (["datapath", "pods", "round"], {"rate": [3000]}),
    "failover": (["death", "timer_scale"], {"addresses": [500]}),
    "hand-back": (["row"], {}),
    "kube-proxy": (["in", "services", "proxy"], {"services": [1000, 10_000, 30_000]}),
    "metallb": (["speaker"], {"addresses": [500]}),
    "moves": (["proxy", "stack", "row", "size"], {"size": [500, 10_000]}),
    "outage": (["fault", "peers", "services", "forwarding", "ports", "overloaded"], {"services": [0, 10_000], "proxy": ["nftables"]}),
    "packets": (["services", "proxy"], {"services": [20, 1000]}),
    "probes": (["probe"], {"backends": [1000]}),
    "proxy": (["services"], {"services": [1000, 10_000, 40_000], "endpoints": [2]}),
    "steering": (["row", "targets"], {"size": [10_000], "proxy": ["nftables"]}),
    "traffic": (["in", "through", "proxy"], {"services": [0, 10]}),
}
NATIVE, VM = {"in": "this kernel"}, {"in": "the VM"}


class Missing(Exception):
    """A benchmark has to run first."""


def read(path):
    lines = []
    for number, text in enumerate(path.read_text().splitlines() if path.exists() else [], 1):
        try:
            line = json.loads(text)
        except ValueError:
            line = None
        if not isinstance(line, dict) or "run" in line and not isinstance(line["run"], int):
            sys.exit(f"{path}:{number}: this is no line of a benchmark")
        lines.append(line)
    return lines


def newest(name, lines):
    """The last line of each kind. `make` writes the time at which a run ended into the field `run`, and lines without it do not count."""
    fields, sizes = BENCHMARKS[name]
    kinds = {}
    for line in sorted((line for line in lines if "run" in line), key=lambda line: line["run"]):
        if all(line[field] in quoted for field, quoted in sizes.items() if field in line):
            kinds[json.dumps([line.get(field) for field in fields])] = line
    return [kinds[kind] for kind in sorted(kinds)]


def matching(lines, **wanted):
    return [line for line in lines if all(line.get(field) == value for field, value in wanted.items())]


def some(lines, **wanted):
    if found := matching(lines, **wanted):
        return found
    raise Missing(f"no line has {json.dumps(wanted)}" if lines else "there are no lines")


def one(lines, **wanted):
    return some(lines, **wanted)[-1]


def compared(lines, field, names, **wanted):
    """A line for each of these programs, all from one run."""
    found = [one(lines, **wanted, **{field: name}) for name in names]
    if len({line["run"] for line in found}) > 1:
        raise Missing(f"{' and '.join(names)} are from different runs")
    return found
