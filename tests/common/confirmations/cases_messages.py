"""Race cases for purges, replays, failure groups, archived messages and removing a broker."""

import io
import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from django.core.management import CommandError, call_command

from brokers.jobs.models import LIVE, Job
from brokers.messages.jobs.archive import archiving
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.store import storage
from dashboard.accounts.rights import load_rights
from dashboard.common.confirmations.preview import DestructiveAction
from dashboard.integrations.cli.client import Client
from dashboard.integrations.mcp.caller import CALLER, Caller, ToolCallError
from dashboard.integrations.mcp.write_tools import purge_queue, replay_messages
from tests.common.confirmations.race import QUEUE, Case, Scene
from tests.support.messages.dead_letters import run_job_inline
from tests.support.messages.groups import compute_group
from tests.support.waiting import wait_until
from tests.support.warren.pages import Page

Previewed = tuple[int, Callable[[], object]]


def number_after(words: str, text: str) -> int:
    found = re.search(rf"{words} (\d+)", text)
    assert found, text
    return int(found[1])


def run_jobs() -> None:
    for job in Job.objects.filter(state__in=LIVE):
        assert run_job_inline(job).state == "done", job.detail


def press(page: Page, button: str, typed: str) -> Callable[[], object]:
    return lambda: (page.press(button, typed=typed), run_jobs())


def declare_work(scene: Scene) -> None:
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": QUEUE}
    scene.rabbit.api("PUT", f"queues/{scene.vhost}/work", {"durable": True, "arguments": arguments})


def dead_letter(scene: Scene, count: int) -> None:
    expected = scene.count() + count
    scene.publish(count, "work")
    with scene.rabbit.connect(scene.vhost) as connection:
        channel = connection.channel()
        for _ in range(count):
            channel.basic_reject(channel.basic_get("work")[0].delivery_tag, requeue=False)
    wait_until(lambda: scene.count() == expected, 20, "the dead letters")


def archive(scene: Scene, count: int) -> None:
    scene.publish(count)
    archiving.archive_messages(scene.broker, scene.vhost, QUEUE, count, "root")


def count_archived(_scene: Scene) -> int:
    return storage.get_stored_messages().count()


def dry_run_page(scene: Scene, action: str = "replay", **fields: str) -> Previewed:
    form = {"vhost": scene.vhost, "name": QUEUE, **fields}
    page = Page(scene.client.post(f"/brokers/{scene.broker.pk}/dead-letters/{action}", form))
    button = re.search(r"(?:Delete|Replay) (\d+) messages", page.text)
    assert button, page.text
    return int(button[1]), press(page, button[0], QUEUE)


def delete_group(scene: Scene) -> Previewed:
    message = peek_queue(scene.broker, scene.vhost, QUEUE, 1).messages[0].raw
    return dry_run_page(scene, action="delete", group=compute_group(message.properties, message.body).key)


def replay_api(scene: Scene) -> Previewed:
    body = {"broker_id": scene.broker.pk, "vhost": scene.vhost, "queue": QUEUE, "to_own_queue": True}
    report = json.loads(scene.api.call("POST", "/replays", body | {"dry_run": True}).content)
    body["confirmation"] = report["confirmation"]
    return report["chosen"], lambda: (scene.api.call("POST", "/replays", body), run_jobs())


def replay_command(scene: Scene) -> Previewed:
    def run_jobs_and_poll(client: Client, path: str) -> Iterator[dict[str, Any]]:
        run_jobs()
        yield client.get(path)

    scene.fixture("monkeypatch").setattr(Client, "poll_job_status", run_jobs_and_poll)
    command, output = ("replay", "shop", scene.vhost, QUEUE, "--to-own-queue"), io.StringIO()
    call_command(*command, "--dry-run", stdout=output)
    report = json.loads(output.getvalue())

    def confirm() -> None:
        with suppress(CommandError):
            call_command(*command, "--confirmation", report["confirmation"])

    return report["chosen"], confirm


