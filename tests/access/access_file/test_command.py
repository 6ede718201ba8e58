"""`warren access apply` with an access file, on a real broker."""

import json
import resource
import stat
from unittest.mock import Mock

import pika
import pytest
from django.core.management import call_command

from brokers.access.models import Plan
from brokers.access.plans.rollback import create_undo_plan
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import AuditEntry
from dashboard.integrations.cli.access_apply import _save_passwords
from dashboard.integrations.cli.output import CliError
from tests.access.access_file.conftest import export_own_part
from tests.access.edits.conftest import apply
from tests.support.builders import make_broker
from tests.support.warren.dashboard_server import free_port

pytestmark = pytest.mark.gate
NOTHING = {"configure": "", "write": "", "read": ""}


@pytest.fixture
def write(tmp_path):
    def write_file(document):
        file = tmp_path / "access.json"
        file.write_text(json.dumps(document))
        return file

    return write_file


def test_dry_run_apply_second_run_and_undo(any_place, access, write):
    place = any_place
    user, vhost = place.user("app"), place.vhost("shop")
    place.permit(user, vhost, read="a")
    document = {"users": {user: {"tags": ["management"]}}, "vhosts": {vhost: {"permissions": {user: NOTHING}}}}
    command = ("apply", place.broker.name, write(document))
    changes = (
        f"User {user}: changed (tags “” → “management”)\nPermissions of {user} in {vhost}: changed (read “a” → “”)\n"
    )
    assert access(*command, "--check")[:2] == (1, changes)
    assert access(*command, "--dry-run")[:2] == (0, changes)
    assert place.row(user, vhost)["read"] == "a"

    assert access(*command)[:2] == (0, changes)
    assert (place.row(user, vhost), place.whoami(user, "first")) == (NOTHING, 200)
    assert access(*command) == (0, "Nothing to change.\n", "")
    assert AuditEntry.objects.get(action="access.apply").intent["changes"] == changes.splitlines()

    apply(create_undo_plan(Plan.objects.get(state="applied"), "tester"))
    assert (place.row(user, vhost)["read"], place.whoami(user, "first")) == ("a", 401)


def test_an_export_sets_up_another_broker(place, access, tmp_path):
    user, certificate, vhost = place.user("app"), place.name("certificate"), place.vhost("shop")
    place.real.api("PUT", f"users/{certificate}", {"password_hash": "", "tags": "management"})
    place.permit(user, vhost, read="^orders$")
    place.real.api("PUT", f"topic-permissions/{vhost}/{user}", {"exchange": "amq.topic", "write": "^eu", "read": ""})
    file, passwords = tmp_path / "access.yaml", tmp_path / "passwords.json"
    file.write_text(export_own_part(access, place))
    place.clean()

    status, output, notes = access("apply", place.broker.name, file, "--passwords", passwords)
    assert status == 0, notes
    [(name, password)] = json.loads(passwords.read_text()).items()
    assert (name, stat.S_IMODE(passwords.stat().st_mode)) == (user, 0o600)
    assert place.can_sign_in(user, password, vhost)
    assert password not in output + notes
    assert place.whoami(certificate, "") == 401
    assert export_own_part(access, place) == file.read_text()
    # The same command works again, and leaves the passwords alone.
    assert access("apply", place.broker.name, file, "--passwords", passwords)[0] == 0
    assert json.loads(passwords.read_text()) == {user: password}


def test_nothing_changes_unless_the_passwords_can_be_saved(any_place, access, write, tmp_path):
    user, earlier = any_place.name("new"), tmp_path / "earlier.json"
    earlier.write_text("kept")
    command = ("apply", any_place.broker.name, write({"users": {user: {}}}))
    for name in (None, "", "-", earlier, tmp_path, tmp_path / "missing/passwords.json"):
        status, _, error = access(*command, *([] if name is None else ["--passwords", name]))
        assert (status, "Nothing was changed" in error) == (3, True), error
    assert access(*command, "--dry-run")[0] == 0
    assert any_place.real.api("GET", f"users/{user}", expect=(404,)) is None
    assert earlier.read_text() == "kept"


def test_a_file_without_room_is_noticed_before_the_plan_starts(tmp_path):
    start, limits = Mock(), resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, limits[1]))
    try:
        with pytest.raises(CliError, match=r"File too large\. Nothing was changed"):
            _save_passwords(start, str(tmp_path / "passwords.json"), 1)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert (start.called, list(tmp_path.iterdir())) == (False, [])


