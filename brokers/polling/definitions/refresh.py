"""Refreshes one broker's definitions and stores the changes.

Refreshes run separately from metric polls, so a slow refresh never delays a poll. Changes are written in small
transactions so that polls don't have to wait for the database.
"""

import logging
import time
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import batched

import msgspec
from django.db import DatabaseError

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.jobs.periodic.parts import record_failure
from brokers.metrics.consumer_states.pace_store import get_broker_paces
from brokers.metrics.exits.counts import is_expiring
from brokers.metrics.lag.time_lag_tracker import estimate_message_ages_by_queue
from brokers.metrics.series import store
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.signals import definitions_fetched
from brokers.polling.claims import PollType, is_claim_valid, match_broker, release_claim
from brokers.polling.definitions.clients import Client
from brokers.polling.definitions.dead_letter_overrides import load_broker_overrides
from brokers.polling.definitions.fetch import BrokerDefinitions, fetch_definitions
from brokers.polling.definitions.object_details import ReportedObjects, convert_definitions_to_object_details
from brokers.polling.definitions.stream_positions import list_tapped_streams, update_stream_positions
from brokers.polling.fetching import same_cluster
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.pacing.poll_schedule import compute_definitions_interval_ms, compute_poll_interval_multiplier
from brokers.polling.responses import channels, streams
from brokers.polling.responses.costs import PollCosts, RequestCost
from brokers.polling.responses.management_metrics import build_node_reports
from brokers.polling.snapshot.labels import count_polled_objects, get_label_cache
from brokers.rabbitmq.errors import BrokerError
from brokers.registry import slots
from brokers.registry.connections import get_http_clients as clients_of
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject, ObjectIndex, ObjectName

logger = logging.getLogger(__name__)

# An unpaginated list is complete, but the broker may have cached it for this long.
_CACHED_MS = 60_000
_KINDS = (Kind.NODE, Kind.VHOST, Kind.EXCHANGE, Kind.QUEUE)
# A client sends its properties once, when it connects.
_connections: BrokerCache[Mapping[str, Client]] = BrokerCache()


class _ClaimLostError(Exception):
    """This worker no longer holds the claim on the broker, or the broker was edited."""


def refresh_definitions(broker_id: int, token: str) -> PollOutcome:
    """Refresh the definitions of a broker that this worker has claimed. Errors are saved in PollState."""
    broker = Broker.objects.filter(id=broker_id).first()
    if broker is None or not is_claim_valid(broker_id, token, clock.now_ms(), PollType.DEFINITIONS):
        return PollOutcome.LOST
    began_ms = clock.now_ms()
    try:
        return _fetch_and_store_definitions(broker, token, began_ms)
    except _ClaimLostError:
        return PollOutcome.LOST
    except BrokerError as error:
        return _record_failure(broker, token, began_ms, error.detail, getattr(error, "measures", ()))
    except DecryptionError as error:
        return _record_failure(broker, token, began_ms, str(error))
    except DatabaseError as error:
        # Nothing can be written now. The claim will expire, and the next refresh will catch up.
        logger.error("Broker %s: its definitions could not be stored: %s", broker_id, error)
        record_failure(error)
        return PollOutcome.LOST
    except Exception as error:
        logger.exception("Broker %s: reading definitions failed with an internal error", broker_id)
        record_failure(error)
        detail = f"Reading definitions failed with an internal error ({type(error).__name__}). See the worker's log."
        return _record_failure(broker, token, began_ms, detail)


def _fetch_and_store_definitions(broker: Broker, token: str, began_ms: int) -> PollOutcome:
    cpu_started = time.thread_time()
    declared = fetch_definitions(clients_of(broker), known_connections=_connections.get(broker.id))
    _connections[broker.id] = declared.connections
    nodes = build_node_reports(declared.nodes) or ()
    state = PollState.objects.filter(broker_id=broker.id).first()
    if state is not None:
        same_cluster.raise_if_different_cluster_responds(broker, state, nodes, began_ms)
    # Metric polls have usually loaded the objects already.
    directory = get_label_cache(broker.id).directory.copy()
    directory.refresh()
    declarations = convert_definitions_to_object_details(
        declared,
        _index_objects_by_name(directory),
        load_broker_overrides(broker),
        get_broker_paces(broker.id, began_ms) if declared.stuck else None,
        partial(is_expiring, broker.id, began_ms),
    )
    _raise_if_claim_lost(broker, token)
    _register_new_objects(broker, declarations, directory, began_ms)
    changed = _store_changes(broker, token, declarations, directory, began_ms)
    publishers = channels.summarize_publishers(
        declared.channels, began_ms, declared.channels_missing, declared.client_names_by_connection
    )
    ended_ms = clock.now_ms()
    cost = PollCosts(
        calls=tuple(declared.measures),
        began_ms=began_ms,
        cpu_s=time.thread_time() - cpu_started,
        answer_to_row_ms=None,
        rows={str(kind): len(details) for kind, details in declarations.details.items()} | {"changed": changed},
        complete=not declarations.remarks,
    )
    outcome = _finish_refresh(
        broker,
        token,
        definitions_ms=ended_ms,
        definitions_due_ms=ended_ms + _get_refresh_interval_ms(broker, directory),
        definitions_error=" ".join(declarations.remarks),
        definitions_measures=msgspec.json.encode(cost),
        publishers=msgspec.json.encode(publishers),
        stream_readers=msgspec.json.encode(_summarize_stream_consumers(declared, directory, state)),
    )
    if outcome is PollOutcome.STORED:
        definitions_fetched.send_robust(None, broker=broker, definitions=declared, began_ms=began_ms)
    return outcome


