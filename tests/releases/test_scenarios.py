"""A program written for the baseline release gets the same results today, except for the intended breaks."""

import pytest

from tests.releases.breaks import BREAKS
from tests.releases.compatibility import check_results
from tests.releases.scenarios.program import ENVIRONMENT, connect_program
from tests.releases.scenarios.results import read_recording
from tests.releases.scenarios.runner import SCENARIOS, create_vhosts, run_scenarios
from tests.support.rabbitmq.versions import parse_version

RECORDING = read_recording()


@pytest.fixture(scope="module")
def runs(make_dashboard, any_broker):
    if parse_version(any_broker.version) < (4,):
        pytest.skip("The recording has the headers and arguments of RabbitMQ 4. Set WARREN_TEST_RABBITMQ=4.3.")
    server = make_dashboard(environment=ENVIRONMENT, wait=False)
    with create_vhosts(any_broker, SCENARIOS) as vhosts:
        server.wait_for()
        finished = run_scenarios(connect_program(server, any_broker), vhosts)
        server.stop()
    return finished


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_results_differ_only_by_intended_breaks(runs, scenario: str) -> None:
    errors = list(check_results(scenario, RECORDING[scenario], runs[scenario].result(), BREAKS))
    assert not errors, "\n".join(errors)


def test_every_scenario_is_recorded() -> None:
    assert RECORDING.keys() == SCENARIOS.keys()
