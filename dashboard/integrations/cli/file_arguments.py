"""Defines the arguments of the commands that export and apply files."""

from argparse import ArgumentParser

from dashboard.integrations.cli.quantities import build_int_type


def add_rules_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    export = verbs.add_parser("export", help="write all rules to a file")
    export.add_argument("file", nargs="?", default="-", help="the file to write (default: standard output)")
    apply = verbs.add_parser("apply", help="add and update rules from a Warren or Prometheus rules file")
    apply.add_argument("file", help="the YAML file to read")
    apply.add_argument("--dry-run", action="store_true", help="only print what would change")
    apply.add_argument("--prune", action="store_true", help="delete rules that are not in the file")
    apply.add_argument(
        "--yes", action="store_true", help="save converted Prometheus rules instead of only printing them"
    )
    apply.add_argument("--broker", default="", help="limit Prometheus rules to this broker name or pattern")
    test = verbs.add_parser("backtest", help="print when the rules in a file would have fired, as JSON lines")
    test.add_argument("file", help="the YAML file to read")
    test.add_argument("--span", default="7d", help="how far back to test, such as 24h (default: 7d)")
    export.add_argument("--json", action="store_true", help="write JSON instead of YAML")
    apply.add_argument("--json", action="store_true", help="print the changes as JSON")
    test.add_argument("--json", action="store_true", help="has no effect: the output is always JSON")


def add_teams_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    export = verbs.add_parser("export", help="write all teams to a file")
    export.add_argument("file", nargs="?", default="-", help="the file to write (default: standard output)")
    apply = verbs.add_parser("apply", help="add and update teams from a file")
    apply.add_argument("file", help="the YAML file to read")
    apply.add_argument("--dry-run", action="store_true", help="only print what would change")
    apply.add_argument("--prune", action="store_true", help="delete teams that are not in the file")


def add_dashboards_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    export = verbs.add_parser("export", help="write all shared dashboards to a file")
    export.add_argument("file", nargs="?", default="-", help="the file to write (default: standard output)")
    apply = verbs.add_parser("apply", help="add and update shared dashboards from a file")
    apply.add_argument("file", help="the YAML file to read")
    apply.add_argument("--dry-run", action="store_true", help="only print what would change")
    apply.add_argument("--prune", action="store_true", help="delete dashboards that are not in the file")
    for verb in (export, apply):
        verb.add_argument("--private", action="store_true", help="use your private dashboards instead (remote only)")


def add_definitions_arguments(parser: ArgumentParser) -> None:
    verbs = parser.add_subparsers(dest="verb", required=True)
    export = verbs.add_parser("export", help="write a definitions file")
    diff = verbs.add_parser("diff", help="compare a file with the broker; exit with 1 if they differ")
    load = verbs.add_parser("import", help="import a file; exit with 1 if any part was not applied")
    for verb in (export, diff, load):
        verb.add_argument("broker", help="the broker's name in Warren")
        verb.add_argument("--vhost", default="", help="only this vhost (default: the whole broker)")
    export.add_argument("file", nargs="?", default="-", help="default: standard output")
    export.add_argument(
        "--backup", action="store_true", help="export the latest nightly backup instead of the current definitions"
    )
    export.add_argument("--json", action="store_true", help="has no effect: an export is always JSON")
    for verb in (diff, load):
        verb.add_argument("file", help="a definitions file, or - for standard input")
        verb.add_argument("--from-vhost", default="", help="the vhost in the file whose objects go into --vhost")
        verb.add_argument("--json", action="store_true", help="print the REST API response")
    diff.add_argument("--ignore-extra", action="store_true", help="ignore objects that exist only on the broker")
    load.add_argument("--dry-run", action="store_true", help="only show what would change")
    load.add_argument("--delete-extra", action="store_true", help="also delete extra objects in the file's sections")
    load.add_argument(
        "--expected-messages",
        type=build_int_type(),
        metavar="N",
        help="allow deletions and policy changes that delete up to N messages, or remove their dead-letter route",
    )
