"""A broker that one Warren knows twice: through a management user with the administrator tag, and one without it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from brokers.rabbitmq.connect.permission_levels import LEVELS, PermissionLevel
from tests.soak.kills.warren import Warren
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker

_MONITOR, _HANDLE_MESSAGES, _MANAGE = LEVELS


class Testbed:
    __test__ = False

    def __init__(self, broker: TestBroker, warren: Warren) -> None:
        self.broker = broker
        self.warren = warren
        fields = {"name": "administrator", "cadence_s": 30, **_build_connection_fields(broker, _MANAGE)}
        self._administrator_broker_id = warren.call_api("POST", "brokers", json=fields)["id"]

    def get_broker_id(self, *, is_administrator: bool) -> int:
        return self._administrator_broker_id if is_administrator else self.warren.broker_id

    @contextmanager
    def create_vhost(self, prefix: str) -> Iterator[str]:
        vhost = self.broker.make_vhost(prefix)
        for level in LEVELS:
            row = dict(zip(("configure", "write", "read"), level.permissions, strict=True))
            self.broker.api("PUT", f"permissions/{vhost}/{level.username}", row)
        try:
            yield vhost
        finally:
            self.warren.end_watches(vhost)
            self.broker.delete_vhost(vhost)


@contextmanager
def start_testbed(folder: Path, version: str) -> Iterator[Testbed]:
    with run_own_broker(version, folder / "rabbitmq") as broker:
        for level in LEVELS:
            broker.api("PUT", f"users/{level.username}", {"password": broker.password, "tags": ",".join(level.tags)})
        warren = Warren(folder / "warren", broker, **_build_connection_fields(broker, _HANDLE_MESSAGES))
        try:
            yield Testbed(broker, warren)
        finally:
            warren.stop()
            (folder / "warren.log").write_text(warren.log)


def _build_connection_fields(broker: TestBroker, level: PermissionLevel) -> dict[str, str]:
    return {
        "management_url": broker.management,
        "username": _MONITOR.username,
        "password": broker.password,
        "acting_username": level.username,
        "acting_password": broker.password,
    }
