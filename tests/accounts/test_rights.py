"""Resolving grants into permissions: role order, scopes and monotonicity."""

from hypothesis import given
from hypothesis import strategies as st

from dashboard.accounts.rights import NOBODY, Permission, Rights, Role, Scope, matches_vhost_pattern
from tests.support.cases import all_cases

ROLES = st.sampled_from(list(Role))
BROKERS = st.integers(1, 4)
PATTERNS = st.sampled_from(["*", "shop", "tenant-*", "tenant-?", "[ab]*", "[!a]*", "/", "Shop", "[[]x]", "\u202e*"])
VHOSTS = st.one_of(
    st.sampled_from(["/", "shop", "Shop", "tenant-1", "tenant-10", "a", "b", "[x]", "\u202eabc", "a\nb"]),
    st.text(max_size=12),
)
PERMISSIONS = st.sampled_from(list(Permission))
SWITCHED = st.frozensets(PERMISSIONS)
SCOPES = st.one_of(
    st.builds(Scope, ROLES, extra_permissions=SWITCHED),
    st.builds(Scope, ROLES, BROKERS, extra_permissions=SWITCHED),
    st.builds(Scope, ROLES, BROKERS, PATTERNS, SWITCHED),
)
GRANTS = st.frozensets(SCOPES, max_size=5)


def rights(*scopes: Scope) -> Rights:
    return Rights(user_id=1, username="mara", scopes=frozenset(scopes))


def test_roles_are_ordered_by_privilege() -> None:
    assert Role.VIEWER < Role.OPERATOR < Role.ADMINISTRATOR
    assert Role.ADMINISTRATOR >= Role.OPERATOR >= Role.OPERATOR > Role.VIEWER
    assert max(Role.VIEWER, Role.ADMINISTRATOR) is Role.ADMINISTRATOR


def test_anonymous_user_has_no_permissions() -> None:
    assert not NOBODY.has_role(Role.VIEWER)
    assert not NOBODY.can_see_broker(1)
    assert not NOBODY.has_any_grant
    assert NOBODY.get_role(1, "/") is None
    assert NOBODY.filter_visible_broker_ids([1, 2]) == []


def test_global_grant_applies_to_every_broker() -> None:
    everywhere = rights(Scope(Role.OPERATOR))
    assert everywhere.has_role(Role.OPERATOR)
    assert everywhere.has_role(Role.VIEWER, 7, "any")
    assert everywhere.can_see_whole_broker(7)
    assert not everywhere.is_global_admin
    assert not everywhere.has_role(Role.ADMINISTRATOR, 7)
    assert everywhere.filter_visible_broker_ids([3, 1, 2]) == [3, 1, 2]


def test_broker_grant_applies_to_that_broker_only() -> None:
    one = rights(Scope(Role.ADMINISTRATOR, 3))
    assert one.has_role(Role.ADMINISTRATOR, 3)
    assert one.can_see_vhost(3, "shop")
    assert not one.has_role(Role.VIEWER)
    assert not one.is_global_admin
    assert not one.can_see_broker(4)
    assert one.filter_visible_broker_ids([4, 3]) == [3]


def test_vhost_grant_applies_to_that_vhost_only() -> None:
    limited = rights(Scope(Role.VIEWER, 3, "tenant-acme"))
    assert limited.can_see_broker(3)
    assert limited.can_see_vhost(3, "tenant-acme")
    assert not limited.can_see_whole_broker(3)
    assert not limited.can_see_vhost(3, "tenant-acme2")
    assert not limited.can_see_vhost(3, "Tenant-acme")
    assert not limited.can_see_vhost(4, "tenant-acme")
    assert not limited.has_role(Role.OPERATOR, 3, "tenant-acme")
    assert limited.get_role(3, "tenant-acme") is Role.VIEWER
    assert limited.get_role(3) is None


def test_access_to_all_vhosts_is_not_broker_wide_access() -> None:
    star = rights(Scope(Role.ADMINISTRATOR, 3, "*"))
    assert star.can_see_vhost(3, "anything/at\nall")
    assert not star.can_see_whole_broker(3)


def test_vhost_pattern_without_a_broker_grants_nothing() -> None:
    stray = rights(Scope(Role.ADMINISTRATOR, None, "*"))
    assert not stray.is_global_admin
    assert not stray.can_see_broker(1)
    assert not stray.can_see_vhost(1, "shop")
    assert not stray.has_any_grant


def test_operators_have_only_their_enabled_permissions() -> None:
    some = rights(Scope(Role.OPERATOR, 3, "tenant-*", frozenset({Permission.PEEK})), Scope(Role.OPERATOR, 3))
    assert some.has_permission(Permission.PEEK, 3, "tenant-a")
    assert not some.has_permission(Permission.REPLAY, 3, "tenant-a")
    # A permission applies only within the scope of its own grant.
    assert not some.has_permission(Permission.PEEK, 3, "shop")
    assert not some.has_permission(Permission.PEEK, 3)
    assert [vhost for vhost in ("shop", "tenant-a") if some.has_permission(Permission.PEEK, 3, vhost)] == ["tenant-a"]