def _get_refresh_interval_ms(broker: Broker, directory: ObjectIndex) -> int:
    return compute_definitions_interval_ms(
        count_polled_objects(directory), compute_poll_interval_multiplier(broker.budget_percent, broker.budget_kb_s)
    )


def _summarize_stream_consumers(
    declared: BrokerDefinitions, directory: ObjectIndex, state: PollState | None
) -> streams.StreamReaderSummary:
    at_ms = clock.now_ms()

    def estimate_message_ages(behind: Sequence[tuple[str, str, int]]) -> list[tuple[float, bool] | None]:
        slots_of = [directory.get_object_id(Kind.QUEUE, vhost, name) for vhost, name, _ in behind]
        by_slot = [(slot, many) for slot, (_, _, many) in zip(slots_of, behind, strict=True) if slot is not None]
        slot_ages = iter(estimate_message_ages_by_queue(directory.broker_id, by_slot, at_ms))
        return [None if slot is None else next(slot_ages) for slot in slots_of]

    has_streams = None if declared.queues is None else any(queue.type == "stream" for queue in declared.queues)
    summary = streams.summarize_stream_consumers(
        declared.stream_consumers, at_ms, estimate_message_ages, declared.streams_missing, streams=has_streams
    )
    before = streams.decode_stream_consumers(state.stream_readers if state else b"").positions
    positions = update_stream_positions(before, declared, directory, at_ms)
    return msgspec.structs.replace(summary, positions=positions, tapped=list_tapped_streams(declared, directory))


def _register_new_objects(broker: Broker, declarations: ReportedObjects, directory: ObjectIndex, now: int) -> None:
    """Assign an ID to each object that is seen for the first time."""
    fresh, left_out = False, 0
    for kind in _KINDS:
        by_name = directory.by_name.get(kind, {})
        names = [name for name in declarations.details.get(kind, {}) if name not in by_name]
        kept = list(filter(slots.is_storable_name, names))
        left_out += len(names) - len(kept)
        if kept:
            slots.assign_object_ids(broker, kind, kept, now)
            fresh = True
    if left_out:
        single = left_out == 1
        what = "One object has a name that is" if single else f"{left_out:,} objects have names that are"
        declarations.remarks.append(f"{what} too long to store, and {'is' if single else 'are'} not monitored.")
    if fresh:
        directory.refresh()


def _store_changes(broker: Broker, token: str, declarations: ReportedObjects, directory: ObjectIndex, now: int) -> int:
    """Save the objects that were modified, deleted or recreated, and return the number of rows changed."""
    newest = _load_latest_snapshot(broker.id)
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
            elif registered.gone_ms is None and declarations.was_deleted(kind, name):
                listed = not declarations.paged and registered.first_seen_ms < now - _CACHED_MS
                if (
                    listed
                    or (kind is Kind.QUEUE and declarations.is_vhost_deleted(name))
                    or not _has_current_metrics(newest, kind, slot)
                ):
                    gone[slot] = now
        for batch in batched(sorted(gone), slots.BATCH, strict=False):
            _raise_if_claim_lost(broker, token)
            changed += slots.save_object_details_and_deletions(
                broker,
                kind,
                {slot: details[slot] for slot in batch if slot in details},
                {slot: gone[slot] for slot in batch},
            )
    return changed


def _has_current_metrics(newest: Snapshot | None, kind: Kind, slot: int) -> bool:
    """Return whether the object is a queue whose metrics prove that it exists. A paginated list can skip a queue."""
    return newest is not None and kind is Kind.QUEUE and newest.table(kind).value(slot, "ready") >= 0


def _load_latest_snapshot(broker_id: int) -> Snapshot | None:
    newest = store.get_latest_snapshot_id(broker_id)
    try:
        return store.load_snapshot(newest) if newest is not None else None
    except CorruptSnapshotError:
        return None


def _index_objects_by_name(directory: ObjectIndex) -> Mapping[Kind, Mapping[ObjectName, KnownObject]]:
    return {
        Kind(kind): {ObjectName(entry.vhost, entry.name): entry for entry in objects.values()}
        for kind, objects in directory.by_slot.items()
    }


def _raise_if_claim_lost(broker: Broker, token: str) -> None:
    """An edit also counts as a lost claim, because the broker's URL may have changed since the fetch."""
    revision = Broker.objects.filter(id=broker.id).values_list("revision", flat=True).first()
    if revision != broker.revision or not is_claim_valid(broker.id, token, clock.now_ms(), PollType.DEFINITIONS):
        raise _ClaimLostError


def _finish_refresh(broker: Broker, token: str, **fields: object) -> PollOutcome:
    """Save the result and release the claim in one UPDATE. If this worker has lost its claim, nothing is saved."""
    claimed = PollState.objects.filter(
        match_broker(broker.id, revision=broker.revision),
        definitions_claim=token,
        definitions_claimed_until_ms__gt=clock.now_ms(),
    )
    if not claimed.update(definitions_claim="", definitions_claimed_until_ms=0, **fields):
        release_claim(broker.id, token, PollType.DEFINITIONS)
        return PollOutcome.LOST
    return PollOutcome.STORED


def _record_failure(
    broker: Broker, token: str, began_ms: int, detail: str, calls: tuple[RequestCost, ...] | list[RequestCost] = ()
) -> PollOutcome:
    """Also save the costs of the requests, because even failed requests put load on the broker."""
    cost = PollCosts(calls=tuple(calls), began_ms=began_ms, complete=False)
    ended = _finish_refresh(
        broker,
        token,
        definitions_due_ms=clock.now_ms() + _get_refresh_interval_ms(broker, get_label_cache(broker.id).directory),
        definitions_error=detail,
        definitions_measures=msgspec.json.encode(cost),
    )
    return PollOutcome.FAILED if ended is PollOutcome.STORED else ended
