"""Prints the totals of all seeds, whichever worker played them."""

from collections import Counter, defaultdict


def pytest_terminal_summary(terminalreporter):
    totals = defaultdict(Counter)
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        for title, counts in dict(report.user_properties).get("no_harm", {}).items():
            totals[title].update(counts)
    for title, counts in totals.items():
        terminalreporter.section(title, sep="-")
        for name, count in counts.most_common():
            terminalreporter.line(f"{count:7,}  {name}")
