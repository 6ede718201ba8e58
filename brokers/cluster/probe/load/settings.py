"""Load test settings and their limits."""

from dataclasses import dataclass

QUEUE_TYPES = ("classic", "quorum")
# The queue rejects publishes beyond these limits.
MAX_LENGTH, MAX_LENGTH_BYTES = 1_000_000, 512 << 20
_LONGEST_LABEL = 80


@dataclass(frozen=True, slots=True)
class NumberSetting:
    """The definition of a numeric load test setting, shared by the form, the API and the CLI.

    `flags` holds its command-line options, which are the same as in RabbitMQ's PerfTest tool.
    """

    label: str
    flags: tuple[str, str]
    least: int
    most: int
    hint: str
    unit: str = ""

    @property
    def error_message(self) -> str:
        return f"{self.label} must be a whole number from {self.least:,} to {self.most:,}."


NUMBERS = {
    "producers": NumberSetting("Producers", ("-x", "--producers"), 1, 16, "One process each."),
    "consumers": NumberSetting("Consumers", ("-y", "--consumers"), 0, 16, "One process each."),
    "rate": NumberSetting(
        "Rate", ("-r", "--rate"), 0, 1_000_000, "Messages/s per producer. 0 = unlimited.", "messages/s"
    ),
    "size": NumberSetting("Size", ("-s", "--size"), 8, 1 << 20, "Bytes per message.", "bytes"),
    "window": NumberSetting("Confirms", ("-c", "--confirm"), 0, 100_000, "Max. unconfirmed messages. 0 = off."),
    "prefetch": NumberSetting("Prefetch", ("-q", "--qos"), 0, 65_535, "Messages per consumer. 0 = unlimited."),
    "seconds": NumberSetting("Duration", ("-z", "--time"), 1, 600, "Seconds.", "seconds"),
}


@dataclass(frozen=True, slots=True)
class LoadTestSettings:
    """The settings of a load test. The labels and limits of the numeric fields are in `NUMBERS`."""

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
        """Whether messages are written to disk, which is always true for a quorum queue."""
        return self.persistent or self.queue_type == "quorum"

    def get_validation_errors(self) -> dict[str, str]:
        """Return an error message for each invalid setting, keyed by field name."""
        problems = {
            name: number.error_message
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
