"""Runs the commands of the CI guide as written, in a shell, against a Warren that serves HTTP."""

import json
import os
import re
import shlex
import subprocess
import sys

import pytest
import yaml

from brokers.alerts.models import Rule
from brokers.teams.models import Team
from dashboard.accounts.models import AuditEntry, Role
from dashboard.core.config.data_folder import BASE_DIR
from tests.access.edits.conftest import BrokerSandbox
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import list_broker_versions
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import parse_version
from tests.support.waiting import scale_timeout

GUIDE = (BASE_DIR / "docs/guides/integrate/ci.md").read_text()


def test_guide_is_short():
    assert len(GUIDE.split()) <= 400


@pytest.fixture
def place(tmp_path, transactional_db):
    """The guide prunes every vhost, so it can't share a broker with other tests."""
    with run_own_broker(max(list_broker_versions(), key=parse_version), tmp_path / "rabbitmq") as broker:
        yield BrokerSandbox(broker, register_test_broker(broker, "prod"))


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_guide_sets_up_rules_teams_and_permissions(place, live_server, tmp_path):
    administrator = make_api_client(make_user("root", Role.ADMINISTRATOR)).token
    operator = make_api_client(make_user("nightly", Role.OPERATOR)).token
    once, every_merge, every_night = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)
    work = tmp_path / "repository"
    work.mkdir()

    def run(script, token=administrator, status=0):
        warren = f'warren() {{ {shlex.join([sys.executable, str(BASE_DIR / "manage.py")])} "$@"; }}\n'
        variables = {"WARREN_URL": live_server.url, "WARREN_TOKEN": token, "WEBHOOK_URL": f"{live_server.url}/healthz"}
        command = ["/bin/sh", "-ec", warren + script]
        options = {"cwd": work, "env": os.environ | variables, "timeout": scale_timeout(120)}
        result = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        assert result.returncode == status, result.stdout + result.stderr
        return result.stdout + result.stderr

    run(once)
    assert "/invitation/" in (work / "invitation.json").read_text()
    for name, text in re.findall(r"```yaml\n# (\S+)(.*?)```", GUIDE, re.DOTALL):
        file, content = work / name, text.partition("\n")[2]
        if file.exists():
            exported, added = yaml.safe_load(file.read_text()), yaml.safe_load(content)
            content = yaml.safe_dump({key: exported[key] | added[key] for key in exported})
        file.write_text(content)

    run(every_merge.replace("\n", " --dry-run\n"))
    assert (Team.objects.count(), Rule.objects.filter(name="Backlog").count()) == (0, 0)
    assert not place.has_vhost("shop")

    log = run(every_merge)
    password = json.loads((work / "passwords.json").read_text())["billing"]
    assert place.can_sign_in("billing", password, "shop")
    assert password not in log
    assert [member.username for member in Team.objects.get(name="Payments").members.all()] == ["maya"]
    assert Rule.objects.get(name="Backlog").notify == ["payments-chat"]

    assert "Nothing to change." in run(every_merge)
    assert AuditEntry.objects.filter(action="access.apply").count() == 1
    run(every_night, operator)
    place.permit("billing", "shop", read=".*")
    assert "Permissions of billing in shop" in run(every_night, operator, status=1)
