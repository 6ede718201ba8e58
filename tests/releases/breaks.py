"""The intended breaks since the baseline release. The tests accept no other difference from its recording.

Each entry needs a row in the changelog's table of breaks. README.md has an example.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple


class Name(NamedTuple):
    """A line of `INTERFACE.txt`, with its heading, and the line that replaces it.

    `now` is empty if nothing replaces the line. `recorded` is empty for a new required field.
    """

    interface: str
    recorded: str
    now: str


class Result(NamedTuple):
    """The new value at a path of `scenarios.jsonl`, given as `scenario/step/field/…`."""

    path: str
    now: Any


class Break(NamedTuple):
    """`title` is the bold text that starts the break's row in the changelog."""

    title: str
    names: tuple[Name, ...] = ()
    results: tuple[Result, ...] = ()
    # Describes a change in behavior that no recording shows. Required if there are no names and no results.
    unrecorded: str = ""


def _change_default(interface: str, field: str, recorded: object, now: object) -> Name:
    return Name(interface, f"{field}: {recorded!r}", f"{field}: {now!r}")


_QUEUE = "/api/v1/brokers/{broker_id}/queues/{vhost}/{name}"
_COMMANDS = ("warren", "warren --url URL")
_NO_LINKS = "Notifications have no links. Confirm Warren’s URL in Settings › Setup, or set WARREN_TRUSTED_ORIGINS."


def _enable_replay_option(field: str, *, in_mcp: bool = True) -> tuple[Name, ...]:
    """The command leaves the default to the server."""
    flag = "--" + field.replace("_", "-")
    return (
        _change_default("api", f"POST /api/v1/replays default body.{field}", False, True),
        *(_change_default("commands", f"{command} replay default {flag}", False, None) for command in _COMMANDS),
        *([_change_default("mcp", f"replay_messages default {field}", False, True)] if in_mcp else []),
    )


def _remove_look_command() -> Iterator[Name]:
    defaults = {
        "--allow-policy": False,
        "--archive": False,
        "--count": 10,
        "--json": False,
        "--offset": "",
        "--reveal": "",
        "--take": False,
    }
    for command in _COMMANDS:
        look = f"{command} messages look"
        yield Name("commands", look, "")
        for flag, default in defaults.items():
            yield Name("commands", f"{look} {flag}", "")
            yield Name("commands", f"{look} default {flag}: {default!r}", "")


