"""Lists the scenarios, and runs them side by side."""

import json
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any

from tests.releases.scenarios import alerts, dead_letters, monitoring, permissions
from tests.releases.scenarios.program import Program, create_vhost
from tests.releases.scenarios.results import normalize
from tests.support.rabbitmq.brokers import TestBroker

SCENARIOS = {
    "queues": monitoring.read_queues,
    "errors": monitoring.send_invalid_requests,
    "viewer": monitoring.use_viewer_token,
    "remote-commands": monitoring.run_remote_commands,
    "replay": dead_letters.replay_through_api,
    "failing-replay": dead_letters.replay_to_failing_consumer,
    "replay-command": dead_letters.replay_with_commands,
    "export": dead_letters.export_and_publish,
    "archive": dead_letters.archive_and_put_back,
    "webhooks": alerts.receive_webhooks,
    "rule-files": alerts.apply_rule_files,
    "permission-edit": permissions.edit_permissions,
    "permission-check": permissions.check_permissions,
}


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
    text = json.dumps(dict(SCENARIOS[name](program))).replace(program.vhost, "VHOST")
    return {step: normalize(result) for step, result in json.loads(text).items()}
