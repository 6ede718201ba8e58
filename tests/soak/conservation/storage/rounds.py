"""Stops all operations partway, causes one fault, and lets them finish."""

import re
import shutil
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, contextmanager, suppress
from random import Random

import pika.exceptions
import psutil
import pytest

from tests.install.durability.test_full_disk import fill
from tests.soak.conservation.network import Hold
from tests.soak.conservation.storage.operations import OPERATIONS, Collect, DeleteFromArchive, Operation
from tests.soak.conservation.storage.site import Site
from tests.soak.conservation.storage.user import WAIT_S
from tests.support.waiting import scale_timeout, wait_until

_DISK_FULL = re.compile(r"Job \d+ is waiting for the database: .*(disk is full|No space left on device)")
_FULL_S = 5
_MIB = 1 << 20


def play_fault(site: Site, fault: str, queue_type: str, seed: int) -> Counter[str]:
    chance = Random(f"{fault} {queue_type} {seed}")
    with _set_up(site, queue_type, OPERATIONS) as operations:
        if fault == "broker":
            wait_until(lambda: all(one.queues.is_idle() for one in operations), WAIT_S, "the queues are on disk")
        worker = site.warren.find_process("jobs")
        try:
            _start_and_freeze(site, operations, worker, chance)
            missed = [one.name for one in operations if not one.is_partly_done()]
            assert not missed, f"The fault would not interrupt {missed}."
            _FAULTS[fault](site, worker)
        finally:
            _release(site, worker)
        _run_all(operations, lambda one: one.finish())
    return sum((one.totals for one in operations), Counter({"interrupted operations": len(operations)}))


def play_size_limits(site: Site, queue_type: str) -> Counter[str]:
    """Collecting stops at the archive's limit, and a deletion at the undo limit. Both continue once it is raised."""
    warren = site.warren

    def is_collecting_stopped() -> bool:
        sql = "SELECT reason FROM auto_scans_collectedqueue WHERE vhost = ?"
        return "size limit" in warren.query_database(sql, collect.vhost)[0][0]

    with _set_up(site, queue_type, (_CollectPastLimit, _DeletePastLimit)) as operations:
        collect, delete = operations
        storage = warren.call_api("GET", "message-storage")
        limits = {name: storage[name] for name in ("archive_limit_bytes", "undo_limit_bytes")}
        try:
            delete.start()
            wait_until(delete.is_partly_done, WAIT_S, "the deletion begins")
            warren.call_api("PATCH", "message-storage", json={"undo_limit_bytes": _MIB})
            wait_until(lambda: delete.user.list_jobs()[-1][1] == "paused", WAIT_S, "the deletion pauses")
            assert 0 < delete.count_archived() < len(delete.numbers)
            used = warren.call_api("GET", "message-storage")["archive"]["used_bytes"]
            warren.call_api("PATCH", "message-storage", json={"archive_limit_bytes": max(_MIB, used + _MIB // 4)})
            collect.start()
            wait_until(is_collecting_stopped, WAIT_S, "collecting stops")
            assert collect.is_partly_done()
            assert collect.queues.count_dead_letters() == (len(collect.numbers) - collect.count_archived(), 0)
        finally:
            warren.call_api("PATCH", "message-storage", json=limits)
        _run_all(operations, lambda one: one.finish())
    return sum((one.totals for one in operations), Counter({"size limits reached": 2}))


class _CollectPastLimit(Collect):
    numbers = range(3000)


class _DeletePastLimit(DeleteFromArchive):
    numbers = range(20_000, 20_200)


@contextmanager
def _set_up(site: Site, queue_type: str, kinds: Sequence[type[Operation]]) -> Iterator[list[Operation]]:
    with ExitStack() as stack:
        operations = [kind(site, queue_type) for kind in kinds]
        for operation in operations:
            stack.callback(site.broker.delete_vhost, operation.vhost)
        _run_all(operations, lambda one: one.prepare())
        yield operations


def _start_and_freeze(site: Site, operations: list[Operation], worker: psutil.Process, chance: Random) -> None:
    """Suspend the worker at a moment when every operation has moved some of its messages."""

    def start(operation: Operation) -> None:
        operation.start()
        if operation.uses_broker:
            assert site.network.holds[operation.vhost].is_reached.wait(WAIT_S), "Nothing was acked or published."
        end = time.monotonic() + scale_timeout(30)
        while not operation.is_partly_done():
            assert time.monotonic() < end, "The operation was never seen partly done."
            time.sleep(0.003)

    held = [operation for operation in operations if operation.uses_broker]
    for operation in held:
        site.network.holds[operation.vhost] = Hold(chance.randint(10, 150), loses_data=chance.random() < 0.5)
    _run_all(held, start)
    site.warren.truncate_write_ahead_log()
    for operation in operations[len(held) :]:
        start(operation)
    worker.suspend()


def _release(site: Site, worker: psutil.Process, *, disconnects: bool = False) -> None:
    site.network.release_holds(disconnects=disconnects)
    with suppress(psutil.NoSuchProcess):
        worker.resume()


def _kill_worker(site: Site, worker: psutil.Process) -> None:
    worker.kill()
    worker.wait(scale_timeout(30))
    _release(site, worker, disconnects=True)


def _kill_broker(site: Site, worker: psutil.Process) -> None:
    connection = site.broker.connect("/")
    site.kill_broker()
    # A clean shutdown would close the connection with a reason.
    with pytest.raises(pika.exceptions.StreamLostError):
        connection.sleep(30)
    _release(site, worker, disconnects=True)
    site.restart_broker()


def _fill_disk(site: Site, worker: psutil.Process) -> None:
    logged = len(site.warren.read_log())
    filler = fill(site.disk, 0)
    try:
        assert shutil.disk_usage(site.disk).free == 0
        _release(site, worker)
        wait_until(lambda: _DISK_FULL.search(site.warren.read_log(), logged), 60, "a job's write fails")
        time.sleep(_FULL_S)
    finally:
        filler.unlink()


_FAULTS = {"worker": _kill_worker, "broker": _kill_broker, "disk": _fill_disk}


def _run_all(operations: list[Operation], phase: Callable[[Operation], None]) -> None:
    began = time.monotonic()
    with ThreadPoolExecutor(len(operations)) as pool:
        futures = {pool.submit(phase, operation): operation for operation in operations}
        print(*(f"{futures[one].name} {time.monotonic() - began:.0f} s" for one in as_completed(futures)), sep=", ")
    errors = [
        f"{operation.name}: {''.join(traceback.format_exception(error, limit=-3))}Jobs: {operation.user.list_jobs()}"
        for future, operation in futures.items()
        if (error := future.exception())
    ]
    if errors:
        pytest.fail("\n\n".join(errors), pytrace=False)