def test_a_list_of_edits_can_save_its_passwords_but_not_prune(any_place, access, write, tmp_path):
    user, passwords = any_place.user("app", tags="management"), tmp_path / "passwords.json"
    command = ("apply", any_place.broker.name, write([{"operation": "change_password", "user": user}]))
    assert access(*command, "--prune")[0] == access(*command, "--check")[0] == 3
    status, output, error = access(*command)
    assert (status, output, "Nothing was changed" in error) == (3, "", True)
    status, output, _ = access(*command, "--passwords", passwords)
    assert (status, json.loads(output)["passwords"]) == (0, None)
    assert any_place.whoami(user, json.loads(passwords.read_text())[user]) == 200


def test_extras_are_drift_and_a_connected_user_needs_consent(any_place, access, write):
    place = any_place
    user, vhost = place.user("stranger"), place.vhost("shop")
    place.permit(user, vhost)
    command = ("apply", place.broker.name, write({"vhosts": {vhost: {}}}))
    assert access(*command, "--check")[0] == 1
    status, output, _ = access(*command)
    assert (status, output.startswith(f"Skipped: Permissions of {user} in {vhost}: Not in the file.")) == (0, True)

    parameters = pika.URLParameters(place.real.amqp)
    parameters.virtual_host, parameters.credentials = vhost, pika.PlainCredentials(user, "first")
    connection = pika.BlockingConnection(parameters)
    assert access(*command, "--prune", "--dry-run")[0] == 0
    for consent in ([], ["--revoke", "someone-else"]):
        status, _, error = access(*command, "--prune", *consent)
        assert (status, f"connected and not in the file: {user}." in error) == (3, True)
    assert connection.channel().is_open
    assert access(*command, "--prune", "--revoke", user)[0] == 0
    assert place.row(user, vhost) is None
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker):
        connection.process_data_events(10)


def test_an_unlisted_administrator_is_drift(any_place, access, write):
    command = ("apply", any_place.broker.name, write({"users": {any_place.user("app"): {}}}), "--check")
    assert access(*command)[:2] == (0, "No drift.\n")
    user = any_place.user("intruder", tags="administrator")
    status, output, _ = access(*command)
    assert (status, output.startswith(f"User {user}: An administrator that is not in the file")) == (1, True)


def test_warrens_own_users_keep_their_access(any_place, access, write):
    place = any_place
    vhost, monitor, manager = place.vhost("shop"), place.user("watch", tags="monitoring"), place.name("manage")
    place.user("manage", tags="administrator")
    place.permit(monitor, vhost)
    place.permit(manager, vhost, ".*", ".*", ".*")
    users = {"username": monitor, "password": "first", "acting_username": manager, "acting_password": "first"}
    broker = services.add_broker(BrokerInput(name="split", management_url=place.real.management, **users))
    # The tests' administrator created the vhost, and may be connected.
    rows = {place.real.username: place.row(place.real.username, vhost)}
    unlisted = write({"vhosts": {vhost: {"permissions": rows}}})
    assert access("apply", broker.name, unlisted, "--prune") == (0, "Nothing to change.\n", "")
    assert access("apply", broker.name, unlisted, "--check")[0] == 0

    reduced = write(
        {"users": {monitor: {}, manager: {}}, "vhosts": {vhost: {"permissions": rows | {manager: NOTHING}}}}
    )
    status, output, _ = access("apply", broker.name, reduced, "--prune")
    assert (status, output.count("Warren signs in as this user"), Plan.objects.count()) == (0, 3, 0)
    assert access("apply", broker.name, reduced, "--check")[0] == 1


def test_importing_a_user_without_a_hash_keeps_the_password(place, write):
    user = place.user("app")
    call_command("definitions", "import", place.broker.name, write({"users": [{"name": user, "tags": ["management"]}]}))
    assert place.whoami(user, "first") == 200


def test_an_unreachable_broker_is_an_error_and_not_drift(transactional_db, access, write):
    make_broker("down", management_url=f"http://127.0.0.1:{free_port()}")
    file = write({"users": {"app": {}}})
    for arguments in (("export", "down"), ("apply", "down", file, "--check"), ("apply", "down", file)):
        status, output, error = access(*arguments)
        assert (status, output, "127.0.0.1" in error) == (3, "", True), error
