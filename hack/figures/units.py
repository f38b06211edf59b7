"""How the tables and the chart round their figures."""


def rounded(value):
    """Two digits, or the whole number."""
    return f"{value:,.{2 if abs(value) < 0.995 else 1 if abs(value) < 9.95 else 0}f}"


def seconds(milliseconds):
    return f"{rounded(milliseconds / 1000)} s"


def ms(value):
    return f"{rounded(value)} ms"


def mib(value):
    return f"{rounded(value)} MiB"


def thousands(count):
    return f"{count / 1000:,.1f}"


def percent(share):
    return f"{rounded(share * 100)}%"


def span(milliseconds):
    ends = dict.fromkeys(rounded(end(milliseconds) / 1000) for end in (min, max))
    return " to ".join(ends) + " s"
