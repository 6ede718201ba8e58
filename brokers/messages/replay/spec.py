"""What a replay is to do, as it stands in its job. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

import msgspec

# The kind of its jobs.
REPLAY = "replay"
# A letter that was replayed so often, and died again each time, is held back.
HOLD_AFTER = 3
HOLD_NONE = 1_000_000


class Target(msgspec.Struct, frozen=True, omit_defaults=True):
    """Where letters go.

    `origin`: to the exchange and key that each was first published with. `own_queue`: to the queue in which it died,
    and to no other; if its headers name only an exchange, there. `inbox`: Warren keeps them. `nowhere`: they are
    deleted.

    `broker_id` and `vhost` None: those of the source. `key` None: each letter's own.
    """

    kind: Literal["origin", "own_queue", "queue", "exchange", "inbox", "nowhere"] = "origin"
    queue: str = ""
    exchange: str = ""
    key: str | None = None
    vhost: str | None = None
    broker_id: int | None = None

    @property
    def publishes(self) -> bool:
        """Letters are sent to a broker, and not only taken out of their queue."""
        return self.kind not in {"inbox", "nowhere"}


class ChosenLetters(msgspec.Struct, frozen=True, omit_defaults=True):
    """Which letters: all that fit every field that is set. An empty selection takes all.

    `digests` (hex) names single letters, `groups` failure groups, `headers` exact values as text. Times are Unix
    seconds of the last death. `routing_key` is the one that a letter was first published with; `text` occurs in its
    body or its headers.
    """

    digests: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    headers: Mapping[str, str] = {}
    routing_key: str = ""
    reason: str = ""
    source_queue: str = ""
    died_after: int | None = None
    died_before: int | None = None
    text: str = ""

    @property
    def all(self) -> bool:
        """Tell whether nothing narrows it."""
        return self == ChosenLetters()


class Settles(msgspec.Struct, frozen=True):
    """Letters in doubt of an earlier replay: `lines` are pages and places in its ledger."""

    job_id: int
    lines: tuple[tuple[int, int], ...]


class Spec(msgspec.Struct, frozen=True, omit_defaults=True):
    """A whole replay. `rate` is in letters a second; `canary`: send so many, then wait for a yes.

    `stop_after`: end after so many letters that could not be delivered. `token` begins each letter's replay key.
    `inbox`: the letters are those that Warren took out of the queue. `keys`: replay keys by digest (hex), for letters
    that are sent once more. `settles`: the replay decides what becomes of another one's letters in doubt.
    """

    vhost: str
    queue: str
    token: str = ""
    target: Target = Target()
    select: ChosenLetters = ChosenLetters()
    first: int | None = None
    rate: float | None = None
    canary: int = 0
    stop_after: int | None = None
    hold_after: int = HOLD_AFTER
    inbox: bool = False
    keys: Mapping[str, tuple[str, ...]] = {}
    settles: Settles | None = None


def spec_of(params: Mapping[str, Any]) -> Spec:
    """Read a job's parameters. Raises msgspec.ValidationError."""
    return msgspec.convert(params, Spec)


def params_of(spec: Spec) -> dict[str, Any]:
    """Return a replay as a job's parameters."""
    params: dict[str, Any] = msgspec.to_builtins(spec)
    return params
