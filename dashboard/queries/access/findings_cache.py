"""The findings of a broker, worked out in a background thread, once for each state of its permissions."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from concurrent.futures import TimeoutError as NotYetError

from brokers.rabbitmq.permissions.findings import AccessFinding
from dashboard.queries.access.all_findings import all_findings
from dashboard.queries.access.index import Index

# One at a time: it is all computing.
_worker = ThreadPoolExecutor(max_workers=1, thread_name_prefix="access-audit")
_cache: weakref.WeakKeyDictionary[Index, Future[list[AccessFinding]]] = weakref.WeakKeyDictionary()
_lock = threading.Lock()


def findings_within(index: Index, patience_s: float) -> Sequence[AccessFinding] | None:
    """Return the findings of what a person sees, worst first; None where they take longer than `patience_s`."""
    of_broker = index.part_of or index
    with _lock:
        work = _cache.get(of_broker)
        if work is None:
            work = _cache[of_broker] = _worker.submit(all_findings, of_broker)
    try:
        findings = work.result(patience_s)
    except NotYetError:
        return None
    return (
        findings if index.has_all_vhosts else [finding for finding in findings if finding.vhost in index.access.vhosts]
    )
