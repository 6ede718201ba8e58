"""Compares Warren's rates and load test with PerfTest. The rates are fixed and low, so a busy machine keeps them."""

import csv
import subprocess
from concurrent.futures import ThreadPoolExecutor
from statistics import median

import pytest

from tests.support.waiting import scale_timeout
from tests.tools.installs import PERF_TEST, install_java_library

COLUMNS = {
    "publish_rate": "published (msg/s)",
    "confirm_rate": "confirmed (msg/s)",
    "nack_rate": "nacked (msg/s)",
    "deliver_rate": "received (msg/s)",
}
FULL_QUEUE = "--queue-args x-queue-type=classic,x-max-length=100,x-overflow=reject-publish --consumer-rate 80 -q 10"
# In messages per second, out of 200.
TOLERANCE = 15


@pytest.fixture
def perf_test(any_broker, vhost, tmp_path):
    """A function that runs PerfTest, and returns the median of each column of its per-second results."""
    java = install_java_library("perf-test", PERF_TEST)
    results = tmp_path / "results.csv"

    def run(flags):
        command = [
            *(*java, "-Dfile.encoding=UTF-8", "com.rabbitmq.perf.PerfTest", "--output-file", results),
            *("--uri", f"{any_broker.amqp.rpartition('/')[0]}/{vhost}", "-u", "orders", "--auto-delete", "false"),
            *flags.split(),
        ]
        done = subprocess.run(command, capture_output=True, text=True, timeout=scale_timeout(200), check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        rows = list(csv.DictReader(results.read_text().splitlines()))
        return {name: median(float(row[name] or 0) for row in rows) for name in rows[0] if name != "id"}

    return run


@pytest.mark.parametrize(
    ("flags", "nonzero"),
    [("-c 100 -qq", "confirm_rate"), (f"-c 100 -f persistent {FULL_QUEUE}", "nack_rate"), ("-qq", "publish_rate")],
    ids=["confirms", "nacks", "no-confirms"],
)
def test_rates_match_perf_test(warren_api, perf_test, vhost, flags, nonzero):
    reference = perf_test(f"-r 200 -z 60 {flags}")
    expected = {metric: reference[column] for metric, column in COLUMNS.items()}
    assert expected[nonzero] > 100
    for subject in ({"kind": "broker"}, {"kind": "vhost", "vhost": vhost}):
        query = subject | {"metrics": ",".join(COLUMNS), "from": "now-30s"}
        series = warren_api("GET", "brokers/1/series", **query)["values"]
        rates = {metric: median(value for value in series[metric] if value is not None) for metric in COLUMNS}
        print(f"{subject['kind']}: Warren {rates}, PerfTest {expected}")
        assert rates == pytest.approx(expected, abs=TOLERANCE), series


@pytest.mark.parametrize(
    ("flags", "perf_test_flags"),
    [
        ("-x 2 -y 2 -r 100 -c 50 -q 50 -s 1000 --quorum-queue", ""),
        ("-r 200 -s 100 -a -f persistent", "--queue-args x-queue-type=classic"),
    ],
    ids=["quorum", "classic"],
)
def test_load_test_matches_perf_test(shop_dashboard, warren_api, vhost, perf_test, flags, perf_test_flags):
    # Both run at once, so that a busy machine affects them equally.
    with ThreadPoolExecutor() as pool:
        running = pool.submit(perf_test, f"{flags} {perf_test_flags} -z 25")
        shop_dashboard.manage("load", "shop", "--vhost", vhost, *flags.split(), "-z", "25", seconds=200)
    reference = running.result()
    latest = warren_api("GET", "brokers/1/load-tests")["items"][0]
    seconds = warren_api("GET", f"brokers/1/load-tests/{latest['id']}")["seconds"]

    rates = [median(second[name] or 0 for second in seconds) for name in ("sent", "confirmed", "nacked", "received")]
    expected = [reference[column] for column in COLUMNS.values()]
    latency_ms = median(second["p50_ms"] for second in seconds if second["received"])
    expected_ms = reference["median consumer latency (µs)"] / 1000
    print(f"Warren {rates}, {latency_ms:.2f} ms; PerfTest {expected}, {expected_ms:.2f} ms")
    assert rates == pytest.approx(expected, abs=TOLERANCE)
    # Latency depends on the scheduler, so only its order of magnitude is compared.
    assert 0.1 < latency_ms / expected_ms < 10
