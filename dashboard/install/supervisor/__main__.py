"""The supervisor's entry point, run as `python -m dashboard.install.supervisor FD`.

FD is a file descriptor from which the supervisor reads the processes to run, as written by `warren up`.
"""

import sys

from dashboard.install.supervisor.forking import InChild, run_module
from dashboard.install.supervisor.loop import Supervisor
from dashboard.install.supervisor.plan import read_plan_from_pipe


def main() -> int:
    """Return the supervisor's exit code. A forked child also returns to this function, which runs its module."""
    plan = read_plan_from_pipe(int(sys.argv[1]))
    try:
        return Supervisor(plan).run()
    except InChild as forked:
        child = forked.child
    run_module(child)
    return 0


if __name__ == "__main__":
    sys.exit(main())
