"""A broker's upgrade readiness, limited to what a user may see."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from brokers.cluster.readiness import releases
from brokers.cluster.readiness.changes import EXPERIMENTAL_KHEPRI, Change, UpgradeEffect
from brokers.cluster.readiness.checks import AffectedKind, AffectedObject, find_affected_objects
from brokers.cluster.readiness.inventory import Inventory, UncheckedItem, read_inventory
from brokers.cluster.readiness.releases import Series
from brokers.cluster.readiness.steps import ManualCheck, Step, list_manual_checks, plan_upgrade_steps
from brokers.core.text.wording import join_as_english_list
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker
from brokers.registry.read_cache import ReadCache
from brokers.teams.ownership import Owners, load_owners
from dashboard.accounts.rights import Rights

# However often users reload the page, a broker spends at most a tenth of its time on these reads.
_INVENTORIES: Final = ReadCache[Inventory](
    fresh_s=lambda entry: max(2.0, 10 * entry.seconds_to_load),
    keep_s=lambda _: 300.0,
    max_size=100_000,
    size_of=lambda inventory: 1 + len(inventory.queues) + len(inventory.bindings) + len(inventory.channels),
)
_ASK_ADMINISTRATOR: Final = "A user with access to the whole broker can see the reason."


class ReadinessError(Exception):
    """A broker's upgrade readiness could not be checked. The error message is shown to the user."""


class BrokerUnreadableError(ReadinessError):
    """The broker did not respond."""


class InvalidUpgradeTargetError(ReadinessError):
    """The version to upgrade to is not a newer RabbitMQ release series."""


class ReadinessStatus(StrEnum):
    """The overall result of an upgrade readiness check.

    `REVIEW` means that nothing is known to break, but the new version behaves differently in some ways. `INCOMPLETE`
    means that some objects could not be checked.
    """

    NOT_READY = "not_ready"
    INCOMPLETE = "incomplete"
    REVIEW = "review"
    READY = "ready"
    UP_TO_DATE = "up_to_date"


@dataclass(frozen=True, slots=True)
class Finding:
    """A change in a newer RabbitMQ version, and the broker's objects that the change affects."""

    change: Change
    objects: list[AffectedObject]


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """A readiness report. `target` is None if Warren knows no newer series. `whole` is true if it covers all vhosts."""

    broker: Broker
    checked_ms: int
    version: str
    erlang: str
    current: Series | None
    target: Series | None
    targets: list[Series]
    whole: bool
    owners: Owners
    steps: list[Step]
    findings: list[Finding]
    manual_checks: list[ManualCheck]
    gaps: list[UncheckedItem]

    @property
    def status(self) -> ReadinessStatus:
        effects = {finding.change.effect for finding in self.findings}
        if self.target is None:
            return ReadinessStatus.UP_TO_DATE
        if effects & {UpgradeEffect.BLOCKS, UpgradeEffect.REJECTED}:
            return ReadinessStatus.NOT_READY
        if self.gaps:
            return ReadinessStatus.INCOMPLETE
        return ReadinessStatus.REVIEW if effects - {UpgradeEffect.IGNORED} else ReadinessStatus.READY

    @property
    def summary(self) -> str:
        if self.target is None:
            return f"There is no upgrade to check. Warren knows no series newer than RabbitMQ {self.version}."
        target, scope = f"RabbitMQ {self.target.name}", "" if self.whole else " in the checked vhosts"
        return {
            ReadinessStatus.NOT_READY: f"Not ready for {target}.",
            ReadinessStatus.INCOMPLETE: f"Readiness for {target} is unknown, because the check is incomplete.",
            ReadinessStatus.REVIEW: f"Review the changes in {target} before you upgrade.",
            ReadinessStatus.READY: f"No problems found for {target}{scope}.",
        }[self.status]

    @property
    def has_unlisted_erlang(self) -> bool:
        return self.current is not None and self.current.excludes_erlang(self.erlang)

    def get_owner_name(self, affected: AffectedObject) -> str:
        """Return the name of the owning team, or "". Objects other than queues belong to the owner of their vhost."""
        if affected.kind is AffectedKind.QUEUE:
            team = self.owners.get_team(self.broker, affected.vhost, affected.name)
        else:
            team = self.owners.get_vhost_ownership(self.broker, affected.vhost).team if affected.vhost else None
        return team.name if team else ""


