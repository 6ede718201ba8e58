"""One reading of one broker's definitions: ask, compute, store what changed. The edge around the pure parts.

It runs apart from ticks, with a claim of its own, so that a long list never delays a tick; what it writes, it
writes in small transactions, so that no tick waits for the database.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import TypeVar

from django.db import DatabaseError

from brokers.collect.answers import channels, costs, streams
from brokers.collect.answers.costs import CallMeasure, TickMeasures
from brokers.collect.asking import same_cluster
from brokers.collect.claims import PollType, holds, release
from brokers.collect.definitions.ask import BrokerDefinitions, read
from brokers.collect.definitions.facts import Declarations, declarations_of
from brokers.collect.frame.labels import cache_of, objects_in
from brokers.collect.models import PollState
from brokers.collect.outcome import PollOutcome
from brokers.collect.pacing.poll_schedule import definitions_every_ms, stretch
from brokers.lag.time_lag_tracker import ages_of
from brokers.leases import now_ms
from brokers.rabbitmq.errors import BrokerError
from brokers.registry import slots
from brokers.registry.connections import http_clients as clients_of
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from brokers.registry.slots import Directory, KnownObject, ObjectName
from brokers.series import store
from brokers.series.codec import CorruptSnapshotError, Frame
from brokers.series.metrics import Kind

logger = logging.getLogger(__name__)
T = TypeVar("T")

# A list that came in one answer has all that was there; but the broker may have made it so long ago.
_CACHED_MS = 60_000
_KINDS = (Kind.NODE, Kind.VHOST, Kind.EXCHANGE, Kind.QUEUE)


class _LostError(Exception):
    """The claim does not hold any more, or the broker was edited."""


def read_definitions(broker_id: int, token: str) -> PollOutcome:
    """Read one broker's definitions under a claim, and turn whatever fails into a sentence in its PollState."""
    broker = Broker.objects.filter(id=broker_id).first()
    if broker is None or not holds(broker_id, token, now_ms(), PollType.DEFINITIONS):
        return PollOutcome.LOST
    began_ms = now_ms()
    try:
        return _read(broker, token, began_ms)
    except _LostError:
        return PollOutcome.LOST
    except BrokerError as error:
        return _fail(broker, token, began_ms, error.sentence, getattr(error, "measures", ()))
    except SealedError as error:
        return _fail(broker, token, began_ms, str(error))
    except DatabaseError as error:
        # No row can be written now: the claim ends by itself, and the next reading finds what is missing.
        logger.error("Broker %s: its definitions could not be stored: %s", broker_id, error)
        return PollOutcome.LOST
    except Exception as error:
        logger.exception("Broker %s: reading definitions failed with an internal error", broker_id)
        sentence = f"Reading definitions failed with an internal error ({type(error).__name__}). See the worker's log."
        return _fail(broker, token, began_ms, sentence)


def _read(broker: Broker, token: str, began_ms: int) -> PollOutcome:
    cpu_started = time.thread_time()
    declared = read(clients_of(broker))
    uptimes = {node.name: math.nan if node.uptime is None else node.uptime for node in declared.nodes or ()}
    state = PollState.objects.filter(broker_id=broker.id).first()
    if state is not None:
        same_cluster.check(broker, state, uptimes, began_ms)
    # A tick mostly knows the objects already.
    directory = cache_of(broker.id).directory.copy()
    directory.refresh()
    declarations = declarations_of(declared, _known(directory))
    _check(broker, token)
    _give_slots(broker, declarations, directory, began_ms)
    changed = _store(broker, token, declarations, directory, began_ms)
    publishers = channels.publishers(declared.channels, began_ms, declared.channels_missing, declared.clients)
    ended_ms = now_ms()
    cost = TickMeasures(
        calls=tuple(declared.measures),
        began_ms=began_ms,
        cpu_s=time.thread_time() - cpu_started,
        answer_to_row_ms=None,
        rows={str(kind): len(details) for kind, details in declarations.details.items()} | {"changed": changed},
        complete=not declarations.remarks,
    )
    return _end(
        broker,
        token,
        definitions_ms=ended_ms,
        definitions_due_ms=ended_ms + _every_ms(broker, directory),
        definitions_error=" ".join(declarations.remarks),
        definitions_measures=costs.encode(cost),
        publishers=channels.encode(publishers),
        stream_readers=streams.encode(_readers(declared, directory)),
    )


def _every_ms(broker: Broker, directory: Directory) -> int:
    """Return how often definitions are read."""
    return definitions_every_ms(objects_in(directory), stretch(broker.budget_percent, broker.budget_kb_s))


