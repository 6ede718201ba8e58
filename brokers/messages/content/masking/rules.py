"""Compiled masking rules."""

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Any, Final

import re2

from brokers.core.text.field_names import MAX_NAME, NameHint, NamePatterns, normalize_field_name, split_flattened_key
from brokers.messages.content.masking.detectors import DETECTORS
from brokers.messages.content.masking.presets import DEFAULT_RULES
from brokers.messages.content.models import MaskingRule

MASK: Final = "••••••"

# The steps of a path: a normalized field name, `*` for any field, an array index, or None for any index.
type Path = tuple[str | int | None, ...]

_STEP: Final = re.compile(r"([^.\[\]]*)((?:\[(?:[0-9]{1,9}|\*|)\])*)")
_INDEX: Final = re.compile(r"\[([^\]]*)\]")


class RuleError(ValueError):
    """A masking rule is invalid."""


def parse_path(pattern: str) -> Path:
    """Parse a path such as `customer.cards[*].number`. Raises RuleError."""
    steps: list[str | int | None] = []
    for part in pattern.removeprefix("$").removeprefix(".").split("."):
        match = _STEP.fullmatch(part)
        if not part or match is None or ("*" in match[1] and match[1] != "*"):
            raise RuleError("Enter a path such as customer.address, items[*].name or payment.*.number.")
        steps += [normalize_field_name(match[1])] if match[1] else []
        steps += [int(index) if index.isdigit() else None for index in _INDEX.findall(match[2])]
    return tuple(steps)


def compile_regex(pattern: str) -> Any:
    """Compile a pattern with RE2, which can't backtrack. Raises RuleError."""
    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0].decode(errors="replace") if isinstance(error.args[0], bytes) else error.args[0]
        raise RuleError(f"The regular expression is not valid RE2 syntax: {reason}.") from error


def can_regex_match_joined_texts(regex: Any, texts: str) -> bool:
    """Quickly check whether a regex might match any of several texts that were joined into one string.

    A regex with anchors such as `^` can't be tested on the joined string, so the result for it is always True.
    """
    return any(anchor in regex.pattern for anchor in ("^", "$", "\\A", "\\z")) or regex.search(texts) is not None


def validate_masking_rule(kind: str, pattern: str) -> None:
    """Raise RuleError if a rule is invalid."""
    if kind == MaskingRule.Kind.PATH:
        parse_path(pattern)
    elif kind == MaskingRule.Kind.REGEX and compile_regex(pattern).search("") is not None:
        raise RuleError("The regular expression matches empty text. Require at least one character.")
    elif kind == MaskingRule.Kind.DETECTOR and pattern not in DETECTORS:
        raise RuleError(f"Choose one of these patterns: {', '.join(DETECTORS)}.")
    elif kind == MaskingRule.Kind.FIELD and not normalize_field_name(pattern).strip('"'):
        raise RuleError("Enter a field name, such as email or *_token.")


class Rules:
    """The compiled masking rules, built from (kind, pattern) pairs.

    `hides_unreadable` says whether data that the rules can't inspect is masked completely. The default rules leave it
    visible, but an administrator who adds a rule must be able to rely on it.
    """

    def __init__(self, rules: Collection[tuple[str, str]]) -> None:
        self.hides_unreadable = any(rule not in DEFAULT_RULES for rule in rules)
        by_kind: dict[str, list[str]] = {kind: [] for kind in MaskingRule.Kind.values}
        for kind, pattern in rules:
            by_kind[kind].append(pattern)
        self.enabled = any(by_kind.values())
        self.paths = tuple(parse_path(pattern) for pattern in by_kind[MaskingRule.Kind.PATH])
        self.detectors = tuple(DETECTORS[name] for name in by_kind[MaskingRule.Kind.DETECTOR])
        self.regexes = tuple(compile_regex(pattern) for pattern in by_kind[MaskingRule.Kind.REGEX])
        names = by_kind[MaskingRule.Kind.FIELD]
        self.needs_names = bool(names or self.paths)
        # Text has no paths, so a path rule applies there to every field with the path's last name.
        self._last_names = frozenset(name for path in self.paths for name in _list_path_field_names(path)[-1:])
        self.has_unnamed_paths = not all(map(_list_path_field_names, self.paths))
        self._names = NamePatterns(names) if names else None
        self._name_hint = NameHint([*names, *self._last_names])
        self._cached_match = lru_cache(maxsize=8192)(self._matches_field_name)
        self.is_plain_field = lru_cache(maxsize=8192)(self._is_plain_field)
        self.should_mask_name_in = lru_cache(maxsize=8192)(self._matches_nested_name)

    def should_mask_field(self, name: str) -> bool:
        return self._names is not None and self._cached_match(name[-MAX_NAME:])

    def should_mask_field_in_text(self, name: str) -> bool:
        """Return whether to mask the value after this name in plain text, as in `password=secret`."""
        return self.should_mask_field(name) or (
            bool(self._last_names) and normalize_field_name(name) in self._last_names
        )

    def may_mask_field_in(self, text: str) -> bool:
        """Quickly check whether a text might contain a name that a rule matches."""
        return self.needs_names and (not text.isascii() or self._name_hint.is_in(text))

    def matches_whole_name(self, name: str) -> bool:
        """Return whether a rule matches all of a name in plain text, and not only words inside it."""
        return normalize_field_name(name) in self._last_names or bool(self._names and self._names.matches_whole(name))

    def _is_plain_field(self, name: str) -> bool:
        """Return whether a field is neither sensitive by its name, nor possibly the value in a name/value pair."""
        return not self.should_mask_field(name) and "val" not in name.lower()

    def _matches_nested_name(self, parent: str) -> bool:
        """A bare `name` is anyone's, so the `name` in `customer` or `customers` counts as `customer_name`."""
        return self._names is not None and self._names.matches_whole(f"{parent.removesuffix('s')}_name")

    def _matches_field_name(self, name: str) -> bool:
        return self._names is not None and self._names.matches(name)


def _list_path_field_names(path: Path) -> list[str]:
    return [step for step in path if isinstance(step, str) and step != "*"]


def get_masking_paths_inside_field(paths: tuple[Path, ...], name: str) -> tuple[Path, ...]:
    """Return the masking paths that lead into the field `name`, with their first segment removed.

    For example, `customer.email` becomes `email` inside the field `customer`. An empty path in the result means that
    the whole field must be masked.
    """
    if not paths:
        return paths
    parts = split_flattened_key(name)
    nested = paths if parts else ()
    for part in parts:
        if not nested or () in nested:
            break
        by_index = get_masking_paths_inside_array_item(nested, int(part)) if part.isdecimal() else ()
        nested = tuple({*_enter_field(nested, part), *by_index})
    return (*_enter_field(paths, name), *nested)


def _enter_field(paths: tuple[Path, ...], name: str) -> tuple[Path, ...]:
    step = normalize_field_name(name)
    return tuple(path[1:] for path in paths if path[0] in {step, "*"})


def get_masking_paths_inside_array_item(paths: tuple[Path, ...], index: int) -> tuple[Path, ...]:
    """Return the paths that apply inside an array item, relative to it. A path without an index applies to all."""
    if not paths:
        return paths
    return (
        *(path[1:] for path in paths if path[0] in {index, None, "*"}),
        *(path for path in paths if isinstance(path[0], str)),
    )
