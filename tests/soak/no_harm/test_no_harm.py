"""Peeks, scans, following and taps change no message's fate. See ../README.md."""

from contextlib import ExitStack, contextmanager
from functools import cache, partial

import pytest

from tests.messages.tap.support import set_tracing
from tests.soak.no_harm.application import Application
from tests.soak.no_harm.disturbances import Operator
from tests.soak.no_harm.policy_keys import fetch_policy_samples
from tests.soak.no_harm.run import Run
from tests.soak.no_harm.seeds import generate_scenario
from tests.soak.no_harm.warren import Warren
from tests.soak.size import choose_seeds
from tests.support.rabbitmq.brokers import list_broker_versions
from tests.support.rabbitmq.node import evaluate_on_node, run_rabbitmqctl
from tests.support.rabbitmq.own_broker import run_own_broker, run_production_broker
from tests.support.rabbitmq.versions import VERSIONS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# Warren's minutes are skipped, so the broker's statistics must keep up.
_STATISTICS_MS = 200
_CONFIG = {
    "collect_statistics_interval": _STATISTICS_MS,
    **{f"management.sample_retention_policies.{name}": 1 for name in ("global.minute", "basic.minute", "detailed.10")},
}


def _list_cases():
    for version in list_broker_versions():
        count = 100 if version == VERSIONS[-1] else 20
        for seed in choose_seeds([12, 18], full=list(range(count))):
            yield pytest.param(version, seed, id=f"{version}-seed{seed}", marks=pytest.mark.version(number=version))


@contextmanager
def _run_broker(version, folder):
    """Yield a broker, its policy samples and its rabbitmqctl. The newest version has the production profile."""
    if version == VERSIONS[-1]:
        permitted = {"deprecated_features.permit.queue_master_locator": "true"}
        node = run_production_broker(folder, config=_CONFIG | permitted)
    else:
        config = "\n".join(f"{key} = {value}" for key, value in _CONFIG.items())
        node = run_own_broker(version, folder, config=config, plugins=["rabbitmq_federation"])
    with node as broker:
        evaluate_on_node(folder, version, f"application:set_env(rabbit, quorum_tick_interval, {_STATISTICS_MS}).")
        yield broker, fetch_policy_samples(broker, folder), partial(run_rabbitmqctl, folder, version)


@pytest.fixture(scope="module")
def get_broker(tmp_path_factory):
    folder = tmp_path_factory.mktemp("no-harm")
    with ExitStack() as stack:
        yield cache(lambda version: stack.enter_context(_run_broker(version, folder / version)))


@pytest.mark.usefixtures("transactional_db")
@pytest.mark.parametrize(("version", "seed"), list(_list_cases()))
def test_both_vhosts_end_with_the_same_messages(get_broker, version, seed, clock, monkeypatch, caplog, request):
    caplog.set_level("ERROR", "pika")
    broker, samples, rabbitmqctl = get_broker(version)
    monkeypatch.setattr("brokers.messages.follow.collecting.job.LINGER_S", 0)
    scenario = generate_scenario(seed, samples)
    with ExitStack() as stack:

        def start_application(name):
            vhost = broker.make_vhost(name)
            stack.callback(broker.delete_vhost, vhost)
            application = Application(broker, vhost, scenario)
            stack.enter_context(application.connection)
            return application

        control = start_application("control")
        watched = start_application("watched")
        set_tracing(broker, watched.vhost)
        warren = Warren(broker, watched.vhost, clock, rabbitmqctl)
        run = Run(scenario, control, watched, warren, Operator(seed, samples))
        run.play()
    totals = {
        f"RabbitMQ {broker.version}, {len(samples)} policy keys": {
            "seeds": 1,
            "messages": len(watched.fates),
            "lost": run.lost,
        },
        "Reads that returned messages": dict(warren.reads),
        "Seeds with a refusal": dict.fromkeys(warren.refusals, 1),
        "Held messages": dict(warren.reported) | run.requeue_copies,
        "Disturbances": dict(run.disturbances),
    }
    request.node.user_properties.append(("no_harm", totals))
    if run.faults:
        pytest.fail("\n".join(map(str, [*run.faults, "", *run.log, *warren.refusals])), pytrace=False)
