"""`warren demo`: runs Warren with its own RabbitMQ broker and a sample shop that generates traffic."""

from __future__ import annotations

import json
import os
import signal
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

from django.conf import settings

from brokers.registry.models import Broker
from dashboard import environment as env
from dashboard.accounts.audit import get_startup_actor
from dashboard.accounts.first_admin import USERNAME
from dashboard.accounts.models import User
from dashboard.accounts.passwords import generate_password
from dashboard.actions import brokers as acting
from dashboard.actions.broker_form import merge_settings
from dashboard.data_folder import DATABASE, INSTALLED, get_data_dir
from dashboard.demo import captures, docker_rabbitmq
from dashboard.demo.local_rabbitmq import LocalBroker, LocalRabbitMQ, LocalRabbitMQError
from dashboard.demo.seed import BROKER_NAME, seed_demo
from dashboard.demo.shop import OPEN_FILE
from dashboard.demo.topology import ACTOR, WATCHER, derive_password
from dashboard.management.commands.up import Command as Up
from dashboard.supervisor.plan import Child
from dashboard.supervisor.start_checks import CannotStartError

_SEEDED = "demo-seeded"
_SIGN_IN = "demo-sign-in"
# Settings that point to a real installation's data. The demo ignores them.
_SHARED = ("WARREN_DATABASE_URL", "WARREN_REDIS_URL", "WARREN_REDIS_SENTINELS")
TO_TRY = (
    "A bad deploy breaks payments.capture in one minute: watch Problems. "
    "Until then, open payments.payout.dlq under Dead letters and replay the failed payouts."
)


class Command(Up):
    """Like `up`, but with a separate data folder (`var/demo`), so that the demo never touches real data."""

    help = "Start Warren with its own RabbitMQ broker and a demo shop that generates traffic."

    def handle(self, *args: Any, **options: Any) -> None:
        """Switch to the demo's data folder, then start as `up` does."""
        folder, shared = get_data_dir(), [name for name in _SHARED if env.get_text(name)]
        for name in shared:
            env.override_variable(name, "")
        marks = (folder / _SIGN_IN, folder / "rabbitmq")
        is_own = any(mark.exists() for mark in marks) or not (folder / DATABASE).exists()
        if shared or "WARREN_DATA_DIR" not in os.environ or not is_own:
            is_named = "WARREN_DATA_DIR" in os.environ and is_own
            os.environ["WARREN_DATA_DIR"] = str(folder if is_named else folder / "demo")
            os.execv(sys.executable, [sys.executable, *sys.argv])  # noqa: S606 - ourselves again, with that folder
        super().handle(*args, **options)

    def get_broker_urls(self) -> list[str]:
        """Return only the demo broker's URL. WARREN_BROKERS is ignored."""
        password = quote(derive_password(self.broker, WATCHER), safe="")
        return [f"http://{WATCHER}:{password}@127.0.0.1:{self.broker.management_port}#{BROKER_NAME}"]

    def prepare(self) -> None:
        """Choose between Docker and a local RabbitMQ, and set the administrator's password."""
        self.folder = Path(settings.WARREN_DATA_DIR) / "rabbitmq"
        (self.folder / OPEN_FILE).unlink(missing_ok=True)
        (self.folder / captures.VERSION_FILE).unlink(missing_ok=True)
        self.broker, self.keeper = _prepare_broker(self.folder)
        self.password = env.get_text("WARREN_ADMIN_PASSWORD") or _get_or_create_admin_password()
        env.override_variable("WARREN_ADMIN_PASSWORD", self.password)
        os.environ["WARREN_DEMO"] = "1"
        # The demo's notification channels point to its own receiver on this address.
        env.override_variable("WARREN_NOTIFY_NETWORKS", f"{env.get_text('WARREN_NOTIFY_NETWORKS')} 127.0.0.1/32")

    def configure_management_user(self) -> None:
        """Store the management user and the AMQP URL of the demo's broker."""
        broker = Broker.objects.filter(name=BROKER_NAME).first()
        if broker is None:
            return
        before, _lost = acting.load_settings(broker)
        values = {
            "acting_username": ACTOR,
            "acting_password": derive_password(self.broker, ACTOR),
            # A container reports its internal port, so set the published port explicitly.
            "amqp_urls": (f"amqp://127.0.0.1:{self.broker.amqp_port}",),
        }
        entered = merge_settings(before, values)
        if entered.broker != before:
            acting.edit_broker(get_startup_actor(), broker, entered, before)

    def seed_demo_data_on_first_start(self) -> None:
        """Add sample teams, alert rules and history when the demo starts for the first time."""
        broker, marker = Broker.objects.filter(name=BROKER_NAME).first(), Path(settings.WARREN_DATA_DIR) / _SEEDED
        if broker is not None and not marker.exists():
            seed_demo(broker, listen="--events" in self.keeper)
            marker.touch()

    def get_extra_processes(self) -> list[Child]:
        """Return the demo's extra processes: RabbitMQ, the sample shop and a simulated incident."""
        shop = [sys.executable, "-m", "dashboard.demo.shop", str(self.folder)]
        incident = [sys.executable, "-m", "dashboard.demo", str(self.folder)]
        return [
            Child("rabbitmq", self.keeper, patience_s=4.5, parent_death_signal=int(signal.SIGTERM), ends_last=True),
            Child("shop", shop, patience_s=2.0),
            Child("incident", incident, patience_s=1.0, after_file=self.get_readiness_file_path()),
        ]

    def get_readiness_file_path(self) -> str:
        """Return the path of the file that the demo's sample shop creates once it is running.

        Warren waits for this file before it starts polling and prints the welcome message.
        """
        return str(self.folder / OPEN_FILE)

    def get_welcome_lines(self, _first_admin: list[str]) -> list[str]:
        """Finish setting up the demo, and return the sign-in instructions and a suggestion of what to try."""
        self.configure_management_user()
        self.seed_demo_data_on_first_start()
        user = User.objects.filter(username=USERNAME).first()
        if user is not None and user.check_password(self.password):
            return [f"Sign in as {USERNAME} with the password {self.password}", TO_TRY]
        return [f"Sign in as {USERNAME} with the password that you set.", TO_TRY]


def _prepare_broker(folder: Path) -> tuple[LocalBroker, list[str]]:
    """Return the demo's broker and the command that runs it. Raises CannotStartError."""
    if docker_rabbitmq.is_docker_available():
        return docker_rabbitmq.load_or_create_broker_settings(folder), [
            sys.executable,
            "-m",
            "dashboard.demo.docker_rabbitmq",
            str(folder),
        ]
    try:
        broker = LocalRabbitMQ(folder).prepare()
    except LocalRabbitMQError as error:
        raise CannotStartError(
            f"The demo requires RabbitMQ. {error} To start without a broker, run "
            f"`{'warren up' if INSTALLED else 'make run'}`."
        ) from error
    return broker, [sys.executable, "-m", "dashboard.demo.local_rabbitmq", str(folder), "--events"]


def _get_or_create_admin_password() -> str:
    path = Path(settings.WARREN_DATA_DIR) / _SIGN_IN
    try:
        return str(json.loads(path.read_text())["password"])
    except (OSError, ValueError, KeyError, TypeError):
        password = generate_password()
        path.touch(mode=0o600)
        path.write_text(json.dumps({"password": password}))
        return password
