"""The features that run as jobs or change something, and their previews."""

import time
from collections.abc import Callable
from typing import Any, Final

from benchmarks.features.console import BROKER, Console, FeatureError
from benchmarks.features.installation import DEAD, VHOST, Installation
from benchmarks.features.reads import ORDER, QUEUE

_REPLAY: Final = {"broker_id": 1, "vhost": VHOST, "queue": DEAD, "to_own_queue": True}
_BUSY: Final = frozenset({"queued", "running"})
_LONGEST_S: Final = 900


def peek(console: Console, count: int) -> bytes:
    """Wait until the groups of `count` messages show."""
    console.call("POST", f"{QUEUE}/scan", {})
    return _wait_for(console, f"{QUEUE}/scan", lambda status: (status["scan"] or {}).get("messages") == count)


def time_peek(console: Console, installation: Installation) -> None:
    def index() -> bytes:
        return _wait_for(console, f"{QUEUE}/scan", lambda status: status["state"] not in _BUSY)

    count = installation.dead_letters
    console.time("job: a peek, until its groups show", lambda: peek(console, count), repeats=False, is_job=True)
    console.time("job: the rest of that peek", index, repeats=False, is_job=True)
    console.time_api("GET the problems of that peek", "/problems")


def time_previews(console: Console, installation: Installation) -> None:
    rule = {"name": "backlog", "measure": "ready", "above": 5}
    policy = {"vhost": VHOST, "name": "limit", "pattern": "^app", "definition": {"max-length": 10**6}}
    edits = [
        {"operation": "set_permissions", "user": user, "vhost": VHOST, "configure": "", "write": "", "read": "^new"}
        for user in installation.users[:10]
    ]
    for name, (path, body) in {
        "a dry run": ("/replays", _REPLAY | {"dry_run": True}),
        "a dry run with a text filter": ("/replays", _REPLAY | {"dry_run": True, "filters": {"text": ORDER}}),
        "a purge's preview": ("/brokers/1/operations/queue.purge", {"vhost": VHOST, "name": DEAD, "dry_run": True}),
        "a policy's preview": ("/brokers/1/operations/policy.set", policy | {"dry_run": True}),
        "a plan of 10 permissions": ("/brokers/1/access/plans", {"edits": edits}),
        "a rule's backtest": ("/alerts/rules/backtest", rule),
    }.items():
        console.time_api(f"POST {name}", path, body, method="POST")


def time_changes(console: Console, installation: Installation) -> None:
    edit = {"operation": "set_permissions", "user": installation.users[0], "vhost": VHOST, "read": f"^{time.time()}"}
    plan = console.call("POST", "/brokers/1/access/plans", {"edits": [edit]})
    for name, (path, body) in {
        "a plan's change": (f"/brokers/1/access/plans/{plan['id']}/apply", {}),
        "a new access review": ("/brokers/1/access/reviews", {"name": "Review"}),
        "a new queue": ("/brokers/1/operations/queue.declare", {"vhost": VHOST, "name": f"new-{time.time()}"}),
        "a message": (f"/brokers/1/queues/{VHOST}/{installation.queues[-1]}/publish", {"messages": [{"body": "x"}]}),
        "a flow probe": ("/brokers/1/probe", {"vhost": VHOST}),
        "2% of the messages to the archive": (f"{QUEUE}/messages/take", {"count": installation.dead_letters // 50}),
    }.items():
        console.time_api(f"POST {name}", path, body, method="POST", repeats=False)
    _time_replay(console, "job: a replay of 2% of the messages", first=installation.dead_letters // 50)


def time_moves(console: Console, installation: Installation) -> None:
    """This empties the dead-letter queue."""
    export = f"messages export {BROKER} {VHOST} {DEAD} --reveal benchmark --count {installation.dead_letters}"
    console.time_command(export, is_remote=False, output="messages.jsonl")
    _time_replay(console, "job: a replay")
    replay_id = console.call("GET", "/replays")["items"][0]["id"]
    console.time_api("GET a replay's messages as CSV", f"/replays/{replay_id}/letters?format=csv")
    console.time_command(f"messages publish {BROKER} {VHOST} dlx", is_remote=False, source="messages.jsonl")


def _time_replay(console: Console, name: str, **options: int) -> None:
    def replay() -> bytes:
        path = f"/replays/{console.call('POST', '/replays', _REPLAY | options)['id']}"
        _wait_for(console, path, lambda job: job["state"] not in _BUSY)
        counts = console.call("GET", path)["counts"]
        if not 0 < counts["sent"] == counts["total"]:
            raise FeatureError(str(counts))
        return b""

    console.time(name, replay, repeats=False, is_job=True)


def _wait_for(console: Console, path: str, is_done: Callable[[Any], bool]) -> bytes:
    """Ask more rarely over time, so that asking is a small part of the cost."""
    began = time.monotonic()
    while not is_done(answer := console.call("GET", path)):
        if answer["state"] == "failed" or time.monotonic() > began + _LONGEST_S:
            raise FeatureError(str(answer)[:300])
        time.sleep(min(1, 0.1 + (time.monotonic() - began) / 30))
    return b""
