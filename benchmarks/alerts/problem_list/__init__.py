"""Measures the problem list, teams and the timeline with 10,000 queues, 500 rules and 100 teams.

server: polling and the problem list's pages, on a real broker. --against applies to this step.
teams: the CPU time of rules, notifications and the queue list, with and without teams.
timeline: the CPU time of recording changes, and of the timeline's queries.
"""

import argparse

from django.core.management import call_command

from benchmarks.alerts.problem_list import server, teams, timeline
from benchmarks.support.baseline import add_against_argument
from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.results import Result

STEPS = ("server", "teams", "timeline")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    for name, default in (("queues", 10_000), ("rules", 500), ("teams", 100), ("seconds", 600)):
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--events", type=int, default=100_000, help="audit entries, and as many observed changes")
    add_against_argument(parser)


def run(options: argparse.Namespace) -> list[Result]:
    results = server.measure_server(options) if "server" in options.steps else []
    with working_folder("warren-problems-") as folder:
        set_up_django(folder, "ERROR")
        call_command("migrate", verbosity=0)
        if "teams" in options.steps:
            results += teams.measure_teams(options.queues, options.teams, options.rules)
        if "timeline" in options.steps:
            results += timeline.measure_timeline(options.queues, options.events)
    return results
