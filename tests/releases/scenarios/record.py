"""Runs the baseline release, and records the scenarios that it lacks: `python -m tests.releases.scenarios.record`."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

from tests.releases.catalog import BASELINE
from tests.releases.scenarios.program import ENVIRONMENT, connect_program
from tests.releases.scenarios.results import append_recording, read_recording
from tests.releases.scenarios.runner import SCENARIOS, create_vhosts, run_scenarios
from tests.releases.source import extract_source
from tests.support.rabbitmq import brokers
from tests.support.rabbitmq.versions import parse_version
from tests.support.warren.dashboard_server import start_dashboard


def main() -> None:
    folder = Path(mkdtemp(prefix="warren-run-"))
    (folder / "pid").write_text(str(os.getpid()))
    os.environ[brokers.RUN_DIR] = str(folder)
    try:
        record_scenarios(brokers.get_test_broker(max(brokers.list_broker_versions(), key=parse_version)))
    finally:
        brokers.stop_session_brokers(folder)


def record_scenarios(broker: brokers.TestBroker) -> None:
    recorded = read_recording()
    missing = [scenario for scenario in SCENARIOS if scenario not in recorded]
    if not missing:
        return
    with TemporaryDirectory() as data_dir, create_vhosts(broker, missing) as vhosts:
        server = start_dashboard(Path(data_dir), environment=ENVIRONMENT, root=extract_source(BASELINE))
        try:
            runs = run_scenarios(connect_program(server, broker), vhosts)
        finally:
            server.stop()
    for scenario, run in runs.items():
        if not run.exception():
            append_recording(scenario, run.result())
    if errors := [error for run in runs.values() if (error := run.exception())]:
        raise BaseExceptionGroup(f"Some scenarios failed on {BASELINE}.", errors)


if __name__ == "__main__":
    main()
