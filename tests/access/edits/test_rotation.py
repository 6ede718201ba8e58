"""Rotating a credential: copy the user, move its clients, and delete it."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers.access.models import Plan
from brokers.access.plans.rollback import create_undo_plan
from brokers.access.records import Key, RecordKind, Value
from brokers.access.state import fetch_records
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox, apply
from tests.access.edits.test_member_history import Member
from tests.access.usage.conftest import connect_as, cover
from tests.messages.replays.dialogs import Dialog
from tests.support.builders import make_user
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.gate
MODULE = "tests.access.edits.rotating_clients"
NEEDED = r"^(orders|tasks|amq\.(default|topic)|celery.*|.*\.pidbox)$"


def prepare_user(place: BrokerSandbox) -> Member:
    ana = Member(place)
    place.user("billing", tags="monitoring")
    place.permit(ana.user, ana.vhost, NEEDED, NEEDED, NEEDED)
    topic = {"exchange": "amq.topic", "write": r"^eu\.", "read": r"^eu\."}
    place.real.api("PUT", f"topic-permissions/{ana.vhost}/{ana.user}", topic)
    place.real.api("PUT", f"user-limits/{ana.user}/max-connections", {"value": 50})
    return ana


def fetch_user(place: BrokerSandbox, user: str) -> dict[Key, Value]:
    return {key._replace(user=""): value for key, value in fetch_records(place.broker).items() if key.user == user}


def create_plan(ana: Member, **edit: str) -> dict:
    response = ana.api.call("POST", f"/brokers/{ana.place.broker.pk}/access/plans", {"edits": [edit]})
    assert response.status_code == 201, response.content
    return response.json()


def test_form_copies_a_user_and_undo_removes_the_copy(place: BrokerSandbox) -> None:
    ana, new = prepare_user(place), place.name("billing-2")
    browser, access = signed_in(ana.account), f"/brokers/{place.broker.pk}/access"
    original = fetch_user(place, ana.user)
    assert {key.kind for key in original} == set(RecordKind) - {RecordKind.VHOST, RecordKind.VHOST_LIMITS}
    form = Dialog(browser, f"{access}/edit?operation=copy_user&user={ana.user}")
    assert "already exists" in form.submit(new_user=ana.user).text

    form.submit(new_user=new)
    plan, passwords = apply(Plan.objects.get())

    assert fetch_user(place, new) == fetch_user(place, ana.user) == original
    assert place.can_sign_in(new, passwords[new], ana.vhost)
    assert place.can_sign_in(ana.user, "first", ana.vhost)
    apply(create_undo_plan(plan, "ana"))
    assert (fetch_user(place, new), fetch_user(place, ana.user)) == ({}, original)


def test_delete_preview_says_what_warren_cannot_know(any_place: BrokerSandbox) -> None:
    edit = {"operation": "delete_user", "user": any_place.user("billing")}

    def read_warning() -> str:
        return next(one["says"] for one in any_place.plan(edit).preview["warnings"] if one["code"] == "unseen_clients")

    assert "such as a nightly job" in read_warning()
    assert "Without the event listener" in read_warning()
    cover(any_place.broker, 12)
    assert "has recorded sign-ins for 12 d." in read_warning()


@pytest.mark.slow
def test_user_page_shows_only_the_connections_that_a_member_may_see(any_place: BrokerSandbox) -> None:
    ana, hidden = Member(any_place), any_place.vhost("hidden")
    any_place.permit(ana.user, hidden)
    url = f"/brokers/{any_place.broker.pk}/access/user?name={ana.user}"
    root, tenant = signed_in(ana.account), signed_in(make_user("milo", (Role.OPERATOR, any_place.broker, ana.vhost)))

    def read_card(browser) -> str:
        return Dialog(browser, url).text.partition("Connected now")[2].partition("nightly job")[0]

    with ExitStack() as stack:
        for vhost, name in ((ana.vhost, "<b>web"), (hidden, "secret-job")):
            stack.enter_context(connect_as(any_place.real, vhost, ana.user, name, password="first"))
        wait_until(lambda: all(text in read_card(root) for text in ("<b>web", "secret-job")), 30, "both clients")
        assert "127.0.0.1" in read_card(root)
        assert [text in read_card(tenant) for text in ("<b>web", "secret-job", "127.0.0.1")] == [True, False, False]


@contextmanager
def run_application(ana: Member, folder: Path, name: str, user: str, password: str) -> Iterator[None]:
    """Run the clients during the block. Any failed publish makes them exit with an error."""
    url = f"amqp://{user}:{password}@127.0.0.1:{urlsplit(ana.place.real.amqp).port}/{ana.vhost}"
    log = folder / f"{name}.log"
    environment = {"BROKER_URL": url, "FOLDER": str(folder), "NAME": name, "PATH": os.defpath}
    celery = ["celery", "-A", MODULE, "worker", "--pool=solo", f"--hostname={name}", "--loglevel=warning"]
    with log.open("w") as out:
        options = {"env": environment, "stdout": out, "stderr": out}
        with (
            subprocess.Popen([sys.executable, "-m", *celery], **options) as worker,
            subprocess.Popen([sys.executable, "-m", MODULE], stdin=subprocess.PIPE, **options) as clients,
        ):
            try:
                wait_for_traffic(folder, name)
                yield
                assert (clients.poll(), worker.poll()) == (None, None), log.read_text()
                clients.communicate(timeout=scale_timeout(30))
                assert clients.returncode == 0, log.read_text()
            finally:
                clients.kill()
                worker.terminate()
    assert "REFUSED" not in log.read_text()


def read_ids(folder: Path, file: str) -> set[str]:
    return set((folder / file).read_text().split()) if (folder / file).exists() else set()


def wait_for_traffic(folder: Path, name: str) -> None:
    """Wait until 20 more messages from each of an application's publishers were handled."""
    earlier = read_ids(folder, "sent")

    def is_flowing() -> bool:
        new = read_ids(folder, "handled") - earlier
        return all(sum(one.startswith(f"{name}-{kind}") for one in new) >= 20 for kind in ("pika", "celery"))

    wait_until(is_flowing, 120, f"the traffic of {name}", (folder / f"{name}.log").read_text)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_rotation_under_traffic_has_no_failed_publish(place: BrokerSandbox, tmp_path: Path) -> None:
    ana, new = prepare_user(place), place.name("billing-2")
    browser, page = signed_in(ana.account), f"/brokers/{place.broker.pk}/access/user?name={ana.user}"

    def list_clients(user: str) -> set[str]:
        return {one["client"] for one in ana.api.get(f"/brokers/{place.broker.pk}/connections?user={user}")["items"]}

    with ExitStack() as new_clients:
        with run_application(ana, tmp_path, "blue", ana.user, "first"):
            plan = create_plan(ana, operation="copy_user", user=ana.user, new_user=new)
            password = ana.post(f"access/plans/{plan['id']}/apply", {})["passwords"][new]
            new_clients.enter_context(run_application(ana, tmp_path, "green", new, password))
            # Celery's connections have no name.
            expected = [{"blue", ana.user}, {"green", new}]
            wait_until(lambda: [list_clients(ana.user), list_clients(new)] == expected, 60, "each user's clients")
            assert f"blue {ana.vhost} 127.0.0.1 1" in Dialog(browser, page).text
            assert create_plan(ana, operation="delete_user", user=ana.user)["connections"]
        wait_until(lambda: "No client is connected" in Dialog(browser, page).text, 60, "the old clients are gone")

        plan = create_plan(ana, operation="delete_user", user=ana.user)
        assert plan["connections"] == []
        assert ana.post(f"access/plans/{plan['id']}/apply", {"confirm": ana.user})["state"] == "applied"

        assert not place.can_sign_in(ana.user, "first", ana.vhost)
        wait_for_traffic(tmp_path, "green")
        sent = read_ids(tmp_path, "sent")
        wait_until(lambda: sent <= read_ids(tmp_path, "handled"), 60, "every confirmed message is handled")
