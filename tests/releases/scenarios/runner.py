"""Lists the scenarios, and runs them side by side."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any

from tests.releases.catalog import read_names
from tests.releases.scenarios import alerts, dead_letters, monitoring, permissions
from tests.releases.scenarios.program import Program, create_vhost
from tests.releases.scenarios.results import normalize
from tests.support.rabbitmq.brokers import TestBroker

# Each script, and the newest public name that it needs.
SCENARIOS = {
    "queues": (monitoring.read_queues, "GET /api/v1/brokers"),
    "errors": (monitoring.send_invalid_requests, "GET /api/v1/brokers"),
    "viewer": (monitoring.use_viewer_token, "warren token create --role"),
    "remote-commands": (monitoring.run_remote_commands, "warren queues"),
    "replay": (dead_letters.replay_through_api, "POST /api/v1/replays"),
    "failing-replay": (dead_letters.replay_to_failing_consumer, "warren replay --to-own-queue"),
    "replay-command": (dead_letters.replay_with_commands, "warren replay"),
    "export": (dead_letters.export_and_publish, "warren messages export"),
    "archive": (dead_letters.archive_and_put_back, "GET /api/v1/brokers/{broker_id}/inbox"),
    "webhooks": (alerts.receive_webhooks, "POST /api/v1/alerts/channels"),
    "rule-files": (alerts.apply_rule_files, "warren rules apply"),
    "permission-edit": (permissions.edit_permissions, "POST /api/v1/brokers/{broker_id}/access/plans"),
    "permission-check": (permissions.check_permissions, "warren access may"),
}


def list_supported_scenarios(release: str) -> list[str]:
    names = set().union(*read_names(release).values())
    return [scenario for scenario, (_, needed) in SCENARIOS.items() if needed in names]


@contextmanager
def create_vhosts(broker: TestBroker, scenarios: Iterable[str]) -> Iterator[dict[str, str]]:
    """Create a vhost for each scenario. Do this before Warren's first poll, which then finds the whole topology."""
    with ExitStack() as stack:
        yield {scenario: stack.enter_context(create_vhost(broker)) for scenario in scenarios}


def run_scenarios(program: Program, vhosts: dict[str, str]) -> dict[str, Future[dict[str, Any]]]:
    """Return a finished future for each scenario, so that an error in one doesn't hide the other results."""
    with ThreadPoolExecutor(len(SCENARIOS)) as pool:
        return {name: pool.submit(_run_scenario, name, replace(program, vhost=vhost)) for name, vhost in vhosts.items()}


def _run_scenario(name: str, program: Program) -> dict[str, Any]:
    script, _ = SCENARIOS[name]
    text = json.dumps(dict(script(program))).replace(program.vhost, "VHOST")
    return {step: normalize(result) for step, result in json.loads(text).items()}
