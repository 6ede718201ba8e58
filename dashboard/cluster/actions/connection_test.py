"""Tests the connection to a broker step by step, with a time limit so that the test can run in a web request."""

import logging
import queue
import threading
from dataclasses import dataclass

from brokers.core import clock
from brokers.core.text import formats
from brokers.rabbitmq.connect import check
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck, FeatureCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.registry.settings import BrokerInput, build_endpoint

logger = logging.getLogger(__name__)

# The check normally times out on its own before this deadline.
DEADLINE_S = check.TOTAL_S + 2
# How long adding a broker waits for the first sign-in.
FIRST_ANSWER_S = 6.0
# The step that proves that the broker is reachable and accepts the credentials.
SIGN_IN = "Sign-in"
# Errors that a temporary outage can cause, even if the settings are correct.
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
    """The result of one connection test step. `state` is ok, warning, critical or idle (not run)."""

    name: str
    state: str
    detail: str
    remedy: str = ""
    commands: str = ""
    took: str = ""
    kind: ErrorKind | None = None
    features: tuple[FeatureCheck, ...] = ()


@dataclass(frozen=True, slots=True)
class SignInResult:
    """`errors` maps form fields to error messages. `silence` says why a test was inconclusive, such as no response."""

    errors: dict[str, str]
    silence: str = ""


def try_sign_in(broker: BrokerInput) -> SignInResult:
    """Sign in to a broker the way the poller does, waiting at most FIRST_ANSWER_S seconds."""
    steps = run_connection_test_with_deadline(broker, deadline_s=FIRST_ANSWER_S, last=SIGN_IN)
    failed = next((step for step in steps if step.state == CheckStatus.CRITICAL), None)
    if failed is None:
        return SignInResult({})
    detail = f"{failed.detail} {failed.remedy}".strip()
    if failed.kind is None or failed.kind in _PASSING:
        return SignInResult({}, detail)
    return SignInResult({_get_form_field_for_error(broker, failed.kind): detail})


def _get_form_field_for_error(broker: BrokerInput, kind: ErrorKind) -> str:
    if kind in {ErrorKind.OAUTH_PROVIDER, ErrorKind.OAUTH_REFUSED}:
        return "oauth_url" if kind is ErrorKind.OAUTH_PROVIDER else "oauth_client_secret"
    if kind not in {ErrorKind.UNAUTHORISED, ErrorKind.FORBIDDEN}:
        return "management_url"
    if broker.oauth_url or broker.token:
        return "oauth_scope" if broker.oauth_url else "token"
    return "password" if kind is ErrorKind.UNAUTHORISED else "username"


def run_connection_test_with_deadline(
    broker: BrokerInput, *, deadline_s: float = DEADLINE_S, last: str = ""
) -> list[StepReport]:
    """Test the connection to a broker, and return the result of each check.

    To stop early, pass the name of the last check to run as `last`. If the test takes more than `deadline_s` seconds,
    the results so far are returned, followed by a "Timeout" entry.
    """
    try:
        place = build_endpoint(broker)
    except BrokerError as error:
        return [StepReport("URL", "critical", error.detail, error.remedy)]
    outbox: queue.Queue[StepReport | None] = queue.Queue()
    threading.Thread(
        target=_run_connection_checks, args=(place, outbox, last), name="connect-check", daemon=True
    ).start()
    end = clock.monotonic() + deadline_s
    steps: list[StepReport] = []
    while True:
        try:
            step = outbox.get(timeout=max(0.0, end - clock.monotonic()))
        except queue.Empty:
            given_up = f"The test did not finish within {formats.format_duration(deadline_s)}."
            return [*steps, StepReport("Timeout", "critical", given_up)]
        if step is None:
            return steps
        steps.append(step)


def summarize_connection_test(steps: list[StepReport]) -> tuple[str, str]:
    """Return a connection test's overall state and a one-line summary, or two empty strings if `steps` is empty."""
    if not steps:
        return "", ""
    failed = [step.name for step in steps if step.state == CheckStatus.CRITICAL]
    if failed:
        return "critical", f"Failed: {', '.join(failed)}"
    warned = [step.name for step in steps if step.state == CheckStatus.WARNING]
    return ("warning", f"Connected. Warnings: {', '.join(warned)}") if warned else ("ok", "Connected")


def _run_connection_checks(place: Endpoint, outbox: queue.Queue[StepReport | None], last: str) -> None:
    try:
        for step in check.run_connection_test(place):
            outbox.put(_build_step_report(step))
            if step.name == last:
                break
    except Exception:
        logger.exception("The connection test for %s failed with an internal error", place.address)
        detail = "The test failed with an internal error. Check Warren's log."
        outbox.put(StepReport("Internal error", "critical", detail))
    outbox.put(None)


def _build_step_report(step: ConnectionCheck) -> StepReport:
    milliseconds = f"{step.seconds * 1000:,.0f} ms" if step.seconds >= 0.001 else "under 1 ms"
    took = "" if step.verdict is CheckStatus.IDLE else milliseconds
    commands = "\n".join(step.commands)
    return StepReport(step.name, step.verdict.value, step.detail, step.remedy, commands, took, step.kind, step.features)