BREAKS: tuple[Break, ...] = (
    Break(
        "Warren requires Python 3.14, and PostgreSQL 15 or SQLite 3.37",
        unrecorded="No scenario installs Warren.",
    ),
    Break(
        "A replay without a target goes to the source queue",
        results=(Result("replay/done/body/to/kind", "own_queue"),),
    ),
    Break(
        "A replay of a collected queue takes the collected messages",
        names=(
            _change_default("api", "POST /api/v1/replays default body.inbox", False, None),
            *(_change_default("commands", f"{one} replay default --from-archive", False, None) for one in _COMMANDS),
        ),
    ),
    Break(
        "Replays keep the routing key",
        names=_enable_replay_option("keep_routing_key"),
        results=(
            Result("replay-command/delivered/0/exchange", "orders"),
            Result("replay-command/delivered/0/routing_key", "created"),
        ),
    ),
    Break(
        "Messages are held back if their consumer couldn't retry them",
        unrecorded="No scenario has a consumer with narrow permissions.",
    ),
    Break(
        "Replays pause on failures, and send only what the target can hold",
        names=(
            *_enable_replay_option("pause_on_failures", in_mcp=False),
            _change_default("api", "POST /api/v1/replays default body.max_backlog", None, 500),
        ),
        results=(
            Result("replay/done/body/pause_on_failures", True),
            Result("replay/done/body/max_backlog", 500),
            Result("failing-replay/done/body/pause_on_failures", True),
            Result("failing-replay/done/body/max_backlog", 500),
        ),
    ),
    Break("Dry runs use the temporary policy by default", names=_enable_replay_option("allow_policy")),
    Break(
        "Put back restores the routing key and the dead-letter headers, and skips returned originals",
        names=(_change_default("api", "POST /api/v1/replays/{replay_id}/put-back default skip_returned", False, True),),
        results=(
            Result("archive/queue/1/header_names/x-warren-deaths", "(missing)"),
            Result("archive/queue/1/header_names/x-warren-failed-in", "(missing)"),
        ),
    ),
    Break(
        "Undo is enabled after an upgrade, and a full undo space pauses a job",
        unrecorded="No scenario upgrades an installation or fills the undo space.",
    ),
    Break(
        "Peeks and exports use the temporary policy by default",
        names=(
            _change_default("api", f"GET {_QUEUE}/messages default allow_policy", False, None),
            _change_default("api", f"GET {_QUEUE}/messages/plan default allow_policy", False, None),
            _change_default("api", f"POST {_QUEUE}/scan default body.allow_policy", True, None),
            _change_default("mcp", "failed_messages default allow_policy", True, None),
            *(
                _change_default("commands", f"{command} messages {verb} default --allow-policy", False, None)
                for command in _COMMANDS
                for verb in ("export", "peek")
            ),
        ),
    ),
    Break(
        "`allow_policy` means the same for every peek",
        unrecorded="No scenario reads a long quorum queue, or runs on an untested RabbitMQ.",
    ),
    Break(
        "Following uses an operator policy, instead of a copy of your policy",
        unrecorded="No scenario removes a delivery limit.",
    ),
    Break(
        "Watch live needs tracing, except on streams",
        names=(
            Name("live", "message tap_start default skip_risky_routes: False", ""),
            Name("live", "message tap_start takes skip_risky_routes: boolean", ""),
        ),
    ),
    Break("Definitions leave out tracing", unrecorded="No scenario enables tracing."),
    Break("Revoking access closes connections", unrecorded="No scenario revokes a connected user."),
    Break(
        "Losing messages as a side effect needs consent",
        unrecorded="No scenario publishes to a full queue, lowers a limit or removes a dead-letter route.",
    ),
    Break(
        "An import with an argument of the wrong type applies nothing",
        unrecorded="No scenario imports an invalid argument.",
    ),
    Break("`access apply` doesn't print new passwords", unrecorded="The scenarios apply their plans through the API."),
    Break("`--delete-extra` skips sections that the file omits", unrecorded="No scenario deletes extra objects."),
    Break("Imports keep omitted passwords", unrecorded="No scenario imports a user without a password."),
    Break("Credentials and card numbers are masked by default", unrecorded="No scenario's message has a credential."),
    Break("An export that would mask a value fails", unrecorded="No scenario exports a message with masks."),
    Break("A scan's export fails if it would omit a message", unrecorded="No scenario has a body over 2 MiB."),
    Break("Archiving requires the permission to replay", unrecorded="The scenarios archive as an administrator."),
    Break("A ledger is masked when it is shown", unrecorded="No scenario adds a masking rule."),
    Break("Commands have one name and one output format", names=tuple(_remove_look_command())),
    Break("Local commands print what remote ones do", unrecorded="No scenario compares their notes and errors."),
    Break(
        "The table of `problems` leaves out recommendations",
        names=tuple(
            _change_default("commands", f"{one} problems default --recommendations", "include", None)
            for one in _COMMANDS
        ),
    ),
    Break("Repeated keys and huge thresholds are refused", unrecorded="No scenario has such input."),
    Break("A failure group's key selects only that group", unrecorded="No scenario uses a key from before 1.3."),
    Break("Oversized input is refused before it is parsed", unrecorded="No scenario has such input."),
    Break("`5M` is no longer a duration", unrecorded="No scenario has such input."),
    Break("Text in the wrong encoding is binary", unrecorded="No scenario has such a body."),
    Break("A proxy's sign-in headers must be UTF-8", unrecorded="No scenario signs in through a proxy."),
    Break("One version runs at a time", unrecorded="No scenario upgrades Warren."),
    Break(
        "The upgrade encrypts the whole archive",
        names=(
            *(
                Name("commands", f"warren decrypt_archive{option}", "")
                for option in ("", " --expected-messages", " default --expected-messages: 0")
            ),
            *(
                Name("api", f"{method} /api/v1/message-storage returns 200 {field}", "")
                for method in ("GET", "PATCH")
                for field in (
                    "encryption_delay: null|string",
                    "needs_compaction: boolean",
                    "unencrypted_messages: integer",
                )
            ),
        ),
    ),
    Break(
        "Only fallback channels get problems without an owner",
        names=(_change_default("api", "POST /api/v1/alerts/channels default body.fallback", False, None),),
        results=(Result("webhooks/channel/body/fallback", True),),
    ),
    Break("Erasing an archived message needs `last_copies`", unrecorded="No scenario erases a search result."),
    Break("`--expected-messages` also counts edited messages", unrecorded="No scenario discards an edit."),
    Break("Messages that could lose fields stay in their queue", unrecorded="Every scenario uses AMQP 0-9-1."),
    Break("Editing a rule keeps its alerts", unrecorded="No scenario edits a rule that is firing."),
    Break("A problem has one acknowledgment", unrecorded="No scenario has two alerts on one problem."),
    Break(
        "Saving a channel warns if Warren's URL is unknown",
        results=(Result("webhooks/channel/body/warnings", [_NO_LINKS]),),
    ),
    Break("A silence belongs to its broker", unrecorded="No scenario removes a broker."),
    Break("The live topic `alerts` sends the cells of `problems`", unrecorded="The cells of topics aren't recorded."),
    Break("Old page URLs no longer redirect", unrecorded="Page URLs aren't recorded."),
)
