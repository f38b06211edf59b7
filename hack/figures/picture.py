"""The chart of the headline figures, as SVG."""
from .lines import NATIVE, Missing, compared, one
from .tables import NFTABLES, SPEAKERS
from .units import mib, ms, percent, seconds, span

ADDRESSES, SERVICES, CONNECTIONS = 500, 10_000, 10_000
COMMAND = f"FERROLB_SERVICES={SERVICES} make bench-metallb bench-kube-proxy bench-connections PROXY=nftables"

WIDTH, BARS_AT, LONGEST_BAR, ROW = 750, 215, 410, 24
STYLE = """\
    text { font-family: Helvetica, Arial, "Liberation Sans", sans-serif; font-size: 14px; fill: #1f2937 }
    .right { text-anchor: end } .name { font-weight: bold } .note { font-size: 13px; fill: #4b5563 }
    .page { fill: #ffffff; stroke: #d1d5db } .ours { fill: #1d4ed8 } .theirs { fill: #9ca3af }"""


def panels(kept):
    """Each panel is a title, a note and its bars. A bar is a label, a length and the text after it."""
    speakers = compared(kept["metallb"], "speaker", SPEAKERS)
    both = compared(kept["kube-proxy"], "proxy", NFTABLES, **NATIVE, services=SERVICES)
    if "given_up_s" in both[1]:
        raise Missing("kube-proxy did not start within FERROLB_START_LIMIT")
    moves = [one(kept["connections"], row="moves")]
    moves += compared(kept["moves"], "stack", SPEAKERS, row="moves", proxy="nftables", size=CONNECTIONS)

    def failover(label, line):
        times = [last for _, last in line["first_and_last_ms"]]
        return label, max(times), span(times)

    def proxies(figure, unit):
        return [(label, value, unit(value)) for label, value in zip(["ferrolb", "kube-proxy"], map(figure, both))]

    def lasting(label, line):
        left = line["connections"] - line["broken"]
        return label, left, f"{left:,}"

    services = f"{SERVICES:,} Services, both with nftables; shorter is better"
    movers = ["ferrolb, direct forwarding", "ferrolb, nat", "MetalLB and kube-proxy"]
    return [
        ("Failover after a node failure", f"{ADDRESSES} VIPs on three nodes; shorter is better",
         list(map(failover, ["ferrolb", "MetalLB"], speakers))),
        ("Startup, until Services respond", services, proxies(lambda line: line["served_s"] * 1000, seconds)),
        ("Endpoint update", services, proxies(lambda line: line["endpoint_ms"]["median"], ms)),
        ("Memory", services, proxies(lambda line: line["memory_mib"], mib)),
        ("Idle CPU, of one core", services, proxies(lambda line: line["idle_cores"], percent)),
        ("Connections that survive VIP moves", f"of {CONNECTIONS:,}; longer is better",
         list(map(lasting, movers, moves))),
    ]


def draw(kept):
    body, summary, y = [], [], 0
    for title, note, bars in panels(kept):
        y += 32
        body += ["", f'  <text x="20" y="{y}" class="name">{title}</text>', f'  <text x="{WIDTH - 20}" y="{y}" class="right note">{note}</text>']
        longest = max(length for _, length, _ in bars) or 1
        for label, length, text in bars:
            y += ROW
            width = max(1, round(LONGEST_BAR * length / longest))
            whose = "ours" if label.startswith("ferrolb") else "theirs"
            body.append(
                f'  <text x="{BARS_AT - 10}" y="{y}" class="right">{label}</text>'
                f'<rect class="{whose}" x="{BARS_AT}" y="{y - 14}" width="{width}" height="18"/>'
                f'<text x="{BARS_AT + width + 8}" y="{y}">{text}</text>'
            )
        summary.append(f"{title}: " + "; ".join(f"{label} {text}" for label, _, text in bars) + ".")
    height = y + 22
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
        "  <!-- hack/chart draws this file from docs/figures. -->",
        "  <title>ferrolb beside MetalLB and kube-proxy</title>",
        f"  <desc>{' '.join(summary)}</desc>",
        f"  <style>\n{STYLE}\n  </style>",
        f'  <rect class="page" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}"/>',
    ]
    return "\n".join(head + body + ["</svg>", ""])
