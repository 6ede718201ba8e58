"""Implements the `warren problems` command."""

from argparse import Namespace

from brokers.core.units.plurals import format_count_with_noun
from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.output import Json, print_json, print_table, print_to_stderr


def run(client: Client, options: Namespace) -> int:
    if options.own:
        _print_system_problems(client, options)
    else:
        _print_broker_problems(client, options)
        _mention_system_problems(client)
    return 0


def _print_broker_problems(client: Client, options: Namespace) -> None:
    broker_id = None if options.broker is None else client.find_broker_id(options.broker)
    pages = list(
        client.iter_pages(
            "/problems",
            broker_id=broker_id,
            vhost=options.vhost,
            severity=options.severity,
            status=options.status,
            recommendation={"only": "true", "exclude": "false"}.get(options.recommendations),
        )
    )
    problems = [problem for page in pages for problem in page["items"]]
    if failed := pages[0]["failed_checks"]:
        print_to_stderr(f"Problems may be missing, because checks are failing: {', '.join(failed)}.")
    if all(problem["vhost"] != options.vhost for problem in problems):
        client.warn_if_vhost_is_unknown(options.vhost, broker_id)
    if options.json:
        print_json(problems)
        return
    shown = [problem for problem in problems if options.recommendations or not problem["recommendation"]]
    if shown:
        print_problems(client, shown)
    else:
        print_to_stderr("No problems found.")
    if hidden := len(problems) - len(shown):
        print_to_stderr(f"{format_count_with_noun(hidden, 'recommendation')} not shown. Add --recommendations include.")


def print_problems(client: Client, problems: list[Json]) -> None:
    rows = [
        (
            problem["severity"],
            problem["status"],
            client.broker_names.get(problem["broker_id"], str(problem["broker_id"])),
            problem["vhost"] or "",
            problem["name"],
            problem["title"],
            problem["key"],
        )
        for problem in problems
    ]
    print_table(("SEVERITY", "STATUS", "BROKER", "VHOST", "OBJECT", "PROBLEM", "KEY"), rows)


def _print_system_problems(client: Client, options: Namespace) -> None:
    problems = client.get_all_pages("/system/problems", severity=options.severity, status=options.status)
    if options.json:
        print_json(problems)
    elif not problems:
        print_to_stderr("No problems found.")
    else:
        rows = [[str(one[name]) for name in ("severity", "status", "title", "detail", "id")] for one in problems]
        print_table(("SEVERITY", "STATUS", "PROBLEM", "DETAIL", "KEY"), rows)


def _mention_system_problems(client: Client) -> None:
    """Use standard error, because scripts expect a broker in each row of the output."""
    try:
        count = len(client.get_all_pages("/system/problems"))
    except ApiError as error:
        print_to_stderr(f"Could not list Warren’s own problems. {error}")
        return
    if count:
        print_to_stderr(f"Warren itself has {format_count_with_noun(count, 'open problem')}. Add --own for details.")
