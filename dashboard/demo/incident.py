"""Stages an incident in the demo shop.

A policy change and a faulty deployment stall the payments.capture queue until the deployment is rolled back. The
effects are real: the changes are made with Warren's normal actions, and the consumers reconnect and slow down.
"""

import logging
from collections.abc import Callable
from dataclasses import replace
from itertools import chain, cycle
from pathlib import Path
from typing import Final

from django.db import DatabaseError, connections
from django.http import Http404

from brokers.core import clock
from brokers.messages.followed.collected import is_collected
from brokers.messages.followed.models import FollowMode
from brokers.metrics.series.models import Snapshot
from brokers.polling.models import PollState
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.audit import ActionRefusedError, Actor, get_startup_actor
from dashboard.accounts.models import AuditEntry
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.demo import captures
from dashboard.demo.history import extend_history_to_first_poll
from dashboard.demo.mail import start_mail_server
from dashboard.demo.seed import BROKER_NAME
from dashboard.demo.topology import CAPTURE_POLICY, COLLECTED_QUEUE, SHOP
from dashboard.messages.actions import auto_scans
from dashboard.operations.actions import operations
from dashboard.timeline.actions import add_note as add_annotation
from dashboard.timeline.annotations.document import NoteDocument

_LEO: Final = replace(get_startup_actor(), who="leo (demo)")
_MAYA: Final = replace(get_startup_actor(), who="maya (demo)")
_ATTEMPTS: Final = 5
_PATIENCE_S: Final = 180
Step = Callable[[Broker, Path], object]

logger = logging.getLogger(__name__)


def run(folder: Path) -> None:
    """Repeat the faulty deployment every hour. The policy changes only once, because a visitor may have undone that."""
    start_mail_server()
    # Each pause begins when the previous step has finished, so that a slow machine tells the same story.
    for pause_s, step in chain(_OPENING, cycle(_DEPLOY)):
        connections.close_all()
        clock.sleep(pause_s)
        _run_step(step, folder)


def _run_step(step: Step, folder: Path) -> None:
    for attempts_left in reversed(range(_ATTEMPTS)):
        try:
            step(Broker.objects.get(name=BROKER_NAME), folder)
        except (ActionRefusedError, Broker.DoesNotExist, DatabaseError, Http404) as error:
            if attempts_left:
                connections.close_all()
                clock.sleep(3)
            else:
                # A visitor may have deleted or paused what the step needs.
                logger.warning("Skipped a step of the demo incident: %s", error)
        else:
            return


def _wait_for_definitions(broker: Broker, _folder: Path) -> None:
    """Have Warren read the policies and consumer versions now, so that it can detect the next change."""
    state, since_ms = PollState.objects.filter(broker=broker), clock.now_ms()
    state.update(definitions_due_ms=0)
    _wait_until(state.filter(definitions_ms__gte=since_ms).exists)


def _complete_history(broker: Broker, _folder: Path) -> None:
    _wait_until(Snapshot.objects.filter(broker=broker).exists)
    extend_history_to_first_poll(broker)


def _wait_until(condition: Callable[[], bool]) -> None:
    deadline = clock.monotonic() + _PATIENCE_S
    while not condition():
        if clock.monotonic() > deadline:
            logger.warning("%s was not polled for %d s. The demo incident continues anyway.", BROKER_NAME, _PATIENCE_S)
            return
        clock.sleep(0.5)


def _start_collecting(broker: Broker, _folder: Path) -> None:
    """Collect the incident's dead letters, unless a visitor has stopped that."""
    if is_collected(broker.pk, SHOP, COLLECTED_QUEUE):
        return
    if not AuditEntry.objects.filter(action="collecting.stop", subject=COLLECTED_QUEUE).exists():
        rule = auto_scans.load_rule(broker, SHOP, NameSelection((COLLECTED_QUEUE,)))
        rule.mode = FollowMode.COLLECT
        auto_scans.save_rule(_MAYA, rule, [(SHOP, COLLECTED_QUEUE)], allow_policy=True)


def _change_policy(broker: Broker, _folder: Path) -> None:
    values = {"vhost": SHOP, "name": CAPTURE_POLICY, "definition": {"delivery-limit": 10}}
    operations.run(_LEO, broker, OPERATIONS["policy.set"], values, NO_CONSENT)


def _deploy_faulty_version(broker: Broker, folder: Path) -> None:
    _add_note(_LEO, broker, Annotation.Kind.DEPLOY, f"{captures.APP} {captures.BAD_VERSION}")
    captures.deploy_version(folder, captures.BAD_VERSION)


def _roll_back_deploy(broker: Broker, folder: Path) -> None:
    captures.deploy_version(folder, captures.GOOD_VERSION)
    _add_note(_MAYA, broker, Annotation.Kind.ROLLBACK, f"{captures.APP} to {captures.GOOD_VERSION}")


def _add_note(actor: Actor, broker: Broker, kind: str, text: str) -> None:
    add_annotation(actor, NoteDocument(kind, text, clock.now_ms(), None, broker.pk, SHOP, f"{captures.QUEUE}*"))


# The seconds to pause before each step.
_OPENING: Final[tuple[tuple[int, Step], ...]] = (
    (0, _complete_history),
    (12, _wait_for_definitions),
    (0, _start_collecting),
    (5, _change_policy),
    (35, _deploy_faulty_version),
)
_DEPLOY: Final[tuple[tuple[int, Step], ...]] = (
    (15, _wait_for_definitions),
    (645, _roll_back_deploy),
    (15, _wait_for_definitions),
    (2925, _deploy_faulty_version),
)
