"""Race cases for access plans that delete a vhost or a user."""

import io
import json
import re
from contextlib import suppress
from functools import partial

from django.core.management import CommandError, call_command

from brokers.access.plans import plan_storage
from brokers.access.plans.edits import parse_edits
from dashboard.access.actions import plans as access
from dashboard.accounts.audit import get_command_line_actor
from dashboard.common.confirmations.contract import NO_CONSENT
from dashboard.common.confirmations.preview import DestructiveAction
from tests.common.confirmations.cases_messages import Previewed, number_after, press, preview_of
from tests.common.confirmations.cases_operations import CLIENT, client_case
from tests.common.confirmations.race import QUEUE, Case, Scene
from tests.support.warren.pages import Page


def build_delete_vhost_edits(scene: Scene) -> list[dict[str, str]]:
    return [{"operation": "delete_vhost", "vhost": scene.vhost}]


def preview_plan_page(scene: Scene, plan_id: int) -> Previewed:
    page = Page.open(scene.client, f"/brokers/{scene.broker.pk}/access/plans/{plan_id}")
    return number_after("Up to", page.text), press(page, re.search(r"Apply \d+ changes?", page.text)[0], scene.vhost)


def delete_on_page(scene: Scene) -> Previewed:
    return preview_plan_page(
        scene, plan_storage.create_access_plan(scene.broker, parse_edits(build_delete_vhost_edits(scene)), "root").pk
    )


def create_by_plan(scene: Scene) -> None:
    scene.rabbit.api("DELETE", f"vhosts/{scene.vhost}")
    plan = plan_storage.create_access_plan(
        scene.broker, parse_edits([{"operation": "add_vhost", "vhost": scene.vhost}]), "root"
    )
    access.apply_plan(get_command_line_actor(), plan, NO_CONSENT)
    scene.rabbit.api("PUT", f"queues/{scene.vhost}/{QUEUE}", {"durable": True})


def undo_on_page(scene: Scene) -> Previewed:
    return preview_plan_page(
        scene, access.create_undo_plan(get_command_line_actor(), scene.broker.access_plans.earliest("pk")).pk
    )


def delete_by_api(scene: Scene, edits: list[dict[str, str]] | None = None) -> Previewed:
    plans = f"/brokers/{scene.broker.pk}/access/plans"
    response = scene.api.call("POST", plans, {"edits": edits or build_delete_vhost_edits(scene)})
    path = f"{plans}/{json.loads(response.content)['id']}/apply"
    preview = preview_of(scene, "POST", path, {"dry_run": True})
    body = {"confirm": CLIENT.user if edits else scene.vhost, "confirmation": preview["confirmation"]}
    return preview["messages"], partial(scene.api.call, "POST", path, body)


def delete_user(scene: Scene) -> Previewed:
    return delete_by_api(scene, [{"operation": "delete_user", "user": CLIENT.user}])


def delete_by_command(scene: Scene) -> Previewed:
    file, errors = scene.fixture("tmp_path") / "plan.json", io.StringIO()
    file.write_text(json.dumps(build_delete_vhost_edits(scene)))
    call_command("access", "apply", "shop", str(file), "--dry-run", stderr=errors)
    shown = number_after("Up to", errors.getvalue())

    def confirm() -> None:
        with suppress(CommandError):
            call_command("access", "apply", "shop", str(file), f"--expected-messages={shown}")

    return shown, confirm


CASES = [
    Case("delete vhost page", DestructiveAction.ACCESS_PLAN, delete_on_page),
    Case("delete vhost by undo", DestructiveAction.ACCESS_PLAN, undo_on_page, prepare=create_by_plan, slow=True),
    Case("delete vhost API", DestructiveAction.ACCESS_PLAN, delete_by_api, slow=True),
    Case("delete vhost command", DestructiveAction.ACCESS_PLAN, delete_by_command, slow=True),
    client_case("delete user by plan", kind=DestructiveAction.ACCESS_PLAN, preview=delete_user),
]
