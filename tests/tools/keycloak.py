"""Runs Keycloak on loopback, with a realm that is set up as docs/guides/secure/sso.md describes."""

import os
import re
import secrets
import shlex
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import requests

from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import free_port
from tests.tools.installs import QUICK_JVM, install_keycloak

REALM = "acme"
_MANUAL = Path(__file__).parents[2] / "docs/guides/secure/sso.md"


@dataclass(frozen=True)
class Keycloak:
    """A running Keycloak. All its users have the same password."""

    url: str
    password: str

    def api(self, method: str, path: str, body: Any = None) -> requests.Response:
        """Call the admin API. `path` is relative to `/admin/realms/`."""
        form = {"grant_type": "client_credentials", "client_id": "tests", "client_secret": self.password}
        token = requests.post(
            f"{self.url}/realms/master/protocol/openid-connect/token", data=form, timeout=scale_timeout(120)
        ).json()
        headers = {"Authorization": f"Bearer {token['access_token']}"}
        response = requests.request(
            method, f"{self.url}/admin/realms/{path}", json=body, headers=headers, timeout=scale_timeout(120)
        )
        assert response.ok, response.text
        return response

    def create(self, path: str, body: dict[str, Any]) -> str:
        """Create an object, and return its path."""
        return self.api("POST", path, body).headers["Location"].partition("/admin/realms/")[2]

    def create_user(self, name: str, *groups: str) -> str:
        """Create a user, and return its path."""
        profile = {"username": name, "firstName": name, "lastName": "Doe", "email": f"{name}@example.org"}
        credentials = [{"type": "password", "value": self.password}]
        return self.create(f"{REALM}/users", profile | {"enabled": True, "groups": groups, "credentials": credentials})

    def leave_group(self, user: str, group: str) -> None:
        group_id = self.api("GET", f"{REALM}/group-by-path{group}").json()["id"]
        self.api("DELETE", f"{user}/groups/{group_id}")

    def register_warren(self, warren_url: str) -> dict[str, str]:
        """Follow the manual's steps, and return the manual's variables with their placeholders filled in."""
        settings = {
            "clientId": "warren",
            "protocol": "openid-connect",
            "publicClient": False,
            "standardFlowEnabled": True,
            "redirectUris": [f"{warren_url}/account/sso/callback"],
        }
        client = self.create(f"{REALM}/clients", settings)
        secret = self.api("GET", f"{client}/client-secret").json()["value"]
        mapper = {
            "name": "groups",
            "protocol": "openid-connect",
            "protocolMapper": "oidc-group-membership-mapper",
            "config": {"claim.name": "groups", "full.path": True, "id.token.claim": True, "userinfo.token.claim": True},
        }
        self.create(f"{client}/protocol-mappers/models", mapper)
        [text] = re.findall(r"### Keycloak.*?```sh(.*?)```", _MANUAL.read_text(), re.DOTALL)
        text = text.replace("https://keycloak.example.org", self.url).replace("REALM", REALM).replace("…", secret)
        return dict(line.split("=", 1) for line in shlex.split(text))


@contextmanager
def run_keycloak(log: Path) -> Iterator[Keycloak]:
    """Run a Keycloak that has only the master realm."""
    port = free_port()
    keycloak = Keycloak(f"http://127.0.0.1:{port}", secrets.token_hex(8))
    command = [
        *(install_keycloak(), "start", "--optimized", "--cache=local", f"--hostname={keycloak.url}"),
        *("--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={port}"),
    ]
    environment = os.environ | {
        "KC_BOOTSTRAP_ADMIN_CLIENT_ID": "tests",
        "KC_BOOTSTRAP_ADMIN_CLIENT_SECRET": keycloak.password,
        "JAVA_OPTS_APPEND": QUICK_JVM,
    }
    with log.open("w") as output:
        process = subprocess.Popen(command, env=environment, stdout=output, stderr=output, start_new_session=True)

    def is_ready() -> bool:
        assert process.poll() is None, log.read_text()
        return (
            "Listening on" in log.read_text()
            and requests.get(f"{keycloak.url}/realms/master", timeout=scale_timeout(120)).ok
        )

    try:
        wait_until(is_ready, 400, "Keycloak starts", log.read_text)
        yield keycloak
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
