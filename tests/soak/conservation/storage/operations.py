"""The operations that a fault interrupts. Each has its own vhost."""

import time
from collections import Counter, defaultdict
from collections.abc import Collection

import pika

from tests.soak.conservation.storage.judge import ARCHIVE, SAFETY_COPIES, list_faults
from tests.soak.conservation.storage.queues import DEAD, WORK, Queues, identify
from tests.soak.conservation.storage.site import Site
from tests.soak.conservation.storage.user import WAIT_S, User
from tests.soak.conservation.stored_content import UNDO, read_stored_content
from tests.support.waiting import wait_until

# More than Warren prefetches, so that a read can't finish without its acks.
_LONG = range(1300)


class Operation:
    """The phases are `prepare`, `start` and `finish`."""

    numbers = range(600)
    # Whether the relay can hold the operation, or else it only uses the database.
    uses_broker = True

    def __init__(self, site: Site, queue_type: str) -> None:
        self.name = type(self).__name__
        self.vhost = site.broker.make_vhost(self.name.lower())
        site.warren.grant_permissions(site.broker, self.vhost)
        self.queues = Queues(site.broker, self.vhost, queue_type)
        self.user = User(site.warren, self.vhost)
        self.totals: Counter[str] = Counter()
        self._warren = site.warren

    def prepare(self) -> None:
        self.queues.dead_letter(self.numbers)

    def start(self) -> None:
        raise NotImplementedError

    def finish(self) -> None:
        raise NotImplementedError

    def is_partly_done(self) -> bool:
        job_id, state, _ = self.user.list_jobs()[-1]
        sql = "SELECT coalesce(sum(length(outcomes)), 0) FROM letters_ledgerpage WHERE job_id = ?"
        return state == "running" and 0 < self._warren.query_database(sql, job_id)[0][0] < len(self.numbers)

    def count_archived(self) -> int:
        sql = "SELECT count(*) FROM letters_inboxletter WHERE vhost = ? AND place = 'here'"
        return self._warren.query_database(sql, self.vhost)[0][0]

    def _collect(self) -> None:
        self.user.start_collecting()
        wait_until(lambda: self.count_archived() == len(self.numbers), WAIT_S, "all messages are collected")
        self._wait_until_collected()

    def _wait_until_collected(self) -> None:
        def is_collected() -> bool:
            time.sleep(0.5)
            sql = "SELECT interruptions FROM auto_scans_collectedqueue WHERE vhost = ?"
            return self._warren.query_database(sql, self.vhost) == [(0,)] and self.queues.count_dead_letters() == (0, 0)

        wait_until(is_collected, WAIT_S, "the queue is empty")

    def _require(self, expected: dict[str, Collection[int]], received: Counter[int] | None = None) -> None:
        """Take the census, which empties the queues. `received` is what the consumer has taken already."""
        if self.user.rule_id:
            self._wait_until_collected()
            self.user.stop_collecting()
        self._warren.end_watches(self.vhost)
        wait_until(lambda: not self.queues.count_dead_letters()[1], WAIT_S, "Warren stops reading")
        found = defaultdict(Counter, {queue: self.queues.consume(queue) for queue in (WORK, DEAD)})
        found[WORK].update(received)
        in_doubt = self.user.in_doubt.copy()
        for content in read_stored_content(self._warren, self.vhost):
            number = identify(pika.BasicProperties().decode(content.properties), content.body)
            found[content.place][number] += 1
            in_doubt[number] += content.is_in_doubt
        self.totals["messages"] = len(self.numbers)
        self.totals["over the delivery limit"] = self.queues.over_limit
        self.totals["in doubt"] = in_doubt.total()
        self.totals["safety copies"] = found[SAFETY_COPIES].total()
        faults = list_faults(expected, found, in_doubt)
        assert not faults, f"{'; '.join(faults)}. {dict(self.totals)}"

    def _put_back_all_copies(self) -> None:
        for job_id, *_ in self.user.list_jobs():
            if self._warren.call_api("GET", f"replays/{job_id}/undo")["copies"]:
                self.user.put_back(job_id)
                self.user.finish_job()