def _readers(declared: BrokerDefinitions, directory: Directory) -> streams.Readers:
    at_ms = now_ms()

    def ages(behind: Sequence[tuple[str, str, int]]) -> list[tuple[float, bool] | None]:
        slots_of = [directory.slot(Kind.QUEUE, vhost, name) for vhost, name, _ in behind]
        by_slot = [(slot, many) for slot, (_, _, many) in zip(slots_of, behind, strict=True) if slot is not None]
        slot_ages = iter(ages_of(directory.broker_id, by_slot, at_ms))
        return [None if slot is None else next(slot_ages) for slot in slots_of]

    has_streams = None if declared.queues is None else any(queue.type == "stream" for queue in declared.queues)
    return streams.readers(declared.stream_consumers, at_ms, ages, declared.streams_missing, streams=has_streams)


def _give_slots(broker: Broker, declarations: Declarations, directory: Directory, now: int) -> None:
    """Assign slots to names that were never seen before."""
    fresh, left_out = False, 0
    for kind in _KINDS:
        by_name = directory.by_name.get(kind, {})
        names = [name for name in declarations.details.get(kind, {}) if name not in by_name]
        kept = list(filter(slots.fits, names))
        left_out += len(names) - len(kept)
        if kept:
            slots.assign(broker, kind, kept, now)
            fresh = True
    if left_out:
        single = left_out == 1
        what = "One object has a name that is" if single else f"{left_out:,} objects have names that are"
        declarations.remarks.append(f"{what} too long to store, and {'is' if single else 'are'} not monitored.")
    if fresh:
        directory.refresh()


def _store(broker: Broker, token: str, declarations: Declarations, directory: Directory, now: int) -> int:
    """Write the details that changed and mark what is gone and what is back; return how many rows changed."""
    newest = _newest(broker.id)
    changed = 0
    for kind in _KINDS:
        details: dict[int, bytes] = {}
        gone: dict[int, int | None] = {}
        for slot, registered in directory.by_slot.get(kind, {}).items():
            name = ObjectName(registered.vhost, registered.name)
            detail = declarations.details.get(kind, {}).get(name)
            if detail is not None:
                if detail != registered.detail or registered.gone_ms is not None:
                    details[slot], gone[slot] = detail, None
            elif registered.gone_ms is None and declarations.departed(kind, name):
                listed = not declarations.paged and registered.first_seen_ms < now - _CACHED_MS
                if listed or (kind is Kind.QUEUE and declarations.homeless(name)) or not _counted(newest, kind, slot):
                    gone[slot] = now
        for batch in _batches(sorted(gone)):
            _check(broker, token)
            changed += slots.describe(
                broker,
                kind,
                {slot: details[slot] for slot in batch if slot in details},
                {slot: gone[slot] for slot in batch},
            )
    return changed


def _counted(newest: Frame | None, kind: Kind, slot: int) -> bool:
    """Tell whether the newest snapshot has figures of an object that the list does not have.

    Pages of a list move while it is read, so that it can lack a queue that is there all the time.
    """
    return newest is not None and kind is Kind.QUEUE and newest.table(kind).value(slot, "ready") >= 0


def _newest(broker_id: int) -> Frame | None:
    newest = store.latest_id(broker_id)
    try:
        return store.load(newest) if newest is not None else None
    except CorruptSnapshotError:
        return None


def _known(directory: Directory) -> Mapping[Kind, Mapping[ObjectName, KnownObject]]:
    return {
        Kind(kind): {ObjectName(entry.vhost, entry.name): entry for entry in objects.values()}
        for kind, objects in directory.by_slot.items()
    }


def _batches(items: list[T]) -> Iterator[list[T]]:
    for first in range(0, len(items), slots.BATCH):
        yield items[first : first + slots.BATCH]


def _check(broker: Broker, token: str) -> None:
    """Raise _LostError where the claim is lost, or the broker was edited: what yesterday's address told is not kept."""
    revision = Broker.objects.filter(id=broker.id).values_list("revision", flat=True).first()
    if revision != broker.revision or not holds(broker.id, token, now_ms(), PollType.DEFINITIONS):
        raise _LostError


def _end(broker: Broker, token: str, **fields: object) -> PollOutcome:
    """Write how it went and end the claim in one statement, where the claim still holds."""
    claimed = PollState.objects.filter(
        broker_id=broker.id,
        broker__revision=broker.revision,
        definitions_claim=token,
        definitions_claimed_until_ms__gt=now_ms(),
    )
    if not claimed.update(definitions_claim="", definitions_claimed_until_ms=0, **fields):
        release(broker.id, token, PollType.DEFINITIONS)
        return PollOutcome.LOST
    return PollOutcome.STORED


def _fail(
    broker: Broker, token: str, began_ms: int, sentence: str, calls: tuple[CallMeasure, ...] | list[CallMeasure] = ()
) -> PollOutcome:
    """Note why a reading brought nothing. What was waited for in vain kept the broker busy all the same."""
    cost = TickMeasures(calls=tuple(calls), began_ms=began_ms, complete=False)
    ended = _end(
        broker,
        token,
        definitions_due_ms=now_ms() + _every_ms(broker, cache_of(broker.id).directory),
        definitions_error=sentence,
        definitions_measures=costs.encode(cost),
    )
    return PollOutcome.FAILED if ended is PollOutcome.STORED else ended
