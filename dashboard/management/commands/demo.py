"""`warren demo`: runs Warren with its own RabbitMQ broker and a sample shop that generates traffic."""

import json
import os
import signal
import sys
from pathlib import Path
from typing import Any
from urllib.parse import quote

from django.conf import settings

from brokers.registry.models import Broker
from dashboard.accounts.audit import get_startup_actor
from dashboard.accounts.first_admin import USERNAME
from dashboard.accounts.models import User
from dashboard.accounts.passwords import generate_password
from dashboard.cluster.actions import brokers as acting
from dashboard.cluster.actions.broker_form import merge_settings
from dashboard.core.config import environment as env
from dashboard.core.config.data_folder import DATABASE, INSTALLED, get_data_dir
from dashboard.demo import captures
from dashboard.demo.broker_setup import prepare_broker
from dashboard.demo.local_rabbitmq import LocalRabbitMQError
from dashboard.demo.seed import BROKER_NAME, seed_demo
from dashboard.demo.shop import OPEN_FILE
from dashboard.demo.topology import ACTOR, WATCHER, derive_password
from dashboard.install.supervisor.plan import Child
from dashboard.install.supervisor.portability import can_fork_without_exec
from dashboard.install.supervisor.processes import get_local_url
from dashboard.install.supervisor.start_checks import CannotStartError
from dashboard.management.commands.up import Command as Up

_SEEDED = "demo-seeded"
_SIGN_IN = "demo-sign-in"
# Settings that point to a real installation's data. The demo ignores them.
_SHARED = ("WARREN_DATABASE_URL", "WARREN_REDIS_URL", "WARREN_REDIS_SENTINELS")
_MANUAL_SCRIPT = """
echo 'Preparing the manual and the .proto compiler in the background.'
if {build}; then
    echo 'The manual and the .proto compiler are ready.'
else
    echo 'Could not prepare the manual or the .proto compiler. The demo keeps running. To retry, run `make docs`.'
    exit 1
fi
"""
TO_TRY = (
    "A bad deploy breaks payments.capture in one minute: watch Problems. "
    "Until then, open payments.payout.dlq under Dead letters and replay the failed payouts."
)


