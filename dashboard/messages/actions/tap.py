"""Runs a live tap for one user, with its permission checks and audit entry. Pages, the API and commands share it."""

import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from django.db import connections

from brokers.core import clock
from brokers.core.leases import Lease
from brokers.core.text.formats import format_duration
from brokers.core.units.plurals import format_message_count
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.errors import TapError
from brokers.messages.tap import DEFAULT_DURATION_S
from brokers.messages.tap.buffer import TapBuffer
from brokers.messages.tap.firehose import TapTarget
from brokers.messages.tap.plan import TapPlan, build_plan
from brokers.messages.tap.running import Tap
from brokers.messages.tap.slots import LEASE_MS, acquire_slot
from brokers.messages.tap.source import TapSource, require_taps_enabled
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor
from dashboard.accounts.guards import RefusedError, require_permission
from dashboard.accounts.rights import Permission, Rights
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.reveal import authorize_reveal

_ACCESS_INTERVAL_S: Final = 0.5

logger = logging.getLogger(__name__)
_running: set[TapSession] = set()


@dataclass(frozen=True, slots=True)
class TapRequest:
    """`reveal` is the user's reason for seeing masked values, if any."""

    broker: Broker
    target: TapTarget
    duration_s: float = DEFAULT_DURATION_S
    reveal: str = ""


def preview_tap(rights: Rights, broker: Broker, target: TapTarget) -> TapPlan:
    """Describe a tap without changing the broker. Raises RefusedError, and ActionRefusedError for a broker error."""
    require_permission(rights, Permission.PEEK, broker, target.vhost, target.queue)
    try:
        with convert_broker_errors(rights, broker):
            return build_plan(TapSource(broker, target))
    except TapError as error:
        return TapPlan(can_start=False, summary=error.detail)


def stop_all_taps() -> None:
    """Stop this process's taps, because it is about to exit."""
    for session in _running.copy():
        session.error = TapError("Warren is shutting down.")
        session.stop(str(session.error))


class TapSession:
    """A tap in its own thread, so that it ends on time even if nobody reads it.

    `reload_rights` returns the actor's current permissions. `error` is set if the tap was refused or ended early.
    """

    def __init__(self, actor: Actor, request: TapRequest, reload_rights: Callable[[], Rights]) -> None:
        self.request = request
        self.buffer = TapBuffer()
        self.tap: Tap | None = None
        self.end_reason = ""
        self.error: Exception | None = None
        self.ended = threading.Event()
        self.ends_at = clock.monotonic() + request.duration_s
        self._actor = actor
        self._reload_rights = reload_rights
        self._is_revealed = False
        self._is_revoked = False
        self._access_checked_at = clock.monotonic()
        self._stopping = threading.Event()

    @property
    def has_started(self) -> bool:
        return self.tap is not None and self.tap.has_started

    def describe(self) -> TapPlan | None:
        """Return what the tap shows at present, or None before it has a source."""
        if self.tap is None:
            return None
        nodes = self.tap.firehose.nodes if self.tap.firehose else ()
        may_name_nodes = self._actor.rights.can_see_whole_broker(self.request.broker.pk)
        return build_plan(self.tap.source, nodes, may_name_nodes=may_name_nodes)

    def start(self) -> None:
        _running.add(self)
        threading.Thread(target=self._run, name="tap session", daemon=True).start()

    def stop(self, reason: str = "Stopped.") -> None:
        """Return at once. `ended` is set when the tap is gone from the broker."""
        self.end_reason = self.end_reason or reason
        self._stopping.set()

    def has_access(self) -> bool:
        if not self._is_revoked and clock.monotonic() - self._access_checked_at >= _ACCESS_INTERVAL_S:
            rights = self._reload_rights()
            scope = self.request.broker.pk, self.request.target.vhost, self.request.target.queue
            needed = (Permission.PEEK, Permission.REVEAL) if self._is_revealed else (Permission.PEEK,)
            if not all(rights.has_permission(permission, *scope) for permission in needed):
                self._is_revoked = True
            self._access_checked_at = clock.monotonic()
        return not self._is_revoked

    def load_reader(self) -> ContentReader:
        reader = load_content_reader(self.request.target.name)
        return reader.without_masking() if self._is_revealed else reader

    def _run(self) -> None:
        try:
            with convert_broker_errors(self._actor.rights, self.request.broker):
                self._run_audited()
        except (ActionRefusedError, RefusedError, TapError) as error:
            self.error = error
            self.end_reason = str(error)
        except Exception as error:
            logger.exception("A live tap failed.")
            self.error = error
            self.end_reason = "The tap failed. See Warren’s log for details."
        finally:
            _running.discard(self)
            self.ended.set()
            connections.close_all()

    def _run_audited(self) -> None:
        target = self.request.target
        broker = self.request.broker
        intent = {"kind": target.kind}
        with act_on_queue(
            self._actor, "letters.tap", Permission.PEEK, broker, target.vhost, target.queue, intent, subject=target.name
        ) as done:
            try:
                self.tap = self._prepare_tap()
                slot = acquire_slot(broker)
                try:
                    with self.tap:
                        self._supervise(slot)
                finally:
                    slot.release()
            except (TapError, BrokerError) as error:
                if self.has_started:
                    done.add_details(received=self.buffer.received)
                    # A node that is shutting down first looks like one without the management plugin.
                    if isinstance(error, BrokerError) and error.kind is ErrorKind.PLUGIN_OFF:
                        raise TapError(f"Lost the connection to {broker.name}.") from error
                elif isinstance(error, TapError):
                    raise ActionRefusedError(error.detail) from error
                raise
            done.detail = f"Received {format_message_count(self.buffer.received)}. {self.end_reason}"

    def _prepare_tap(self) -> Tap:
        broker = self.request.broker
        target = self.request.target
        source = TapSource(broker, target)
        plan = build_plan(source)
        if not plan.can_start:
            raise TapError(plan.refusal)
        if self.request.reveal.strip() and self.load_reader().has_masking_rules:
            authorize_reveal(self._actor, broker, target.vhost, target.name, self.request.reveal, scope="live tap")
            self._is_revealed = True
        return Tap(source, get_amqp_address(broker, target.vhost, source.node), self.buffer, self._stopping)

    def _supervise(self, slot: Lease) -> None:
        renewed_at = 0.0
        while not self._stopping.wait(0.1):
            now = clock.monotonic()
            if not self.has_access():
                raise TapError("The permission to watch these messages was revoked, or the session ended.")
            if not self.has_started:
                self.ends_at = now + self.request.duration_s
            elif now >= self.ends_at:
                self.stop(f"Reached the time limit of {format_duration(self.request.duration_s)}.")
            if now - renewed_at > LEASE_MS / 4000:
                renewed_at = now
                require_taps_enabled(self.request.broker)
                if not slot.renew():
                    raise TapError("The broker was removed from Warren, or another tap took this one’s place.")