def test_administrators_have_every_permission_and_viewers_none() -> None:
    administrator = rights(Scope(Role.ADMINISTRATOR, 3))
    viewer = rights(Scope(Role.VIEWER, extra_permissions=frozenset(Permission)))
    for permission in Permission:
        assert administrator.has_permission(permission, 3, "shop")
        assert not administrator.has_permission(permission, 4, "shop")
        assert not viewer.has_permission(permission, 3, "shop")
        assert not NOBODY.has_permission(permission, 3, "shop")


@all_cases(
    ("pattern", "vhost", "expected"),
    [
        ("tenant-*", "tenant-", True),
        ("tenant-*", "a-tenant-1", False),
        ("tenant-?", "tenant-12", False),
        ("[ab]", "a", True),
        ("[ab]", "[ab]", False),
        ("[[]ab]", "[ab]", True),
        ("[*]", "*", True),
        ("[*]", "shop", False),
        ("a[", "a[", True),
        ("*", "a\nb/c", True),
        ("SHOP", "shop", False),
    ],
)
def test_vhost_pattern_must_match_the_whole_name(pattern: str, vhost: str, expected: bool) -> None:
    assert matches_vhost_pattern(pattern, vhost) is expected


@given(GRANTS, SCOPES, ROLES, PERMISSIONS, BROKERS, VHOSTS)
def test_adding_a_grant_never_reduces_access(
    grants: frozenset[Scope], more: Scope, role: Role, permission: Permission, broker: int, vhost: str
) -> None:
    fewer, greater = rights(*grants), rights(*grants, more)
    assert fewer.has_permission(permission, broker, vhost) <= greater.has_permission(permission, broker, vhost)
    assert fewer.has_role(role, broker, vhost) <= greater.has_role(role, broker, vhost)
    assert fewer.has_role(role, broker) <= greater.has_role(role, broker)
    assert fewer.has_role(role) <= greater.has_role(role)
    assert fewer.can_see_broker(broker) <= greater.can_see_broker(broker)
    assert set(fewer.filter_visible_broker_ids(range(1, 5))) <= set(greater.filter_visible_broker_ids(range(1, 5)))


@given(GRANTS, ROLES, PERMISSIONS, BROKERS, VHOSTS)
def test_broader_roles_and_scopes_imply_narrower_ones(
    grants: frozenset[Scope], role: Role, permission: Permission, broker: int, vhost: str
) -> None:
    some = rights(*grants)
    assert (
        some.has_permission(permission)
        <= some.has_permission(permission, broker)
        <= some.has_permission(permission, broker, vhost)
    )
    assert some.has_permission(permission, broker, vhost) <= some.has_role(Role.OPERATOR, broker, vhost)
    assert some.has_permission(permission, broker, vhost) >= some.has_role(Role.ADMINISTRATOR, broker, vhost)
    # A wider scope implies a narrower one, a higher role a lower one.
    assert some.has_role(role) <= some.has_role(role, broker) <= some.has_role(role, broker, vhost)
    assert all(
        some.has_role(lower, broker, vhost) >= some.has_role(role, broker, vhost) for lower in Role if lower <= role
    )
    assert some.can_see_vhost(broker, vhost) <= some.can_see_broker(broker)
    assert some.build_vhost_predicate_for_role(broker, role)(vhost) is some.has_role(role, broker, vhost)
    highest = some.get_role(broker, vhost)
    assert some.has_role(role, broker, vhost) is (highest is not None and highest >= role)
    assert some.has_any_grant is any(some.can_see_broker(one) for one in range(1, 5))


@given(ROLES, BROKERS, PATTERNS, BROKERS, VHOSTS)
def test_vhost_grant_never_exposes_other_vhosts_or_brokers(
    role: Role, broker: int, pattern: str, elsewhere: int, vhost: str
) -> None:
    limited = rights(Scope(role, broker, pattern))
    assert not limited.can_see_whole_broker(elsewhere)
    assert limited.can_see_broker(elsewhere) is (elsewhere == broker)
    assert limited.can_see_vhost(elsewhere, vhost) is (elsewhere == broker and matches_vhost_pattern(pattern, vhost))


@given(GRANTS, ROLES, st.none() | BROKERS, ROLES, PERMISSIONS, BROKERS, VHOSTS)
def test_restricting_permissions_never_adds_access(
    scopes: frozenset[Scope], most: Role, only: int | None, role: Role, permission: Permission, broker: int, vhost: str
) -> None:
    whole = rights(*scopes)
    left = whole.restrict_to_role(most, only)
    inside = only in {None, broker}
    assert left.has_role(role, broker, vhost) == (inside and role <= most and whole.has_role(role, broker, vhost))
    assert left.has_permission(permission, broker, vhost) == (
        inside and most >= Role.OPERATOR and whole.has_permission(permission, broker, vhost)
    )
    assert left.has_role(role) <= whole.has_role(role)