class Command(Up):
    """Like `up`, but with a separate data folder (`var/demo`), so that the demo never touches real data."""

    def handle(self, *args: Any, **options: Any) -> None:
        """Switch to the demo's data folder, then start as `up` does."""
        self.compose_host = options.get("compose_host", "")
        if not self.compose_host:
            self._switch_to_demo_folder()
        super().handle(*args, **options)

    def _switch_to_demo_folder(self) -> None:
        folder, shared = get_data_dir(), [name for name in _SHARED if env.get_text(name)]
        for name in shared:
            env.override_variable(name, "")
        marks = (folder / _SIGN_IN, folder / "rabbitmq")
        is_own = any(mark.exists() for mark in marks) or not (folder / DATABASE).exists()
        if shared or "WARREN_DATA_DIR" not in os.environ or not is_own:
            is_named = "WARREN_DATA_DIR" in os.environ and is_own
            os.environ["WARREN_DATA_DIR"] = str(folder if is_named else folder / "demo")
            os.execv(sys.executable, [sys.executable, *sys.argv])  # noqa: S606 - ourselves again, with that folder

    def get_broker_urls(self) -> list[str]:
        """Return the demo broker's URL. WARREN_BROKERS applies only in Compose."""
        password = quote(derive_password(self.broker, WATCHER), safe="")
        url = f"http://{WATCHER}:{password}@{self.broker.host}:{self.broker.management_port}#{BROKER_NAME}"
        return [url, *(super().get_broker_urls() if self.compose_host else ())]

    def prepare(self) -> None:
        """Prepare the broker, and set the administrator's password."""
        self.folder = Path(settings.WARREN_DATA_DIR) / "rabbitmq"
        (self.folder / OPEN_FILE).unlink(missing_ok=True)
        (self.folder / captures.VERSION_FILE).unlink(missing_ok=True)
        try:
            self.broker, self.keeper = prepare_broker(self.folder, self.compose_host, self.stdout.write)
        except LocalRabbitMQError as error:
            raise CannotStartError(
                f"The demo requires RabbitMQ. {error} To start without a broker, run "
                f"`{'warren up' if INSTALLED else 'make run'}`."
            ) from error
        self.is_password_generated = not env.get_text("WARREN_ADMIN_PASSWORD")
        self.password = env.get_text("WARREN_ADMIN_PASSWORD") or _get_or_create_admin_password()
        env.override_variable("WARREN_ADMIN_PASSWORD", self.password)

    def _set_demo_environment(self) -> None:
        os.environ["WARREN_DEMO"] = "1"
        # Notifications link to the first origin.
        origin = get_local_url().removesuffix(settings.WARREN_BASE_PATH)
        env.override_variable("WARREN_TRUSTED_ORIGINS", env.get_text("WARREN_TRUSTED_ORIGINS") or origin)
        # The demo's notification channels point to its own receiver on this address.
        env.override_variable("WARREN_NOTIFY_NETWORKS", f"{env.get_text('WARREN_NOTIFY_NETWORKS')} 127.0.0.1/32")

    def configure_management_user(self) -> None:
        """Store the management user and the AMQP and Prometheus URLs of the demo's broker."""
        broker = Broker.objects.filter(name=BROKER_NAME).first()
        if broker is None:
            return
        before, _lost = acting.load_settings(broker)
        values = {
            "password": derive_password(self.broker, WATCHER),
            "acting_username": ACTOR,
            "acting_password": derive_password(self.broker, ACTOR),
            # A container reports its internal ports, so set the published ports explicitly.
            "amqp_urls": (f"amqp://{self.broker.host}:{self.broker.amqp_port}",),
            "prometheus_urls": (self.broker.prometheus.removesuffix("/metrics"),),
        }
        entered = merge_settings(before, values)
        if entered.broker != before:
            acting.edit_broker(get_startup_actor(), broker, entered, before)

    def seed_demo_data_on_first_start(self, *, is_new_database: bool) -> bool:
        """Add sample teams, alert rules and history once, and return whether the database has them."""
        broker, marker = Broker.objects.filter(name=BROKER_NAME).first(), Path(settings.WARREN_DATA_DIR) / _SEEDED
        # A reused Compose volume may monitor real brokers, which the sample rules would affect.
        if broker is not None and (is_new_database or (not marker.exists() and Broker.objects.count() == 1)):
            self.report_progress("Generating sample teams, rules and history.")
            seed_demo(broker)
            marker.touch()
        return marker.exists()

    def get_extra_processes(self) -> list[Child]:
        """Return the demo's extra processes: RabbitMQ, the sample shop, a simulated incident and the manual's build."""
        shop = [sys.executable, "-m", "dashboard.demo.shop", str(self.folder)]
        incident = [sys.executable, "-m", "dashboard.demo", str(self.folder)]
        shop_open = self.get_readiness_file_path()
        children = [Child("shop", shop, patience_s=2.0)]
        if self.keeper:
            stop = int(signal.SIGTERM)
            children.insert(0, Child("rabbitmq", self.keeper, patience_s=4.5, parent_death_signal=stop, ends_last=True))
        if self.is_seeded:
            children.append(
                Child("incident", incident, patience_s=1.0, after_file=shop_open, forked=can_fork_without_exec())
            )
        # `make demo` passes the part of its installation that the first page doesn't need.
        if build := os.environ.get("DEMO_BUILD_MANUAL"):
            manual = ["sh", "-c", _MANUAL_SCRIPT.format(build=build)]
            children.append(Child("manual", manual, patience_s=1.0, after_file=shop_open, runs_once=True))
        return children

    def get_readiness_file_path(self) -> str:
        """Return the path of the file that the demo's sample shop creates once it is running.

        Warren waits for this file before it starts polling and prints the welcome message.
        """
        return str(self.folder / OPEN_FILE)

    def get_welcome_lines(self, first_admin: list[str]) -> list[str]:
        """Finish setting up the demo, and return the sign-in instructions and a suggestion of what to try."""
        self.configure_management_user()
        self.is_seeded = self.seed_demo_data_on_first_start(is_new_database=bool(first_admin))
        self.report_progress("Waiting for RabbitMQ, the demo shop and the web process to start.")
        if not self.is_seeded:
            return ["This database has other brokers, so the demo's teams, rules and incident were not added."]
        self._set_demo_environment()
        user = User.objects.filter(username=USERNAME).first()
        if self.is_password_generated and user is not None and user.check_password(self.password):
            return [f"Sign in as {USERNAME} with the password {self.password}", TO_TRY]
        return [f"Sign in as {USERNAME} with the password that you set.", TO_TRY]


def _get_or_create_admin_password() -> str:
    path = Path(settings.WARREN_DATA_DIR) / _SIGN_IN
    try:
        return str(json.loads(path.read_text())["password"])
    except OSError, ValueError, KeyError, TypeError:
        password = generate_password()
        path.touch(mode=0o600)
        path.write_text(json.dumps({"password": password}))
        return password
