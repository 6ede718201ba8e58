"""Records the slowdowns again, on the RabbitMQ version in the first argument."""

import sys
from pathlib import Path

from tests.apps.scorecard.live import record
from tests.apps.slowdowns.service import NOTIFIED_S, RECORDINGS, build_services

if __name__ == "__main__":
    version = sys.argv[1]
    workloads = [service.workload for service in build_services()]
    record(version, workloads, NOTIFIED_S, Path("var/slowdowns")).save(RECORDINGS / f"{version}.json.xz")