def mcp_tool(scene: Scene, tool: Callable[..., str], words: str) -> Previewed:
    CALLER.set(Caller(load_rights(scene.api.user), "", "http://warren", "warren", may_act=True))
    answer = tool("shop", scene.vhost, QUEUE)

    def confirm() -> None:
        with suppress(ToolCallError):
            tool("shop", scene.vhost, QUEUE, confirm=re.search(r"confirm=(\w+)", answer)[1])
        run_jobs()

    return number_after(words, answer), confirm


def archive_page(scene: Scene) -> Previewed:
    listed = Page.open(scene.client, f"/brokers/{scene.broker.pk}/archive", vhost=scene.vhost, name=QUEUE)
    page = listed.follow(f"Delete {count_archived(scene)}…")
    return number_after("Up to", page.text), press(page, "Delete archived messages", QUEUE)


def archive_api(scene: Scene) -> Previewed:
    path, body = f"/brokers/{scene.broker.pk}/inbox/discard", {"vhost": scene.vhost, "queue": QUEUE, "ids": None}
    preview = preview_of(scene, "POST", path, body | {"dry_run": True})
    return preview["messages"], partial(scene.api.call, "POST", path, body | {"confirmation": preview["confirmation"]})


def removal_page(scene: Scene) -> Previewed:
    page = Page.open(scene.client, f"/settings/brokers/{scene.broker.pk}/remove")
    return number_after("Up to", page.text), press(page, "Remove shop", "shop")


def removal_api(scene: Scene) -> Previewed:
    path = f"/brokers/{scene.broker.pk}?name=shop"
    shown = preview_of(scene, "DELETE", f"{path}&dry_run=true")["messages"]
    # This call has no count, and must not delete archived messages silently.
    assert scene.api.status(path, "DELETE") == 409
    return shown, partial(scene.api.call, "DELETE", f"{path}&expected_messages={shown}")


def purge_api(scene: Scene) -> Previewed:
    path = f"/brokers/{scene.broker.pk}/queues/{scene.vhost}/{QUEUE}/messages?confirm={QUEUE}"
    shown = preview_of(scene, "DELETE", f"{path}&dry_run=true")["messages"]
    return shown, partial(scene.api.call, "DELETE", f"{path}&expected_messages={shown}")


def preview_of(scene: Scene, method: str, path: str, body: Any = None) -> dict[str, Any]:
    answer = scene.api.call(method, path, body)
    assert answer.status_code == 200, answer.content
    return json.loads(answer.content)["preview"]


dead_letters_case = partial(Case, prepare=declare_work, add=dead_letter, slow=True)
archive_case = partial(Case, add=archive, count=count_archived)
CASES = [
    Case("purge in the messages API", DestructiveAction.OPERATION, purge_api),
    Case("purge MCP", DestructiveAction.OPERATION, partial(mcp_tool, tool=purge_queue, words="Up to")),
    dead_letters_case(
        "delete all dead letters", DestructiveAction.DELETE_DEAD_LETTERS, partial(dry_run_page, action="delete")
    ),
    dead_letters_case("delete a failure group", DestructiveAction.DELETE_DEAD_LETTERS, delete_group),
    dead_letters_case("replay page", DestructiveAction.REPLAY, partial(dry_run_page, to="own_queue")),
    dead_letters_case("replay API", DestructiveAction.REPLAY, replay_api),
    dead_letters_case("replay command", DestructiveAction.REPLAY, replay_command),
    dead_letters_case("replay MCP", DestructiveAction.REPLAY, partial(mcp_tool, tool=replay_messages, words="At most")),
    archive_case("delete archived page", DestructiveAction.DELETE_ARCHIVED, archive_page),
    archive_case("delete archived API", DestructiveAction.DELETE_ARCHIVED, archive_api),
    archive_case("remove broker page", DestructiveAction.REMOVE_BROKER, removal_page),
    archive_case("remove broker API", DestructiveAction.REMOVE_BROKER, removal_api),
]