def check_upgrade_readiness(rights: Rights, broker: Broker, target_name: str = "", vhost: str = "") -> Report:
    """Check whether a broker is ready to upgrade to a RabbitMQ release series, by default the newest.

    The caller must check that the user can see the broker. Raises ReadinessError.
    """
    sees_whole, sees_vhost = rights.can_see_whole_broker(broker.pk), rights.build_vhost_predicate_for_role(broker.pk)
    if target_name and target_name not in releases.BY_NAME:
        raise InvalidUpgradeTargetError(
            f"Choose a release series as the target: {join_as_english_list(list(releases.BY_NAME)[1:], 'or')}."
        )
    # A fix that was made in Warren must show immediately, so each audited action starts a new read.
    last_action = broker.audit_entries.order_by("-at").values_list("pk", flat=True).first()
    try:
        entry = _INVENTORIES.get(broker, lambda: _fetch_inventory(broker), last_action)
    except BrokerError as error:
        reason = f"{error.detail} {error.remedy}" if sees_whole else f"Can't read the broker. {_ASK_ADMINISTRATOR}"
        raise BrokerUnreadableError(reason.strip()) from error
    inventory = entry.value
    target = _choose_target_release(inventory, target_name)
    if vhost and _is_vhost_missing(inventory, vhost):
        raise ReadinessError(f"Vhost “{vhost}” doesn't exist on this broker.")

    def is_vhost_visible(name: str) -> bool:
        return (vhost in {"", name} and sees_vhost(name)) if name else sees_whole

    found = find_affected_objects(inventory, target.release) if target else {}
    gaps = [*inventory.gaps]
    if not sees_whole and _has_cluster_wide_upgrade_blocker(found):
        gaps.append(UncheckedItem("Nodes, plugins and feature flags", _ASK_ADMINISTRATOR))
    return Report(
        broker=broker,
        checked_ms=entry.began_ms,
        version=inventory.version,
        erlang=inventory.erlang,
        current=releases.BY_NAME.get(releases.format_release(inventory.release)),
        target=target,
        targets=releases.list_newer_release_series(inventory.release),
        whole=sees_whole and not vhost,
        owners=load_owners(),
        steps=plan_upgrade_steps(inventory.release, target, in_place=EXPERIMENTAL_KHEPRI not in found)
        if target
        else [],
        findings=_list_visible_findings(found, is_vhost_visible),
        manual_checks=list_manual_checks(inventory, target) if target else [],
        gaps=[
            gap if sees_whole or gap.vhost else UncheckedItem(gap.subject, _ASK_ADMINISTRATOR)
            for gap in gaps
            if target and (not gap.vhost or is_vhost_visible(gap.vhost))
        ],
    )


def _fetch_inventory(broker: Broker) -> Inventory:
    clients = get_http_clients_or_raise(broker)
    monitoring = clients.patient_api
    return read_inventory(monitoring, Management(clients.acting.endpoint, client=clients.acting))


def _is_vhost_missing(inventory: Inventory, vhost: str) -> bool:
    """Return whether the vhost is known not to exist."""
    may_be_unread = any(gap.vhost in {"", vhost} for gap in inventory.gaps)
    return not may_be_unread and all(exchange.vhost != vhost for exchange in inventory.exchanges)


def _has_cluster_wide_upgrade_blocker(found: dict[Change, list[AffectedObject]]) -> bool:
    """Return whether the upgrade is blocked by something that belongs to no vhost, such as a plugin."""
    blocking = (objects for change, objects in found.items() if change.effect is UpgradeEffect.BLOCKS)
    return any(not one.vhost for objects in blocking for one in objects)


def _choose_target_release(inventory: Inventory, name: str) -> Series | None:
    oldest = releases.SERIES[0]
    if not inventory.release:
        raise ReadinessError("This broker doesn't report a RabbitMQ version, so Warren can't check an upgrade.")
    if inventory.release < oldest.release:
        raise ReadinessError(
            f"The broker runs RabbitMQ {inventory.version}. The check requires {oldest.name} or later."
        )
    targets = releases.list_newer_release_series(inventory.release)
    if not name:
        return targets[-1] if targets else None
    if releases.BY_NAME[name] not in targets:
        raise InvalidUpgradeTargetError(
            f"The broker already runs RabbitMQ {inventory.version}. Choose a newer release series."
        )
    return releases.BY_NAME[name]


def _list_visible_findings(
    found: dict[Change, list[AffectedObject]], is_visible: Callable[[str], bool]
) -> list[Finding]:
    findings = (Finding(change, [one for one in objects if is_visible(one.vhost)]) for change, objects in found.items())
    return [finding for finding in findings if finding.objects]
