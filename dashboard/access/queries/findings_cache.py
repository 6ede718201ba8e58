"""Computes a broker's security findings in a background thread, and caches them until permissions change."""

import threading
import weakref
from collections.abc import Sequence
from concurrent.futures import Future
from concurrent.futures import TimeoutError as NotYetError
from typing import NamedTuple

from brokers.access.analysis.all_findings import compute_all_security_findings, merge_overlapping_usage_findings
from brokers.access.analysis.index import PermissionIndex
from brokers.access.queue_findings import drop_covered_findings
from brokers.core import clock
from brokers.core.thread_pool import ThreadPool
from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.access.queries.findings import split_open_and_accepted_findings
from dashboard.access.queries.visible_permissions import VisibleAccess


class _Findings(NamedTuple):
    distinct: list[AccessFinding]
    overlapping: list[AccessFinding]


# One worker is enough, because the work is CPU-bound.
_worker = ThreadPool(1, "access-audit")
_cache: weakref.WeakKeyDictionary[PermissionIndex, Future[list[AccessFinding]]] = weakref.WeakKeyDictionary()
_lock = threading.Lock()
# Usage changes even if permissions don't. Usage findings are cached for 100 times their compute time, up to 5 min.
_with_usage: weakref.WeakKeyDictionary[PermissionIndex, tuple[float, _Findings]] = weakref.WeakKeyDictionary()
_QUICK_S, _LONGEST_S = 0.05, 300.0


def wait_for_all_findings(access: VisibleAccess, patience_s: float) -> Sequence[AccessFinding] | None:
    """Return the result of `wait_for_findings`, and the findings about open connections."""
    findings = wait_for_findings(access.index, patience_s)
    return None if findings is None else access.live.add_findings(findings)


def wait_for_findings(index: PermissionIndex, patience_s: float) -> Sequence[AccessFinding] | None:
    """Return the findings that the user can see, worst first, or None if they aren't ready within `patience_s`."""
    of_broker = index.part_of or index
    with _lock:
        work = _cache.get(of_broker)
        if work is None:
            work = _cache[of_broker] = _worker.submit(compute_all_security_findings, of_broker)
    try:
        findings = _add_cached_usage_findings(of_broker, work.result(patience_s))
    except NotYetError:
        return None
    if index.has_all_vhosts:
        return findings.distinct
    # `everything` names other vhosts, so this user gets the per-vhost findings, unless that risk was accepted.
    visible = [finding for finding in findings.overlapping if finding.vhost in index.access.vhosts]
    full = [finding for finding in findings.distinct if finding.code == "everything"]
    if not full or of_broker.broker is None:
        return visible
    unaccepted, _ = split_open_and_accepted_findings(of_broker.broker, full)
    return drop_covered_findings(visible, set(full).difference(unaccepted))


def _add_cached_usage_findings(index: PermissionIndex, findings: list[AccessFinding]) -> _Findings:
    began, cached = clock.monotonic(), _with_usage.get(index)
    if cached is not None and began < cached[0]:
        return cached[1]
    overlapping = merge_overlapping_usage_findings(index, findings)
    result = _Findings(drop_covered_findings(overlapping, findings), overlapping)
    if (took_s := clock.monotonic() - began) > _QUICK_S:
        _with_usage[index] = began + min(100 * took_s, _LONGEST_S), result
    return result
