"""The probes of worker, jobs and beat: `python -m dashboard.install.probe ready|live PROCESS`.

Each process checks itself (see `monitor`) and writes the result to the data folder. A probe only reads that result, so
it needs neither Django nor a connection.
"""

import argparse
import sys

from dashboard.common.process_checks.probe_results import MAX_AGE_S, read_problem
from dashboard.core.config.data_folder import get_data_dir


def main() -> None:
    parser = argparse.ArgumentParser("python -m dashboard.install.probe", description="Exit with 0 if a probe passes.")
    parser.add_argument("probe", choices=MAX_AGE_S)
    parser.add_argument("process", choices=("worker", "jobs", "beat"))
    arguments = parser.parse_args()
    sys.exit(read_problem(get_data_dir(), arguments.process, arguments.probe) or 0)


if __name__ == "__main__":
    main()
