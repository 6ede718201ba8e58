"""Skips the tests whose programs this machine lacks, and lists the reasons last. A stage with such a skip fails."""

from collections import Counter

import pytest

from tests.support.installs.downloads import UNAVAILABLE, UnavailableError, skip_unavailable


def _skip_if_unavailable():
    try:
        return (yield)
    except UnavailableError as error:
        skip_unavailable(str(error))


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_setup():
    return (yield from _skip_if_unavailable())


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call():
    return (yield from _skip_if_unavailable())


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter):
    result = yield
    reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", ()))
    for reason, count in reasons.most_common():
        if UNAVAILABLE in reason:
            terminalreporter.line(f"{count} skipped: {reason.partition(UNAVAILABLE)[2]}", yellow=True)
    return result
