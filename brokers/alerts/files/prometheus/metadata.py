"""Converts a Prometheus rule's labels, annotations and options."""

import re
from collections.abc import Iterator
from typing import Final

from brokers.alerts.files.prometheus.result import IMPORTED
from brokers.alerts.files.prometheus.sources import SourceRule
from brokers.alerts.models import RESERVED_LABELS
from brokers.alerts.rules.document_fields import LABEL_NAME
from brokers.core.severity import Severity

_SEVERITIES: Final = {
    **dict.fromkeys(
        ("critical", "crit", "page", "error", "high", "fatal", "emergency", "disaster", "p0", "p1"),
        Severity.CRITICAL,
    ),
    **dict.fromkeys(("notice", "info", "informational", "none", "low", "p4", "p5"), Severity.NOTICE),
}
_FIXED_VALUE: Final = re.compile(r"(?!.*\{\{)[^\r\n]{0,1000}")
_LONGEST_TEXT: Final = 3000
_LONGEST_LINKS: Final = 900
# Helm values escape Prometheus's placeholders as {{ "{{ $value }}" }}.
_PLACEHOLDER: Final = re.compile(r"\{\{(?:[^{}]|\{\{[^{}]*\}\})*\}\}")
_VARIABLE: Final = re.compile(r"[$.]labels\.(\w+)|[$.](value|labels)\b", re.IGNORECASE)


def get_severity(source: SourceRule) -> Severity:
    return _SEVERITIES.get(source.labels.get("severity", "").lower(), Severity.WARNING)


def get_labels(source: SourceRule) -> dict[str, str]:
    """Return the labels that have a fixed, one-line value. The severity has a field of its own."""
    return {
        name: value
        for name, value in source.labels.items()
        if name != "severity" and LABEL_NAME.fullmatch(name) and _FIXED_VALUE.fullmatch(value)
    }


def build_note(source: SourceRule) -> str:
    """Join the annotations. A note is fixed text, so `{{ $labels.queue }}` becomes `[queue]`."""
    ordered = [text for _, text in sorted(source.annotations.items(), key=lambda item: (item[0] != "summary", item[0]))]
    links = dict.fromkeys(text for text in ordered if text.startswith(("http://", "https://")))
    texts = dict.fromkeys(text for text in ordered if text and text not in links)
    parts = (shorten("\n".join(texts), _LONGEST_TEXT), shorten("\n".join(links), _LONGEST_LINKS), IMPORTED)
    return _PLACEHOLDER.sub(_describe_placeholder, "\n".join(filter(None, parts)))


def shorten(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: length - 1]}…"


def _describe_placeholder(match: re.Match[str]) -> str:
    variable = _VARIABLE.search(match[0])
    return f"[{variable[1] or variable[2]}]" if variable else "[…]"


def list_metadata_differences(source: SourceRule) -> Iterator[str]:
    severity = source.labels.get("severity", "")
    if severity and severity.lower() != get_severity(source):
        yield f'The severity "{severity:.80}" became {get_severity(source)}.'
    if labels := sorted(source.labels.keys() - {"severity", *get_labels(source)}):
        yield f"Dropped labels: {', '.join(labels):.300}. A label needs a plain name and one line of fixed text."
    if reserved := sorted(RESERVED_LABELS.intersection(get_labels(source))):
        yield f"Alertmanager gets Warren's own value for these labels: {', '.join(reserved)}."
    for name, value in source.options.items():
        is_default = re.fullmatch(r"(0[smh]?)?", value) or (name, value.lower()) == ("enabled", "true")
        if name not in {"for", "keep_firing_for"} and not is_default:
            yield f"Ignored `{name:.80}: {value:.80}`."
