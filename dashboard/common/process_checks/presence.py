"""Detects processes that don't share a task queue, such as a worker on another Redis database than beat.

Each process renews a key in its own Redis. Without Redis, the probe results in the data folder serve the same purpose.
"""

import logging
from collections.abc import Iterable

from django.conf import settings

from dashboard.common.process_checks import probe_results
from dashboard.common.process_checks.finding import Finding
from dashboard.common.process_checks.redis_check import RedisUnavailableError, connect_to_redis
from dashboard.core.config.data_folder import COMMAND

logger = logging.getLogger(__name__)

_KEY = "warren.running.{}"
_EXPIRES_S = 30


def announce_processes(processes: Iterable[str]) -> None:
    if settings.WARREN_REDIS is None:
        return
    try:
        with connect_to_redis() as client:
            for process in processes:
                client.set(_KEY.format(process), "", ex=_EXPIRES_S)
    except RedisUnavailableError as error:
        # The Redis check reports the outage.
        logger.debug("Can't announce this process: %s", error)


def check_beat() -> Finding:
    """Check that beat sends tasks to the queue that this process reads."""
    return check_presence("beat")


def check_presence(*processes: str) -> Finding:
    if settings.WARREN_REDIS is None:
        folder = settings.WARREN_DATA_DIR
        place = f"the data folder {folder}, and WARREN_REDIS_URL is not set"
        # Containers can share the folder without sharing process IDs.
        missing = [
            process for process in processes if probe_results.read_problem(folder, process, "live", check_pid=False)
        ]
    else:
        place = f"Redis at {settings.WARREN_REDIS.label}"
        try:
            with connect_to_redis() as client:
                missing = [process for process in processes if not client.exists(_KEY.format(process))]
        except RedisUnavailableError as error:
            return error.finding
    if not missing:
        return Finding("Processes", "Running.")
    return Finding(
        "Processes",
        f"No {' or '.join(missing)} process is using {place}.",
        f"Check that {COMMAND} run {missing[0]} is running, and that all processes have the same WARREN_REDIS_URL, "
        "including the database number.",
    )
