"""Checking and editing a RabbitMQ user's permissions."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.releases.scenarios.program import Program, Steps


def edit_permissions(program: Program) -> Steps:
    with _create_user(program) as user:
        program.wait_for_backlog("orders", 0)
        plans = "/brokers/1/access/plans"
        edit = {"operation": "set_permissions", "user": user, "vhost": program.vhost, "read": "^orders$"}
        yield "invalid pattern", program.request("POST", plans, {"edits": [edit | {"read": "("}]})
        plan = program.require("POST", plans, {"edits": [edit]})
        yield "plan", plan
        yield "apply", program.request("POST", f"{plans}/{plan['body']['id']}/apply", {})
        yield "on the broker", program.broker.api("GET", f"permissions/{program.vhost}/{user}")
        yield "apply again", program.request("POST", f"{plans}/{plan['body']['id']}/apply", {})
        undo = program.require("POST", f"{plans}/{plan['body']['id']}/undo")
        yield "undo", program.request("POST", f"{plans}/{undo['body']['id']}/apply", {})
        yield "on the broker after undo", program.broker.api("GET", f"permissions/{program.vhost}/{user}")


def check_permissions(program: Program) -> Steps:
    with _create_user(program) as user:
        program.wait_for_backlog("orders", 0)
        may = "access", "may", user, program.vhost
        yield "allowed", program.run(*may, "basic.publish", "exchange=orders", "routing_key=created", "--broker=shop")
        yield "denied", program.run(*may, "basic.consume", "queue=orders", "--broker=shop")
        yield "unknown broker", program.run(*may, "basic.consume", "queue=orders", "--broker=missing")


@contextmanager
def _create_user(program: Program) -> Iterator[str]:
    user = f"{program.vhost}-app"
    program.broker.api("PUT", f"users/{user}", {"password_hash": "", "tags": ""})
    try:
        patterns = {"configure": "", "write": "^orders$", "read": ""}
        program.broker.api("PUT", f"permissions/{program.vhost}/{user}", patterns)
        yield user
    finally:
        program.broker.delete_user(user)
