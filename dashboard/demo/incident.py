"""Stages an incident in the demo shop.

A policy change and a faulty deployment stall the payments.capture queue until the deployment is rolled back. The
effects are real: the changes are made with Warren's normal actions, and the consumers reconnect and slow down.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from django.db import DatabaseError, connections
from django.http import Http404

from brokers import clock
from brokers.collect.models import PollState
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, get_startup_actor
from dashboard.actions import operations
from dashboard.actions.annotations import add_note as add_annotation
from dashboard.annotations.document import NoteDocument
from dashboard.annotations.models import Annotation
from dashboard.confirmations.contract import UNCHECKED
from dashboard.demo import captures
from dashboard.demo.chat import start_chat_server
from dashboard.demo.seed import BROKER_NAME
from dashboard.demo.topology import CAPTURE_POLICY, SHOP

_LEO: Final = replace(get_startup_actor(), who="leo (demo)")
_MAYA: Final = replace(get_startup_actor(), who="maya (demo)")
_REPEAT_S: Final = 3600
Step = Callable[[Broker, Path], object]

logger = logging.getLogger(__name__)


def run(folder: Path) -> None:
    """Run the demo's incident, which consists of a policy change and a faulty deployment.

    The deployment is repeated every hour. The policy change is not, because a visitor may have undone it.
    """
    start_chat_server()
    start = clock.monotonic()
    _run_incident_step_when_due(_schedule_definitions_poll, folder, start + 15)
    _run_incident_step_when_due(_change_policy, folder, start + 25)
    while True:
        for second, step in _DEPLOY:
            _run_incident_step_when_due(step, folder, start + second)
        # After a laptop has slept, the next deploy is still an hour away.
        start = max(start + _REPEAT_S, clock.monotonic())


def _run_incident_step_when_due(step: Step, folder: Path, due: float) -> None:
    connections.close_all()
    clock.sleep(max(0.0, due - clock.monotonic()))
    try:
        step(Broker.objects.get(name=BROKER_NAME), folder)
    except (ActionRefusedError, Broker.DoesNotExist, DatabaseError, Http404) as error:
        # A visitor may have deleted or paused what the step needs.
        logger.warning("Skipped a step of the demo incident: %s", error)


def _schedule_definitions_poll(broker: Broker, _folder: Path) -> None:
    """Make Warren poll the demo broker now, so that it detects the newly deployed consumer version."""
    PollState.objects.filter(broker=broker).update(definitions_due_ms=0)


def _change_policy(broker: Broker, _folder: Path) -> None:
    values = {"vhost": SHOP, "name": CAPTURE_POLICY, "definition": {"delivery-limit": 10}}
    operations.run(_LEO, broker, OPERATIONS["policy.set"], values, UNCHECKED)


def _deploy_faulty_version(broker: Broker, folder: Path) -> None:
    _add_note(_LEO, broker, Annotation.Kind.DEPLOY, f"{captures.APP} {captures.BAD_VERSION}")
    captures.deploy_version(folder, captures.BAD_VERSION)


def _roll_back_deploy(broker: Broker, folder: Path) -> None:
    captures.deploy_version(folder, captures.GOOD_VERSION)
    _add_note(_MAYA, broker, Annotation.Kind.ROLLBACK, f"{captures.APP} to {captures.GOOD_VERSION}")


def _add_note(actor: Actor, broker: Broker, kind: str, text: str) -> None:
    add_annotation(actor, NoteDocument(kind, text, clock.now_ms(), None, broker.pk, SHOP, f"{captures.QUEUE}*"))


# Seconds from the start of each hour of the demo.
_DEPLOY: Final[tuple[tuple[int, Step], ...]] = (
    (60, _deploy_faulty_version),
    (75, _schedule_definitions_poll),
    (720, _roll_back_deploy),
    (735, _schedule_definitions_poll),
)
