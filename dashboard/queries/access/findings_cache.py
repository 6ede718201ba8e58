"""Computes a broker's security findings in a background thread, and caches them until permissions change."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from concurrent.futures import TimeoutError as NotYetError

from brokers import clock
from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.queries.access.all_findings import compute_all_security_findings, merge_usage_findings
from dashboard.queries.access.index import PermissionIndex

# One worker is enough, because the work is CPU-bound.
_worker = ThreadPoolExecutor(max_workers=1, thread_name_prefix="access-audit")
_cache: weakref.WeakKeyDictionary[PermissionIndex, Future[list[AccessFinding]]] = weakref.WeakKeyDictionary()
_lock = threading.Lock()
# Usage changes even if permissions don't. Usage findings are cached for 100 times their compute time, up to 5 min.
_with_usage: weakref.WeakKeyDictionary[PermissionIndex, tuple[float, list[AccessFinding]]] = weakref.WeakKeyDictionary()
_QUICK_S, _LONGEST_S = 0.05, 300.0


def wait_for_findings(index: PermissionIndex, patience_s: float) -> Sequence[AccessFinding] | None:
    """Return the security findings that the user can see, worst first.

    Return None if they aren't ready within `patience_s` seconds.
    """
    of_broker = index.part_of or index
    with _lock:
        work = _cache.get(of_broker)
        if work is None:
            work = _cache[of_broker] = _worker.submit(compute_all_security_findings, of_broker)
    try:
        findings = _add_cached_usage_findings(of_broker, work.result(patience_s))
    except NotYetError:
        return None
    return (
        findings if index.has_all_vhosts else [finding for finding in findings if finding.vhost in index.access.vhosts]
    )


def _add_cached_usage_findings(index: PermissionIndex, findings: list[AccessFinding]) -> list[AccessFinding]:
    began, cached = clock.monotonic(), _with_usage.get(index)
    if cached is not None and began < cached[0]:
        return cached[1]
    result = merge_usage_findings(index, findings)
    if (took_s := clock.monotonic() - began) > _QUICK_S:
        _with_usage[index] = began + min(100 * took_s, _LONGEST_S), result
    return result
