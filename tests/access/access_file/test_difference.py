"""The difference between an access file and a broker, held against the plan's own model of the edits."""

from hypothesis import given
from hypothesis import strategies as st

from brokers.access.access_file.difference import build_edit, compare_access
from brokers.access.access_file.document import AccessFile, read_access_file
from brokers.access.plans.edits import parse_edits
from brokers.access.plans.goal import compute_target_state
from brokers.access.records import Key, RecordKind
from brokers.rabbitmq.permissions.model import Definitions, build_access_index

PATTERNS = st.sampled_from(["", ".*", "^orders$"])
ACCESS = build_access_index(Definitions(), "4.3.6", "27")


@st.composite
def generate_access(draw):
    def maybe(key, **fields):
        if draw(st.booleans()):
            records[key] = draw(st.fixed_dictionaries(fields))

    users = sorted(draw(st.sets(st.sampled_from(["a", "b", "warren"]))))
    records = {}
    for user in users:
        records[Key(RecordKind.USER, user)] = {"tags": draw(st.sampled_from([[], ["management"], ["administrator"]]))}
        name = draw(st.sampled_from(["max-connections", "max-channels"]))
        maybe(Key(RecordKind.USER_LIMITS, user), **{name: st.integers(0, 2)})
    for vhost in sorted(draw(st.sets(st.sampled_from(["/", "shop"])))):
        records[Key(RecordKind.VHOST, vhost=vhost)] = {}
        name = draw(st.sampled_from(["max-connections", "max-queues"]))
        maybe(Key(RecordKind.VHOST_LIMITS, vhost=vhost), **{name: st.integers(0, 2)})
        for user in users:
            maybe(Key(RecordKind.PERMISSIONS, user, vhost), configure=PATTERNS, write=PATTERNS, read=PATTERNS)
            maybe(Key(RecordKind.TOPIC_PERMISSIONS, user, vhost, "amq.topic"), write=PATTERNS, read=PATTERNS)
    return AccessFile(records)


def apply(file, broker, own_users=frozenset(), *, prune):
    edits = [build_edit(one, file.passwordless) for one in compare_access(file, broker, own_users, prune=prune).changes]
    return compute_target_state(broker.records, parse_edits(edits) if edits else (), ACCESS, "someone")


@given(generate_access(), generate_access())
def test_pruning_matches_the_file_and_leaves_the_rest(file, broker):
    def is_outside_file(key):
        owner = Key(RecordKind.VHOST, vhost=key.vhost) if key.vhost else Key(RecordKind.USER, key.user)
        return owner not in file.records

    goal = apply(file, broker, prune=True)
    assert goal.records == {key: value for key, value in broker.records.items() if is_outside_file(key)} | file.records
    assert all(Key(RecordKind.USER, user) not in broker.records for user in goal.passwords)


@given(generate_access(), generate_access(), st.booleans())
def test_a_second_run_changes_nothing(file, broker, prune):
    after = AccessFile(apply(file, broker, {"warren"}, prune=prune).records)
    assert compare_access(file, after, {"warren"}, prune=prune).changes == []


@given(generate_access(), generate_access())
def test_nothing_is_removed_without_pruning(file, broker):
    after = apply(file, broker, prune=False).records
    assert all(value.keys() <= after[key].keys() for key, value in broker.records.items())


@given(generate_access(), generate_access())
def test_warren_never_loses_access(file, broker):
    after = apply(file, broker, {"warren"}, prune=True).records
    for key, value in broker.records.items():
        if key.user == "warren" and key.kind is RecordKind.USER:
            assert set(value["tags"]) <= set(after[key]["tags"])
        elif key.user == "warren" and key.kind is RecordKind.PERMISSIONS:
            assert all(not old or after[key][name] in {old, ".*"} for name, old in value.items())


def test_omitted_tags_stay_without_pruning():
    file, broker = (read_access_file(b"users: {watch: {%b}}" % tags) for tags in (b"", b"tags: [monitoring]"))
    assert compare_access(file, broker, set(), prune=False).changes == []
    assert len(compare_access(file, broker, set(), prune=True).changes) == 1


def test_a_file_can_widen_but_not_restrict_warrens_access():
    broker = read_access_file(b"users: {warren: {tags: [monitoring]}}\nvhosts: {shop: {}}")
    file = read_access_file(b"""
users:
  warren: {tags: [], limits: {max-connections: 0}}
vhosts:
  shop:
    permissions: {warren: {configure: '', write: '', read: ''}}
    topic_permissions: {warren: {amq.topic: {write: '', read: ''}}}
""")
    difference = compare_access(file, broker, {"warren"}, prune=True)
    assert [change.key.kind for change in difference.changes] == ["permissions"]
    assert {change.key.kind for change, _ in difference.skipped} == {"user", "user_limits", "topic_permissions"}


def test_only_users_that_the_file_never_mentions_are_unlisted():
    row = "{configure: '', write: '', read: ''}"
    broker = f"vhosts: {{shop: {{permissions: {{a: {row}, b: {row}, c: {row}, warren: {row}}}}}}}"
    file = f"users: {{a: {{}}}}\nvhosts: {{shop: {{}}, other: {{permissions: {{b: {row}}}}}}}"
    files = [read_access_file(text.encode()) for text in (file, broker)]
    assert compare_access(*files, {"warren"}, prune=True).unlisted == {"c"}
    assert compare_access(*files, {"warren"}, prune=False).unlisted == set()


def test_a_password_that_the_file_denies_stays_and_is_reported():
    file = read_access_file(b"users: {a: {without_password: true}}")
    difference = compare_access(file, AccessFile(file.records), set(), prune=True)
    assert (difference.changes, [change.key.user for change, _ in difference.skipped]) == ([], ["a"])


def test_an_unlisted_administrator_stays_and_is_reported():
    admin = b"{tags: [administrator]}"
    file = read_access_file(b"users: {listed: %b}" % admin)
    broker = read_access_file(b"users: {listed: %b, warren: %b, intruder: %b, app: {}}" % (admin, admin, admin))
    difference = compare_access(file, broker, {"warren"}, prune=True)
    assert (difference.changes, [change.key.user for change, _ in difference.skipped]) == ([], ["intruder"])
