"""Testing a connection for a person who waits: the client's own check, step by step, within a bounded time."""

from __future__ import annotations

import logging
import queue
import threading
import time
from dataclasses import dataclass

from brokers.rabbitmq import connect_check
from brokers.rabbitmq.connect_check import CheckStep
from brokers.rabbitmq.connect_verdicts import FeatureCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.registry.settings import BrokerInput, endpoint
from dashboard import formats

logger = logging.getLogger(__name__)

# The check ends by itself before that.
DEADLINE_S = connect_check.TOTAL_S + 2
# Somebody who adds a broker waits so long for its first answer.
FIRST_ANSWER_S = 6.0
# The step that shows that a broker was reached and knows its user.
SIGN_IN = "Sign-in"
# A broker that is down for now fails like this: what was entered may be right all the same.
_PASSING = frozenset(
    {
        ErrorKind.REFUSED,
        ErrorKind.NO_ROUTE,
        ErrorKind.CONNECT_TIMEOUT,
        ErrorKind.TOO_SLOW,
        ErrorKind.TRUNCATED,
        ErrorKind.SERVER_ERROR,
    }
)


@dataclass(frozen=True, slots=True)
class StepReport:
    """One step: `state` is ok, warning, critical or idle (not tried)."""

    name: str
    state: str
    sentence: str
    remedy: str = ""
    commands: str = ""
    took: str = ""
    kind: ErrorKind | None = None
    features: tuple[FeatureCheck, ...] = ()


@dataclass(frozen=True, slots=True)
class FirstAnswer:
    """What a broker said to its first sign-in: `errors` by the form's field, or `silence`, why nothing is known yet."""

    errors: dict[str, str]
    silence: str = ""


def first_answer(broker: BrokerInput) -> FirstAnswer:
    """Sign in to a broker as polling will, within FIRST_ANSWER_S."""
    steps = steps_of(broker, deadline_s=FIRST_ANSWER_S, last=SIGN_IN)
    failed = next((step for step in steps if step.state == connect_check.Verdict.CRITICAL), None)
    if failed is None:
        return FirstAnswer({})
    sentence = f"{failed.sentence} {failed.remedy}".strip()
    if failed.kind is None or failed.kind in _PASSING:
        return FirstAnswer({}, sentence)
    if failed.kind is ErrorKind.UNAUTHORISED:
        return FirstAnswer({"token" if broker.token else "password": sentence})
    return FirstAnswer({"username" if failed.kind is ErrorKind.FORBIDDEN else "management_url": sentence})


def steps_of(broker: BrokerInput, *, deadline_s: float = DEADLINE_S, last: str = "") -> list[StepReport]:
    """Run the check, up to the step `last` where one is named, and return its steps.

    What has not ended after `deadline_s` is given up, and its step says so.
    """
    try:
        place = endpoint(broker)
    except BrokerError as error:
        return [StepReport("URL", "critical", error.sentence, error.remedy)]
    outbox: queue.Queue[StepReport | None] = queue.Queue()
    threading.Thread(target=_run, args=(place, outbox, last), name="connect-check", daemon=True).start()
    end = time.monotonic() + deadline_s
    steps: list[StepReport] = []
    while True:
        try:
            step = outbox.get(timeout=max(0.0, end - time.monotonic()))
        except queue.Empty:
            given_up = f"The test did not finish within {formats.duration(deadline_s)}."
            return [*steps, StepReport("Timeout", "critical", given_up)]
        if step is None:
            return steps
        steps.append(step)


def result_of(steps: list[StepReport]) -> tuple[str, str]:
    """Return the state and the sentence that sum a test up; both empty where there was none."""
    if not steps:
        return "", ""
    failed = [step.name for step in steps if step.state == connect_check.Verdict.CRITICAL]
    if failed:
        return "critical", f"Failed: {', '.join(failed)}"
    warned = [step.name for step in steps if step.state == connect_check.Verdict.WARNING]
    return ("warning", f"Connected. Warnings: {', '.join(warned)}") if warned else ("ok", "Connected")


def _run(place: Endpoint, outbox: queue.Queue[StepReport | None], last: str) -> None:
    try:
        for step in connect_check.check(place):
            outbox.put(_report(step))
            if step.name == last:
                break
    except Exception:
        logger.exception("The connection test for %s failed with an internal error", place.address)
        sentence = "The test failed with an internal error. Check Warren's log."
        outbox.put(StepReport("Internal error", "critical", sentence))
    outbox.put(None)


def _report(step: CheckStep) -> StepReport:
    milliseconds = f"{step.seconds * 1000:,.0f} ms" if step.seconds >= 0.001 else "under 1 ms"
    took = "" if step.verdict is connect_check.Verdict.IDLE else milliseconds
    commands = "\n".join(step.commands)
    return StepReport(
        step.name, step.verdict.value, step.sentence, step.remedy, commands, took, step.kind, step.features
    )
