"""The demo's history, incident and broker settings don't depend on where or when it starts."""

import numpy as np
import pytest
import yaml

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import read_series
from brokers.metrics.series.upkeep import iter_maintenance_steps
from brokers.teams.models import Team
from dashboard.core.config.data_folder import BASE_DIR
from dashboard.demo import captures, docker_rabbitmq, history
from dashboard.demo.local_rabbitmq import DEMO_CONFIG_DIR
from dashboard.management.commands.demo import Command
from tests.support.builders import make_broker

MIDNIGHT = 20_000 * DAY_MS


@pytest.mark.slow
@pytest.mark.django_db
@pytest.mark.parametrize("offset_ms", [0, 1, 11 * HOUR_MS + 123_456, 3 * DAY_MS])
def test_history_reaches_the_first_poll_and_survives_upkeep(offset_ms):
    broker, first_ms = make_broker(), MIDNIGHT + offset_ms
    history.seed_history(broker, MIDNIGHT - 30_000)
    for poll_ms in (first_ms, first_ms + DAY_MS):
        store.save_snapshot(broker.pk, Snapshot(poll_ms), 5000)
        history.extend_history_to_first_poll(broker)
        for step in iter_maintenance_steps(broker.pk):
            step()
        for length_ms in (HOUR_MS // 2, 6 * HOUR_MS, 7 * DAY_MS):
            series = read_series(broker.pk, Kind.BROKER, [0], ["publish_rate"], first_ms - length_ms, first_ms - 1)
            assert (series.values["publish_rate"] > 10).all()
            assert np.ptp(series.times_ms) > 0.95 * length_ms


@pytest.mark.parametrize("rate", [0.3, 1, 10])
def test_faulty_version_falls_behind_at_any_publish_rate(rate):
    delay = captures.compute_faulty_delay([number / rate for number in range(20)])
    assert rate / 10 < captures.WORKERS / delay < rate / 2


def test_compose_uses_the_same_broker_as_docker():
    service = yaml.safe_load((BASE_DIR / "docker/compose.yaml").read_text())["services"]["rabbitmq"]
    assert service["image"] == docker_rabbitmq.IMAGE
    assert service["environment"].items() >= docker_rabbitmq.CONFIG_ENVIRONMENT.items()
    assert (BASE_DIR / "docker" / service["volumes"][0].split(":")[0]).resolve() == DEMO_CONFIG_DIR


@pytest.mark.django_db
def test_existing_database_with_other_brokers_is_not_seeded(settings, tmp_path):
    settings.WARREN_DATA_DIR = tmp_path
    for name in ("demo-shop", "production"):
        make_broker(name)
    assert not Command().seed_demo_data_on_first_start(is_new_database=False)
    assert not Team.objects.exists()