class Collect(Operation):
    numbers = _LONG

    def start(self) -> None:
        self.user.start_collecting()

    def is_partly_done(self) -> bool:
        return 0 < self.count_archived() < len(self.numbers)

    def finish(self) -> None:
        self._require({ARCHIVE: self.numbers})
        contents = read_stored_content(self._warren, self.vhost)
        assert len({one.body for one in contents if b"delivery_limit" in one.properties}) == self.queues.over_limit > 0


class StopAndPutBack(Operation):
    def prepare(self) -> None:
        super().prepare()
        self._collect()

    def start(self) -> None:
        self.user.stop_collecting(put_back=True)

    def finish(self) -> None:
        self.user.finish_job()
        self._require({DEAD: self.numbers})


class DeleteFromQueue(Operation):
    """The messages that it must leave include some that are over their delivery limit."""

    numbers = _LONG

    def start(self) -> None:
        self.user.delete(header="parity", header_value="even")

    def finish(self) -> None:
        self.user.finish_job()
        self._require({UNDO: self.numbers[::2], DEAD: self.numbers[1::2]})
        self._put_back_all_copies()
        self._require({DEAD: self.numbers[::2]})


class DeleteFromArchive(Operation):
    numbers = range(1000)
    uses_broker = False

    def prepare(self) -> None:
        super().prepare()
        self._collect()

    def start(self) -> None:
        self.user.delete(archived="1", rate="8")

    def finish(self) -> None:
        """Once the slow job has continued, cancel it and delete the rest."""
        left = self.count_archived()
        if left > 100:
            wait_until(lambda: self.user.resume_if_paused() or self.count_archived() < left, WAIT_S, "it continues")
            self.user.cancel_job()
            self.user.delete(archived="1")
        self.user.finish_job()
        self._require({UNDO: self.numbers})
        self._put_back_all_copies()
        self._require({ARCHIVE: self.numbers})


class PutBackInQueue(Operation):
    def prepare(self) -> None:
        super().prepare()
        self.user.delete()
        self.user.finish_job()

    def start(self) -> None:
        self.user.put_back(self.user.job_id)

    def finish(self) -> None:
        self.user.finish_job()
        self._require({DEAD: self.numbers})


class PutBackInArchive(Operation):
    numbers = range(2000)
    uses_broker = False

    def prepare(self) -> None:
        super().prepare()
        self._collect()
        self.user.delete(archived="1")
        self.user.finish_job()

    def start(self) -> None:
        self.user.put_back(self.user.job_id)

    def finish(self) -> None:
        self.user.finish_job()
        self._require({ARCHIVE: self.numbers})


class ReplayFromQueue(Operation):
    def start(self) -> None:
        self.user.replay()

    def finish(self) -> None:
        self.user.finish_job()
        self._require({WORK: self.numbers, UNDO: self.numbers})


class ReplayCollected(Operation):
    """A fifth of the messages fail again, and must return to the archive."""

    def prepare(self) -> None:
        super().prepare()
        self._collect()

    def start(self) -> None:
        self.user.replay(inbox=True)

    def finish(self) -> None:
        self.user.finish_job()
        failing = self.numbers[::5]
        received = self.queues.consume(WORK, failing)
        rejected = sum(received[number] for number in failing)
        wait_until(lambda: self.count_archived() >= rejected, WAIT_S, "the failures are collected")
        self._require({WORK: self.numbers, UNDO: self.numbers, ARCHIVE: failing}, received)


class ReplayAgain(Operation):
    def prepare(self) -> None:
        super().prepare()
        self.user.replay()
        self.user.finish_job()
        self._require({WORK: self.numbers, UNDO: self.numbers})

    def start(self) -> None:
        self.user.replay(undo_of=self.user.job_id)

    def finish(self) -> None:
        self.user.finish_job()
        self._require({WORK: self.numbers, UNDO: self.numbers})


# Nothing can slow down the last one, so it starts just before the fault.
OPERATIONS = (
    Collect,
    StopAndPutBack,
    DeleteFromQueue,
    PutBackInQueue,
    ReplayFromQueue,
    ReplayCollected,
    ReplayAgain,
    DeleteFromArchive,
    PutBackInArchive,
)
