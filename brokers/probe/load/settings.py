"""The settings of a load test, and their bounds."""

from __future__ import annotations

from dataclasses import dataclass

QUEUE_TYPES = ("classic", "quorum")
# The queue rejects publishes beyond these.
MAX_LENGTH, MAX_LENGTH_BYTES = 1_000_000, 512 << 20
_LONGEST_LABEL = 80


@dataclass(frozen=True, slots=True)
class NumberSetting:
    """A number of `Load`, as form, API and command offer it. `flags` are those of RabbitMQ's perf-test."""

    label: str
    flags: tuple[str, str]
    least: int
    most: int
    hint: str

    @property
    def problem(self) -> str:
        """The error message for an invalid value."""
        return f"{self.label} must be a whole number from {self.least:,} to {self.most:,}."


NUMBERS = {
    "producers": NumberSetting("Producers", ("-x", "--producers"), 1, 16, "One process each."),
    "consumers": NumberSetting("Consumers", ("-y", "--consumers"), 0, 16, "One process each."),
    "rate": NumberSetting("Rate", ("-r", "--rate"), 0, 1_000_000, "Messages/s per producer. 0 = unlimited."),
    "size": NumberSetting("Size", ("-s", "--size"), 8, 1 << 20, "Bytes per message."),
    "window": NumberSetting("Confirms", ("-c", "--confirm"), 0, 100_000, "Max. unconfirmed messages. 0 = off."),
    "prefetch": NumberSetting("Prefetch", ("-q", "--qos"), 0, 65_535, "Messages per consumer. 0 = unlimited."),
    "seconds": NumberSetting("Duration", ("-z", "--time"), 1, 600, "Seconds."),
}


@dataclass(frozen=True, slots=True)
class Load:
    """What a load test does. NUMBERS explains its numbers."""

    vhost: str = "/"
    queue_type: str = "classic"
    producers: int = 1
    consumers: int = 1
    rate: int = 0
    size: int = 100
    window: int = 0
    prefetch: int = 0
    seconds: int = 30
    persistent: bool = False
    auto_ack: bool = False
    label: str = ""

    @property
    def is_persistent(self) -> bool:
        """Whether messages go to disk. In a quorum queue they always do."""
        return self.persistent or self.queue_type == "quorum"

    def problems(self) -> dict[str, str]:
        """Return a sentence for each setting that can't be used."""
        problems = {
            name: number.problem
            for name, number in NUMBERS.items()
            if not number.least <= getattr(self, name) <= number.most
        }
        if self.queue_type not in QUEUE_TYPES:
            problems["queue_type"] = "The queue type must be classic or quorum."
        if not self.vhost.isprintable() or not 0 < len(self.vhost.encode()) <= 255:
            problems["vhost"] = "A vhost name must be 1 to 255 bytes of printable characters."
        if not self.label.isprintable() or len(self.label) > _LONGEST_LABEL:
            problems["label"] = f"The label must be one line of at most {_LONGEST_LABEL} characters."
        return problems
