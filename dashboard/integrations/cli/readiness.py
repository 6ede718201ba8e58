"""Implements the `warren readiness` command."""

from argparse import Namespace

from dashboard.integrations.cli.client import Client
from dashboard.integrations.cli.output import Json, print_json, print_line


def run(client: Client, options: Namespace) -> int:
    broker_id = client.find_broker_id(options.broker)
    path = f"/brokers/{broker_id}/upgrade-readiness"
    report = client.get(path, target=options.target, vhost=options.vhost)
    if options.json:
        print_json(report)
    else:
        _print_report(report)
    return int(report["status"] in {"not_ready", "incomplete"})


def _print_report(report: Json) -> None:
    print_line(f"Current version: RabbitMQ {report['version']}")
    steps = [f"{number}. {step['title']}: {step['detail']}" for number, step in enumerate(report["steps"], 1)]
    _print_section("Upgrade path", steps)
    for finding in report["findings"]:
        lines = [finding["consequence"], f"Fix: {finding['fix']}"]
        if finding["setting"]:
            lines.append(f"Workaround: Before you install {finding['since']}, set {finding['setting']} on every node.")
        for one in finding["objects"]:
            vhost = f" in {one['vhost']}" if one["vhost"] else ""
            lines.append(f"- {one['kind'].replace('_', ' ')} “{one['name']}”{vhost} ({one['detail']})")
        effect = " ".join(filter(None, [finding["effect"], finding["since"]]))
        _print_section(f"[{effect}] {finding['title']}", lines)
    _print_section("Manual checks", [f"{check['since']}: {check['text']}" for check in report["manual_checks"]])
    _print_section("Not checked", [f"{gap['subject']}: {gap['reason']}" for gap in report["not_checked"]])
    print_line()
    print_line(report["summary"])


def _print_section(title: str, lines: list[str]) -> None:
    for line in ["", title, *(f"  {line}" for line in lines)] if lines else ():
        print_line(line)
