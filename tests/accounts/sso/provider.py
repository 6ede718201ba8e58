"""Runs npm's oidc-provider, a certified OpenID provider, on loopback."""

import json
import subprocess
from pathlib import Path
from typing import Any

from tests.support.installs.npm import install_npm_packages
from tests.support.warren.dashboard_server import free_port

_SOURCE = Path(__file__).with_name("provider")
SECRET = "a secret: with/odd+characters%"


class Provider:
    """`configure` changes accounts and the clock immediately. A new secret or redirect URI requires a restart."""

    def __init__(self, folder: Path) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self._file = folder / "provider.json"
        self._process: subprocess.Popen[str] | None = None
        self._state: dict[str, Any] = {"secret": SECRET, "redirect_uris": ["http://testserver/account/sso/callback"]}
        self.reset()

    @property
    def environment(self) -> dict[str, str]:
        """Warren's settings for this provider."""
        return {
            "WARREN_OIDC_DISCOVERY_URL": self.url,
            "WARREN_OIDC_CLIENT_ID": "warren",
            "WARREN_OIDC_CLIENT_SECRET": SECRET,
            "WARREN_OIDC_NAME": "Acme ID",
        }

    def reset(self) -> None:
        self.configure(accounts={}, clock_offset_s=0, failures={})

    def configure(self, **state: Any) -> None:
        self._state |= state
        draft = self._file.with_suffix(".new")
        draft.write_text(json.dumps(self._state))
        draft.replace(self._file)

    def set_account(self, subject: str, username: str, *groups: str, **claims: Any) -> None:
        account = {"preferred_username": username, "groups": groups, **claims}
        self.configure(accounts=self._state["accounts"] | {subject: account})

    def remove_account(self, subject: str) -> None:
        self.configure(accounts={key: value for key, value in self._state["accounts"].items() if key != subject})

    def start(self) -> None:
        install_npm_packages(_SOURCE)
        command = ["node", str(_SOURCE / "provider.mjs"), str(self.port), str(self._file)]
        log = self._file.with_suffix(".log")
        with log.open("w") as errors:
            self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True)
        assert "ready\n" in self._process.stdout, log.read_text()

    def stop(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None
