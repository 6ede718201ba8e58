"""Runs workloads on a new broker that a new Warren monitors, and records the broker's responses."""

import gzip
import itertools
import json
import logging
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from tests.apps.scorecard.application import Application, Environment
from tests.apps.scorecard.broker import start_broker
from tests.apps.scorecard.observer import CallApi, Observer, observe
from tests.apps.scorecard.recorder import POLL_S, fetch_responses
from tests.apps.scorecard.recording import Recording, parse_responses
from tests.apps.scorecard.workload import Workload
from tests.support.warren.dashboard_server import free_port, start_dashboard

_SAMPLE_S = 15
_RESPONSES = "responses.jsonl.gz"


def record(version: str, workloads: Sequence[Workload], seconds: float, folder: Path) -> Recording:
    """Run the workloads without Warren."""
    with start_broker(version, workloads, folder) as environment:
        _start_workloads(environment, workloads)
        _record_responses(environment, workloads, seconds)
    return _load_responses(environment)


def run_live(
    version: str,
    workloads: Sequence[Workload],
    seconds: float,
    folder: Path,
    *,
    listener: bool,
    prometheus: bool,
    after_sample: Callable[[Observer], None] = lambda _observer: None,
) -> tuple[Recording, Observer]:
    with ExitStack() as stack:
        environment = stack.enter_context(start_broker(version, workloads, folder, event_exchange=listener))
        server = start_dashboard(
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="scorecard-"))),
            environment={"WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"},
            wait=False,
        )
        stack.callback(lambda: (folder / "warren.log").write_text(server.log))
        stack.callback(server.stop, seconds=120)
        server.wait_for(seconds=600)
        session = server.api(server.token(seconds=300))

        def call_api(method: str, path: str, body: Any) -> Any:
            response = session.request(method, f"{server.url}/api/v1{path}", json=body, timeout=120)
            assert response.ok, response.text
            return response.json()

        observer = stack.enter_context(observe(call_api, lambda: time.time() - environment.started_s, workloads))
        stack.callback(observer.save, folder)
        pool = stack.enter_context(ThreadPoolExecutor(1))
        stack.callback(environment.stopped.set)
        _start_workloads(environment, workloads)
        _add_broker(call_api, environment, listener=listener, prometheus=prometheus)
        running = pool.submit(_record_responses, environment, workloads, seconds)
        while not wait([running], _SAMPLE_S).done:
            observer.sample_problems()
            observer.save(folder)
            after_sample(observer)
        running.result()
    return _load_responses(environment), observer


def _add_broker(call_api: CallApi, environment: Environment, *, listener: bool, prometheus: bool) -> None:
    settings = environment.broker.warren_settings
    if not listener:
        settings = {name: value for name, value in settings.items() if not name.startswith("acting_")}
    if not prometheus:
        # Behind a load balancer, the nodes' own ports are out of reach.
        settings = settings | {"prometheus_urls": [f"http://127.0.0.1:{free_port()}/metrics"]}
    broker_id = call_api("POST", "/brokers", {"name": "production", **settings})["id"]
    if listener:
        call_api("PUT", f"/brokers/{broker_id}/usage", {"listening": True})


def _start_workloads(environment: Environment, workloads: Sequence[Workload]) -> None:
    """Return when the first poll is due."""
    # Many errors are intended, and `Application.spawn` reports the others.
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    warm_up_s = workloads[0].setup.warm_up_s
    environment.started_s = time.time() + warm_up_s
    for workload in workloads:
        application = Application(workload, environment)
        application.spawn(partial(workload.start, application))
    time.sleep(warm_up_s)


def _record_responses(environment: Environment, workloads: Sequence[Workload], seconds: float) -> None:
    """Write a header line, and a line of responses for each poll."""
    broker = environment.broker
    started_s = environment.started_s
    with gzip.open(environment.folder / _RESPONSES, "wt", compresslevel=1) as file:
        header = {"url": broker.management, "started_s": started_s, "workloads": [one.name for one in workloads]}
        print(json.dumps(header), file=file)
        for poll in itertools.count():
            at_s = time.time() - started_s
            environment.raise_if_program_exited()
            responses = fetch_responses(broker, environment.cluster.nodes, [one.team for one in workloads], poll)
            print(json.dumps([round(at_s, 2), responses]), file=file, flush=True)
            if at_s >= seconds or environment.stopped.wait(max(0, started_s + at_s + POLL_S - time.time())):
                break


def _load_responses(environment: Environment) -> Recording:
    with gzip.open(environment.folder / _RESPONSES, "rt") as lines:
        recording = parse_responses(lines)
    recording.workloads = [name for name in recording.workloads if name not in environment.failed]
    return recording
