"""Represents routing keys and key patterns, and matches them against topic bindings.

Patterns are needed to predict where a queue's dead-lettered messages go. Those messages keep their original routing
keys, and all that Warren knows about the keys is that they matched one of the queue's bindings, such as `orders.*`.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

ONE, MANY = "*", "#"


class BudgetSpentError(Exception):
    """The routing analysis was stopped because the topology is too large or complex."""


@dataclass(slots=True)
class StepBudget:
    """Limits the amount of work that a routing analysis may do. Exceeding the limit raises BudgetSpentError."""

    steps: int = 2_000_000

    def spend(self, steps: int = 1) -> None:
        """Deduct steps from the budget. Raises BudgetSpentError if it is exhausted."""
        self.steps -= steps
        if self.steps < 0:
            raise BudgetSpentError


@dataclass(frozen=True, slots=True)
class Key:
    """A routing key, or a topic pattern such as `orders.*` if `pattern` is true."""

    text: str
    pattern: bool = False

    @property
    def words(self) -> tuple[str, ...]:
        return split_key_into_words(self.text)

    def pick_more_specific_key(self, other: Key) -> Key:
        """Return whichever of the two keys is more specific, preferring an exact key to a pattern."""
        if not self.pattern or self == ANY_KEY:
            return self if not self.pattern else other
        return other if not other.pattern else self


def split_key_into_words(text: str) -> tuple[str, ...]:
    """Split a routing key or pattern at its dots. An empty key gives an empty tuple, as in RabbitMQ."""
    return tuple(text.split(".")) if text else ()


ANY_KEY = Key(MANY, pattern=True)


def parse_topic_binding_key(text: str) -> Key:
    """Convert a topic binding's key to a Key, marking it as a pattern if it contains a wildcard."""
    return Key(text, pattern=any(word in {ONE, MANY} for word in split_key_into_words(text)))


@dataclass(slots=True)
class _Node[T]:
    below: dict[str, _Node[T]] = field(default_factory=dict)
    # The pattern that ends at this node, and the destinations that are bound with it.
    ends: tuple[str, list[T]] | None = None


class TopicIndex[T]:
    """A trie of topic bindings, for quickly finding the bindings that match a routing key.

    As in RabbitMQ, `*` matches exactly one word (even an empty one), and `#` matches zero or more words.
    """

    def __init__(self) -> None:
        self._root: _Node[T] = _Node()

    def add(self, pattern: str, place: T, *, literal: bool = False) -> None:
        """Add a binding. Pass `literal=True` for a direct exchange, where `*` and `#` aren't wildcards."""
        words = split_key_into_words(pattern)
        node = self._root
        for word in [_escape_wildcard(word) for word in words] if literal else _collapse_repeated_hash_wildcards(words):
            node = node.below.setdefault(word, _Node())
        if node.ends is None:
            node.ends = (pattern, [])
        node.ends[1].append(place)

    def find_matches(self, key: Key, budget: StepBudget) -> Iterator[tuple[str, T]]:
        """Yield (pattern, destination) for each binding that can match the key. Raises BudgetSpentError."""
        words = tuple(_collapse_repeated_hash_wildcards(key.words)) if key.pattern else key.words
        visited: set[tuple[int, int]] = set()
        stack = [(self._root, 0)]
        while stack:
            node, at = stack.pop()
            if (id(node), at) in visited:
                continue
            visited.add((id(node), at))
            budget.spend()
            if at == len(words) and node.ends is not None:
                pattern, places = node.ends
                budget.spend(len(places))
                for place in places:
                    yield pattern, place
            stack.extend(_iter_next_trie_states(node, at, words, patterned=key.pattern))


def _iter_next_trie_states[T](
    node: _Node[T], at: int, words: tuple[str, ...], *, patterned: bool
) -> Iterator[tuple[_Node[T], int]]:
    """Yield the search's next positions, each a trie node and the index of the key's next word to match."""
    many = node.below.get(MANY)
    if many is not None:
        # The binding's # matches zero or more of the remaining words.
        for behind in range(at, len(words) + 1):
            yield many, behind
    if at == len(words):
        return
    word = words[at]
    if patterned and word in {ONE, MANY}:
        if word == MANY:
            yield node, at + 1  # the key's # matches no more of the binding's words
        for bound, below in node.below.items():
            if bound != MANY:
                yield below, at + (word == ONE)
        return
    for bound in {word, ONE} - {MANY}:
        if bound in node.below:
            yield node.below[bound], at + 1


def _collapse_repeated_hash_wildcards(words: Sequence[str]) -> list[str]:
    """Replace consecutive `#` wildcards in a topic pattern with a single `#`, which is equivalent."""
    return [word for at, word in enumerate(words) if word != MANY or at == 0 or words[at - 1] != MANY]


def _escape_wildcard(word: str) -> str:
    return f"\0{word}" if word in {ONE, MANY} else word
