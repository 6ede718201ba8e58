"""The last check of the connection test, which reports which features work with the credentials."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from brokers.core.units.plurals import pluralize
from brokers.rabbitmq.connect.permission_levels import (
    FEATURES,
    LEVELS,
    MONITOR,
    POLICIES,
    TOPIC_NEEDS,
    VHOST_NEEDS,
    Feature,
    PermissionLevel,
    Requirement,
    get_required_level,
    get_requirements_met_by_tags,
)
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck, FeatureCheck
from brokers.rabbitmq.errors import quote_name, truncate_as_single_line
from brokers.rabbitmq.hosting import Grant

_NAMED_VHOSTS = 3
_NO_STATUS = "The status of shovels and links requires the monitoring tag."


@dataclass(frozen=True, slots=True)
class GrantedPermissions:
    """The RabbitMQ user tags and vhost permissions that the connection test found.

    `tags` and `by_vhost` describe the management user if one is configured, and the monitoring user otherwise. Only
    some vhosts may have been tested, so `by_vhost` can have fewer than `vhost_count` entries.
    """

    management_user: str
    monitoring_tags: frozenset[str]
    tags: frozenset[str]
    by_vhost: Mapping[str, frozenset[Requirement]]
    vhost_count: int
    # The OAuth 2 token's user, if that user also accesses messages.
    token_user: str = ""
    # True if `by_vhost` describes the client certificate's user.
    by_certificate: bool = False
    # The user is on a shared plan, and can't get more permissions.
    is_tenant: bool = False


def check_available_features(granted: GrantedPermissions) -> ConnectionCheck:
    """Report which of Warren's features the broker credentials allow, and how to enable more."""
    checks = {feature: _check_feature(feature, granted) for feature in FEATURES}
    missing = [feature for feature, check in checks.items() if check.verdict is not CheckStatus.OK]
    working = f"{len(FEATURES) - len(missing)} of {len(FEATURES)} features work"
    step = ConnectionCheck(
        "Features", CheckStatus.OK, f"{working} in all tested vhosts.", features=tuple(checks.values())
    )
    if not granted.by_vhost:
        detail = "Warren needs an AMQP connection to test the features that depend on permissions in a vhost."
        return replace(step, verdict=CheckStatus.IDLE, detail=detail)
    if len(granted.by_vhost) < granted.vhost_count:
        step = replace(step, detail=f"{step.detail} Tested {len(granted.by_vhost)} of {granted.vhost_count} vhosts.")
    # The step "Permissions" has the advice for the monitoring user.
    lacking = (feature for feature in missing if feature is not MONITOR and checks[feature].missing != _NO_STATUS)
    level = next(map(get_required_level, lacking), None)
    return step if level is None else _add_suggested_fix(step, level, granted)


def _add_suggested_fix(step: ConnectionCheck, level: PermissionLevel, granted: GrantedPermissions) -> ConnectionCheck:
    user = granted.management_user or granted.token_user
    grant = _compute_permissions_to_grant(user, level, granted)
    if not grant.tags and not grant.vhosts and any(TOPIC_NEEDS - needs for needs in granted.by_vhost.values()):
        remedy = "Topic permissions restrict the user's routing keys. To allow all keys, remove these permissions."
        return replace(step, verdict=CheckStatus.WARNING, remedy=remedy)
    if granted.is_tenant or (granted.by_certificate and not grant.vhosts):
        return replace(step, verdict=CheckStatus.IDLE)
    if granted.by_certificate:
        configure, write, read = level.permissions
        remedy = (
            f"To enable more features, give the certificate's user configure {configure}, write {write}, read {read}."
        )
        return replace(step, verdict=CheckStatus.IDLE, remedy=remedy)
    if not user:
        remedy = f"To enable more features, add a management user at the “{level.title}” level."
        return replace(step, verdict=CheckStatus.IDLE, remedy=remedy)
    remedy = f"To enable more features, raise {truncate_as_single_line(user, 80)} to the “{level.title}” level."
    if granted.management_user and grant.vhosts:
        remedy += " This replaces the user's current permissions in the listed vhosts."
    # Stopping short of the highest level is a choice, not a fault.
    return replace(
        step, verdict=CheckStatus.IDLE if level is LEVELS[-1] else CheckStatus.WARNING, remedy=remedy, grant=grant
    )


def _check_feature(feature: Feature, granted: GrantedPermissions) -> FeatureCheck:
    by_tags = get_requirements_met_by_tags(granted.monitoring_tags if feature is MONITOR else granted.tags)
    tags = [need for need in feature.needs if need not in VHOST_NEEDS and need not in by_tags]
    if feature is MONITOR and tags:
        return FeatureCheck(feature.name, CheckStatus.WARNING, "Limited to the user's vhosts, without node metrics.")
    if granted.by_certificate and Requirement.IMPERSONATOR in feature.needs:
        return FeatureCheck(feature.name, CheckStatus.IDLE, "Not available with certificate sign-in.")
    if not tags and not granted.by_vhost and VHOST_NEEDS.intersection(feature.needs):
        return FeatureCheck(feature.name, CheckStatus.IDLE, "Not tested.")
    vhosts_lacking: defaultdict[str, list[str]] = defaultdict(list)
    works_partly = False
    for vhost, has in granted.by_vhost.items():
        if lacking := [need for need in feature.needs if need in VHOST_NEEDS - has]:
            basic = [need for need in lacking if need not in TOPIC_NEEDS]
            works_partly |= not basic
            vhosts_lacking[", ".join(basic or lacking) if has else Requirement.ROW].append(vhost)
    missing = [*tags, *(f"{needs} in {_format_vhost_list(vhosts)}" for needs, vhosts in vhosts_lacking.items())]
    if (
        not missing
        and feature is POLICIES
        and Requirement.MONITORING not in get_requirements_met_by_tags(granted.monitoring_tags)
    ):
        return FeatureCheck(feature.name, CheckStatus.WARNING, _NO_STATUS)
    if not missing:
        return FeatureCheck(feature.name, CheckStatus.OK)
    nowhere = tags or (not works_partly and sum(map(len, vhosts_lacking.values())) == len(granted.by_vhost))
    return FeatureCheck(
        feature.name, CheckStatus.IDLE if nowhere else CheckStatus.WARNING, f"Requires {'; '.join(missing)}."
    )


def _compute_permissions_to_grant(user: str, level: PermissionLevel, granted: GrantedPermissions) -> Grant:
    by_tags = get_requirements_met_by_tags(granted.tags)
    tags = tuple(tag for tag in level.tags if not get_requirements_met_by_tags([tag]) <= by_tags)
    # A token's scopes include its topic permissions, but set_permissions doesn't change those of a user.
    grantable = VHOST_NEEDS if granted.token_user else VHOST_NEEDS - TOPIC_NEEDS
    vhosts = tuple(
        vhost
        for vhost, needs in granted.by_vhost.items()
        if not level.granted_tags_and_permissions & grantable <= needs
    )
    return Grant(user, tags, granted.tags, vhosts, level.permissions)


def _format_vhost_list(vhosts: Sequence[str]) -> str:
    names = ", ".join(quote_name(vhost, 60) for vhost in vhosts[:_NAMED_VHOSTS])
    more = f" and {len(vhosts) - _NAMED_VHOSTS} more" if len(vhosts) > _NAMED_VHOSTS else ""
    return f"{pluralize('vhost', len(vhosts))} {names}{more}"
