"""Splits a stack trace into application and library frames.

Recognizes the formats of Java, .NET, Python, Node.js, PHP, Ruby and Go. Other lines are shown unchanged.
"""

import re
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Final, Literal

from brokers.core.text.formats import escape_bidi_controls

Kind = Literal["text", "head", "app", "library"]

_MAX_LINES: Final = 600
_MAX_LINE: Final = 1000
# Each pattern's group is the function, which is emphasized.
_PYTHON: Final = re.compile(r'\s+File ".*", line \d+(?:, in (.+))?')
_GO: Final = re.compile(r"(?:created by )?(?:\S*/)?([^\s/]+?)(?:\([^()]*\)| in goroutine \d+)?$")
_FRAMES: Final = (
    _PYTHON,
    re.compile(r"\s+at (?:async |new )?(?:[^\s(]*[./])??([^\s(./]+\.[^\s(./]+) ?\("),
    re.compile(r"\s+at (?:async |new )?(?:([^\s(]+) ?\(|\S+:\d+)"),
    re.compile(r"#\d+ (?:.*?: ([^\s(]+)\(|\{main\})"),
    re.compile(r"\s*(?:from )?\S+:\d+:in [`']([^']*)'"),
)
_GO_LOCATION: Final = re.compile(r"\t\S+\.go:\d+")
_OMITTED: Final = re.compile(r"\s*(?:\.\.\. \d+ (?:more|common frames omitted)|--- End of .*---)")
_LIBRARY: Final = re.compile(
    r"^\s+at (?:[\w.@-]*/+)?(?:java|javax|jakarta|jdk|sun|com\.sun|kotlinx?|scala|akka|groovy|clojure|reactor|feign"
    r"|okhttp3|okio|retrofit2|org\.(?:springframework|apache|hibernate|postgresql|eclipse|glassfish|jboss|aspectj)"
    r"|io\.(?:netty|grpc|micrometer|micronaut|quarkus|smallrye|vertx|opentelemetry|github\.resilience4j)"
    r"|com\.(?:rabbitmq|fasterxml|google|zaxxer|mysql|mongodb|amazonaws)|software\.amazon"
    r"|System|Microsoft|MassTransit|GreenPipes|NServiceBus|Rebus|Wolverine|EasyNetQ|RabbitMQ|Newtonsoft|Npgsql|Polly"
    r"|Dapper|Autofac|Castle|MediatR)\."
    r"|[/\\](?:site-packages|dist-packages|node_modules|vendor|gems|pkg/mod|go/src|lib/ruby|lib/python[\d.]+)[/\\]"
    r"|\bnode:|<frozen |<internal:|\[internal function\]|\{main\}"
)


@dataclass(frozen=True, slots=True)
class TraceLine:
    """Split so that the function can be highlighted. `is_top` marks the application frame where the error occurred."""

    kind: Kind
    before: str
    function: str = ""
    after: str = ""
    is_frame: bool = False
    is_top: bool = False

    @property
    def css(self) -> str:
        return f"is-{self.kind} is-top" if self.is_top else f"is-{self.kind}"


@dataclass(frozen=True, slots=True)
class TraceBlock:
    """Consecutive lines that are shown or collapsed together. `folded` is the number of collapsed library frames."""

    lines: tuple[TraceLine, ...]
    folded: int = 0


def collapse_library_frames(trace: str) -> list[TraceBlock]:
    """Nothing is collapsed if the trace has no application frames."""
    texts = [escape_bidi_controls(text[:_MAX_LINE]) for text in trace.strip("\r\n").splitlines()]
    if len(texts) > _MAX_LINES:
        half = _MAX_LINES // 2
        texts[half:-half] = [f"… {len(texts) - _MAX_LINES:,} lines omitted"]
    lines = _classify_lines(texts)
    top = _find_innermost_app_frame_index(lines)
    if top is None:
        return [TraceBlock(tuple(lines))] if lines else []
    lines[top] = replace(lines[top], is_top=True)
    blocks = []
    for is_library, run in groupby(lines, key=lambda line: line.kind == "library"):
        members = tuple(run)
        blocks.append(TraceBlock(members, sum(line.is_frame for line in members) if is_library else 0))
    return blocks


def _classify_lines(texts: list[str]) -> list[TraceLine]:
    lines: list[TraceLine] = []
    in_python_frame = False
    for text, following in zip(texts, [*texts[1:], ""], strict=False):
        location = following if _GO_LOCATION.match(following) else ""
        match = next(filter(None, (pattern.match(text) for pattern in ((_GO,) if location else _FRAMES))), None)
        if match:
            start, end = match.span(1) if match[1] else (len(text), len(text))
            kind: Kind = "library" if _LIBRARY.search(location or text) else "app"
            lines.append(TraceLine(kind, text[:start], text[start:end], text[end:], is_frame=True))
            in_python_frame = match.re is _PYTHON
        elif lines and ((in_python_frame and text.startswith("    ")) or _GO_LOCATION.match(text)):
            lines.append(TraceLine(lines[-1].kind, text))
        elif _OMITTED.match(text):
            lines.append(TraceLine("library", text))
        else:
            is_head = (text[:1].strip() or "--->" in text) and not text.startswith(
                ("Traceback", "During ", "The above")
            )
            lines.append(TraceLine("head" if is_head else "text", text))
            in_python_frame = False
    return lines


def _find_innermost_app_frame_index(lines: list[TraceLine]) -> int | None:
    frames = [number for number, line in enumerate(lines) if line.kind == "app" and line.is_frame]
    if not frames:
        return None
    if lines[frames[0]].before.lstrip().startswith('File "'):
        return frames[-1]
    # Java prints the root cause last.
    causes = [number for number, line in enumerate(lines[: frames[-1]]) if line.before.startswith("Caused by: ")]
    return next(number for number in frames if not causes or number > causes[-1])
