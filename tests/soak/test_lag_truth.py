"""Compares Warren's stored consumer lag with the true age of each queue's oldest message.

An estimate is *within* the tolerance if its error is at most one poll interval + 5% of the true age. It is *within a
beat* if that holds for any time in the previous five seconds, because queues report their depth only every 5 s.

Each run saves a recording. `WARREN_TEST_LAG_RECORDING=FILE` recomputes the lag from one, without a broker.
"""

import os
from pathlib import Path

import pytest

from brokers.core import by_broker
from tests.brokers.polling.conftest import register
from tests.soak.size import IS_FULL, SOAK_MARKS, choose_size
from tests.support.rabbitmq import brokers
from tests.support.traffic import lag_judge, lag_run
from tests.support.traffic.aged_load import AgedLoad, build_queue_scenarios
from tests.support.waiting import scale_timeout

pytestmark = [*SOAK_MARKS, pytest.mark.django_db(transaction=True)]

SECONDS = choose_size(45.0, full=600.0)


def test_lag_matches_the_oldest_messages_age(tmp_path: Path) -> None:
    """Covers changing rates, redeliveries, a purge, rejects and dead letters on classic and quorum queues.

    A busy machine delays polls, load and broker statistics, so at the default size only most estimates must be within
    twice the tolerance. A systematic error would still make most estimates wrong.
    """
    if file := os.environ.get("WARREN_TEST_LAG_RECORDING"):
        records = [lag_judge.recompute_lag(record) for record in lag_judge.load_recordings(Path(file))]
    else:
        records = _record_load(tmp_path)
        lag_judge.save_recordings(records, tmp_path / "recording.json")
        print(f"Recording: {tmp_path / 'recording.json'}")
    verdicts = {one.version: lag_judge.evaluate_lag(one) for one in records}
    _print_accuracy(verdicts)
    for version, ones in verdicts.items():
        for one in ones:
            told = f"{version} {one.queue}:\n" + "\n".join(one.lines)
            # A poll that timed out has no queue metrics, and so no lag.
            assert all("T=   nan" in line for line in one.lines if " unknown, " in line), told
            assert one.within_two_beats * 2 >= one.moments, told
            if IS_FULL:
                assert one.sure_within_a_beat == one.moments - one.about, told
    moments = sum(one.moments for ones in verdicts.values() for one in ones)
    within = sum(one.within_two_beats for ones in verdicts.values() for one in ones)
    assert moments > 10
    assert within >= 0.8 * moments
    # The comparison is meaningless if all ages are near zero.
    assert max(one.oldest_s for ones in verdicts.values() for one in ones) > 15


def _print_accuracy(verdicts: dict[str, list[lag_judge.LagAccuracy]]) -> None:
    print(f"{'queue':24} estimates  within  within a beat  worst, s  unknown  at least  about")
    for version, rows in verdicts.items():
        for row in rows:
            print(
                f"{version:5}{row.queue:19} {row.moments:9}  {row.within:6}  {row.within_a_beat:13}  "
                f"{row.worst_s:8.1f}  {row.unknown:7}  {row.at_least:8}  {row.about:5}"
            )


def _record_load(tmp_path: Path) -> list[lag_judge.LagRecording]:
    """Run the load on all selected versions at once."""
    found = {version: brokers.get_test_broker(version) for version in brokers.list_broker_versions()}
    vhosts = {version: broker.make_vhost("truth") for version, broker in found.items()}
    loads: dict[str, AgedLoad] = {}
    try:
        rows = {version: register(broker, f"broker {version}") for version, broker in found.items()}
        for version, broker in found.items():
            queues = [one for kind in ("classic", "quorum") for one in build_queue_scenarios(kind, short=not IS_FULL)]
            loads[version] = AgedLoad(broker, vhosts[version], queues, SECONDS, tmp_path)
        for row in rows.values():
            lag_run.run_poll_now(row.id)
            lag_run.run_poll_now(row.id)  # the first poll fetches only depth
            lag_run.read_definitions(row.id)
        for load in loads.values():
            load.start()
        lag_run.poll_for([row.id for row in rows.values()], SECONDS + 2)
        truths = {version: load.wait(scale_timeout(60)) for version, load in loads.items()}
        records = [
            lag_judge.build_recording(rows[version], version, vhosts[version], truths[version]) for version in rows
        ]
    finally:
        for load in loads.values():
            load.end()
        for version, broker in found.items():
            broker.delete_vhost(vhosts[version])
        by_broker.clear_broker_caches()
    return records
