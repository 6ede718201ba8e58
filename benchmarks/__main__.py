"""Runs one benchmark with its options, or several with their defaults.

Without arguments, runs charts, pages, history and polling, which takes about an hour. WARREN_TEST_RABBITMQ selects the
RabbitMQ version. Ratio tables are also written to benchmarks/results/latest.json.
"""

import argparse
import os
import subprocess
import sys
from importlib import import_module

from benchmarks.support.results import Result, format_results, load_results, save_results

DEFAULT_PARTS = ("charts", "pages", "history", "polling")
# Each is a module with `run(options)`, which prints a report or returns results, and optionally `add_arguments`.
_PACKAGES = {
    "access": ("access_audit", "usage_churn"),
    "alerts": ("alert_rules", "problem_list", "usual_range"),
    "cluster": ("definitions_import", "load_pace", "probe_agreement"),
    "install": ("first_run",),
    "messages": (
        "archive_pace",
        "check_cost",
        "group_page",
        "large_scans",
        "live_tap",
        "masking_cost",
        "protected_peek",
        "replays_pace",
    ),
    "monitoring": (
        "memory",
        "poll_cost",
        "poll_cpu",
        "polling",
        "request_cost",
        "scaling",
        "small_broker",
        "watching_cost",
    ),
    "storage": ("aged", "history"),
    "web": (
        "chart_panels",
        "charts",
        "click_to_chart",
        "first_bytes",
        "gateway_pace",
        "large_topology",
        "live_viewers",
        "main_jobs",
        "many_connections",
        "pages",
        "period_report",
    ),
}
MODULES = {name: f"benchmarks.{package}.{name}" for package, names in _PACKAGES.items() for name in names}
MODULES["features"] = "benchmarks.features"


def main() -> None:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser("python -m benchmarks", description=__doc__, formatter_class=formatter)
    parser.add_argument(
        "--parts", nargs="+", choices=MODULES, default=DEFAULT_PARTS, metavar="NAME", help="run these benchmarks"
    )
    parser.add_argument("--list", action="store_true", help="print the help of every benchmark")
    commands = parser.add_subparsers(title="benchmarks", dest="name", metavar="NAME")
    # Some benchmarks measure their own process's memory, so a run imports only its own module.
    for name in [name for name in sys.argv[1:2] if name in MODULES] or MODULES:
        module = import_module(MODULES[name])
        summary = module.__doc__.partition("\n")[0]
        command = commands.add_parser(name, help=summary, description=module.__doc__, formatter_class=formatter)
        command.set_defaults(run=module.run)
        if hasattr(module, "add_arguments"):
            module.add_arguments(command)
    options = parser.parse_args()
    if options.list:
        print(*(one.format_help() for one in (parser, *commands.choices.values())), sep="\n\n")
    elif options.name:
        _run_benchmark(options)
    else:
        _run_parts(options.parts)


def _run_benchmark(options: argparse.Namespace) -> None:
    print(f"\n{options.name}: {os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f}", flush=True)
    results = options.run(options) or []
    if results:
        print(format_results(results), flush=True)
    save_results(results)


def _run_parts(names: list[str]) -> None:
    """Run each benchmark in its own process, because Django can be set up only once."""
    results: list[Result] = []
    for name in names:
        if subprocess.call([sys.executable, "-m", "benchmarks", name]):
            sys.exit(f"The benchmark {name} failed.")
        results += load_results()
        save_results(results)


if __name__ == "__main__":
    main()
