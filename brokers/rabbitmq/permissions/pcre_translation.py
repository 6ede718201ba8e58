"""Translates a permission regex so that Warren's PCRE2 engine gives the same results as the broker.

Erlang versions before OTP 28 use PCRE 8 with Latin-1 character tables, and later versions use PCRE2. Syntax that
behaves differently on the broker is rewritten. If that isn't possible, UndecidableError is raised.
"""

import re
from typing import Final

from brokers.rabbitmq.permissions.byte_classes import (
    ALL,
    ESCAPES,
    POSIX,
    WORD,
    Bytes,
    add_upper_and_lower_case,
    format_character_class,
)

_QUANTIFIER: Final = re.compile(rb"\{(\d+)(?:(,)(\d*))?\}")
_REPEATS: Final = re.compile(rb"\{ *\d* *(?:, *\d* *)?\}")
_OPTIONS: Final = re.compile(rb"\(\?([a-zA-Z^-]*)([:)])")
_OLD_OPTIONS: Final = re.compile(rb"[imsxJUX]*(?:-[imsxJUX]*)?")
_VERB: Final = re.compile(rb"\(\*([A-Z0-9_]*)(?:[=:][^)]*)?\)")
_NAMED_GROUP: Final = re.compile(rb"\(\*([a-z_]+):")
_OLD_VERBS: Final = frozenset({b"", b"ACCEPT", b"FAIL", b"F", b"COMMIT", b"PRUNE", b"SKIP", b"THEN", b"MARK"})
_HEX: Final = re.compile(rb"[0-9A-Fa-f]{0,2}")
_BRACED: Final = re.compile(rb"\{([0-9A-Fa-f]+)\}")
# Escapes with braces that PCRE 8 treats as one unit: properties, group references and octal bytes.
_PROPERTY: Final = re.compile(rb"\\[pP](?:\{\^?[\w&]+\}|[A-Z])")
_WITH_BRACES: Final = re.compile(rb"\\(?:[gk]\{-?\w+\}|o\{[0-7]+\})")
_CALLOUT: Final = re.compile(rb"\(\?C(\d{0,3})\)")
_WORD_EDGES: Final = {b"[[:<:]]": b"(?=%b)", b"[[:>:]]": b"(?<=%b)"}
_OCTAL: Final = re.compile(rb"[0-7]{1,3}")
_POSIX_NAME: Final = re.compile(rb"\[:(\^?)([a-z]+):\]")
# The escape letters that PCRE 8 recognizes. Any other escaped letter is a literal.
_OLD_LETTERS: Final = frozenset(b"abcdefghknoprstvwxzABCDEGHKNPQRSVWXZ")
_CONTROLS: Final = {ord("a"): 7, ord("b"): 8, ord("e"): 27, ord("f"): 12, ord("n"): 10, ord("r"): 13, ord("t"): 9}


class BadExpressionError(Exception):
    """A permission regex is invalid. The broker would fail to compile it and deny access."""


class UndecidableError(Exception):
    """Warren can't predict how the broker would evaluate a regex. The error message gives the reason."""


def translate_to_pcre2(expression: bytes, *, old: bool) -> bytes:
    """Translate a permission regex to an equivalent PCRE2 pattern.

    Pass `old=True` if the broker runs an Erlang version before OTP 28. Raises BadExpressionError if the regex is
    invalid, or UndecidableError if it can't be translated.
    """
    return _Rewriter(expression, old=old).run()


def _build_word_boundary() -> bytes:
    word = format_character_class(WORD)
    return b"(?:(?<=%b)(?!%b)|(?<!%b)(?=%b))" % (word, word, word, word)


class _Rewriter:
    def __init__(self, text: bytes, *, old: bool) -> None:
        self.text, self.old = text, old
        self.at = 0
        self.out: list[bytes] = []
        # The flags to restore when each open group closes: case-insensitive, extended mode, and inside a lookbehind.
        self.groups: list[tuple[bool, bool, bool]] = []
        self.caseless = self.spaced = self.behind = False

    def run(self) -> bytes:
        special = {
            0x5C: self._rewrite_escape,
            0x5B: self._rewrite_character_class,
            0x28: self._rewrite_group_start,
            0x29: self._rewrite_group_end,
        }
        while self.at < len(self.text):
            byte = self.text[self.at]
            if byte in special:
                special[byte]()
            elif byte == 0x23 and self.spaced:
                end = self.text.find(b"\n", self.at)
                self._copy_bytes((end if end >= 0 else len(self.text)) - self.at)
            elif self.old:
                self._rewrite_pcre8_character(byte)
            else:
                self._copy_bytes(1)
        return b"".join(self.out)

    def _rewrite_pcre8_character(self, byte: int) -> None:
        if byte == 0x7B:
            self._rewrite_brace()
        elif byte in b"*+?" and self.behind:
            raise BadExpressionError
        elif byte == 0x7C and self.behind and self._is_nested_in_lookbehind():
            raise UndecidableError("The expression has a lookbehind with alternatives inside a group.")
        elif byte > 127 and self.caseless:
            self.at += 1
            self.out.append(format_character_class(add_upper_and_lower_case([byte])))
        else:
            self._copy_bytes(1)

    def _rewrite_group_end(self) -> None:
        if self.groups:
            self.caseless, self.spaced, self.behind = self.groups.pop()
        self._copy_bytes(1)

    def _copy_bytes(self, count: int) -> None:
        self.out.append(self.text[self.at : self.at + count])
        self.at += count

    def _is_nested_in_lookbehind(self) -> bool:
        return bool(self.groups) and self.groups[-1][2]

    def _rewrite_brace(self) -> None:
        quantifier = _QUANTIFIER.match(self.text, self.at)
        if quantifier is None:
            # Escape the brace, because PCRE2 would also treat `{,3}` and `{ 1, 3 }` as quantifiers.
            self.out.append(rb"\{")
            self.at += 1
            return
        if self.behind and quantifier[2] and quantifier[3] != quantifier[1]:
            raise BadExpressionError
        self._copy_bytes(len(quantifier[0]))

    def _rewrite_group_start(self) -> None:
        text, at = self.text, self.at
        if text.startswith(b"(?#", at):
            end = text.find(b")", at)
            self._copy_bytes((end + 1 if end >= 0 else len(text)) - at)
            return
        if text.startswith(b"(*", at):
            self._rewrite_control_verb()
            return
        callout = _CALLOUT.match(text, at)
        if self.old and callout is not None and int(callout[1] or b"0") < 256:
            # Callouts have no effect, so drop them.
            self.at = callout.end()
            return
        options = _OPTIONS.match(text, at)
        if options is not None:
            self._apply_inline_options(options[1], options[2])
            self.at = options.end()
            return
        self.groups.append((self.caseless, self.spaced, self.behind))
        self.behind = self.behind or text.startswith((b"(?<=", b"(?<!"), at)
        prefix = re.compile(rb"\((?:\?(?:<[=!]|[=!>|]|P?<\w+>|'\w+'|P[=>]\w+|&\w+|R|[+-]?\d+))?").match(text, at)
        self._copy_bytes(len(prefix[0]) if prefix else 1)

    def _apply_inline_options(self, letters: bytes, end: bytes) -> None:
        if self.old and not _OLD_OPTIONS.fullmatch(letters):
            raise BadExpressionError
        if self.old and b"X" in letters:
            raise UndecidableError("The expression uses the X option.")
        if end == b":":
            self.groups.append((self.caseless, self.spaced, self.behind))
        on, _, off = letters.partition(b"-")
        if b"^" in on:
            self.caseless = self.spaced = False
        self.caseless = (self.caseless or b"i" in on) and b"i" not in off
        self.spaced = (self.spaced or b"x" in on) and b"x" not in off
        self.out.append(b"(?" + letters + end)

    def _rewrite_control_verb(self) -> None:
        group = _NAMED_GROUP.match(self.text, self.at)
        if group is not None:
            if self.old:
                raise BadExpressionError
            self.groups.append((self.caseless, self.spaced, self.behind))
            self._copy_bytes(len(group[0]))
            return
        verb = _VERB.match(self.text, self.at)
        if verb is None:
            self._copy_bytes(1)
            return
        if self.old and verb[1] not in _OLD_VERBS:
            if self.at == 0 and verb[1].isupper() and verb[1] != b"NOTEMPTY":
                raise UndecidableError(f"The expression starts with (*{verb[1].decode()}).")
            raise BadExpressionError
        self._copy_bytes(len(verb[0]))
        if self.old:
            self._raise_if_quantifier_follows()

    def _raise_if_quantifier_follows(self) -> None:
        """Raise BadExpressionError if a quantifier follows. PCRE 8 can't repeat control verbs or word boundaries."""
        if self.text[self.at : self.at + 1] in {b"*", b"+", b"?"} or _QUANTIFIER.match(self.text, self.at):
            raise BadExpressionError

    def _rewrite_escape(self) -> None:
        text, at = self.text, self.at
        letter = text[at + 1] if at + 1 < len(text) else None
        if letter is None:
            raise BadExpressionError
        if letter == ord("Q"):
            end = text.find(rb"\E", at + 2)
            literal = text[at + 2 : end if end >= 0 else len(text)]
            self.at = end + 2 if end >= 0 else len(text)
            self.out += [self._format_literal_byte(byte) for byte in literal]
        elif letter == ord("E"):
            self.at += 2
            if self.old and self.text[self.at : self.at + 1] in {b"*", b"+", b"?", b"{"}:
                raise UndecidableError("The expression repeats \\E.")
        elif letter in b"uUlL" or (text[at + 1 : at + 3] == b"N{" and not _REPEATS.match(text, at + 2)):
            raise BadExpressionError
        elif letter == ord("x"):
            self.out.append(self._format_literal_byte(self._parse_hex_escape()))
        elif letter == ord("C"):
            self.at += 2
            self.out.append(b"(?s:.)")
        elif self.old:
            self._rewrite_pcre8_escape(letter)
        else:
            self._copy_bytes(2)

    def _rewrite_pcre8_escape(self, letter: int) -> None:
        escape = _PROPERTY.match(self.text, self.at) or _WITH_BRACES.match(self.text, self.at)
        if escape is not None:
            # In case-insensitive mode, PCRE2 would match any letter with `\p{Lu}`.
            self.out.append(b"(?-i:" + escape[0] + b")" if letter in b"pP" else escape[0])
            self.at = escape.end()
            return
        self.at += 2
        if letter in ESCAPES:
            self.out.append(format_character_class(ESCAPES[letter]))
        elif letter in b"bB":
            self._raise_if_quantifier_follows()
            self.out.append(_build_word_boundary() if letter == ord("b") else b"(?!" + _build_word_boundary() + b")")
        elif letter in b"89" and self.text.count(b"(") < 8:
            self.out.append(bytes([letter]))
        elif bytes([letter]).isalpha() and letter not in _OLD_LETTERS:
            self.out.append(self._format_literal_byte(letter))
        elif letter == ord("K"):
            # \K only moves the start of the match, and PCRE2 rejects it inside a lookahead, so drop it.
            if self.text[self.at : self.at + 1] in {b"*", b"+", b"?", b"{"}:
                raise UndecidableError("The expression repeats \\K.")
            self.out.append(b"(?:)")
        elif letter in b"RX" and self.behind:
            raise UndecidableError("The expression has a variable-length lookbehind.")
        elif letter > 127:
            self.out.append(self._format_literal_byte(letter))
        else:
            self.out.append(bytes([0x5C, letter]))

    def _format_literal_byte(self, byte: int) -> bytes:
        if self.old and self.caseless and byte > 127:
            return format_character_class(add_upper_and_lower_case([byte]))
        return f"\\x{byte:02x}".encode()

    def _parse_hex_escape(self) -> int:
        """Parse `\\x41` or `\\x{41}`. Raises BadExpressionError if the escape is not a valid byte."""
        braced = _BRACED.match(self.text, self.at + 2)
        if braced is not None:
            self.at = braced.end()
            value = int(braced[1], 16)
            if value > 255:
                raise BadExpressionError
            return value
        digits = _HEX.match(self.text, self.at + 2)
        number = digits[0] if digits else b""
        if not number and (not self.old or self.text[self.at + 2 : self.at + 3] == b"{"):
            raise BadExpressionError
        self.at += 2 + len(number)
        return int(number or b"0", 16)

    def _rewrite_character_class(self) -> None:
        text = self.text
        start = self.at
        if self.old and text[start : start + 7] in _WORD_EDGES:
            edge = _WORD_EDGES[text[start : start + 7]] % format_character_class(WORD)
            self.out.append(b"(?:" + _build_word_boundary() + edge + b")")
            self.at += 7
            return
        if re.compile(rb"\[[:.=][^]]*[:.=]\]").match(text, start):
            raise BadExpressionError  # a POSIX class outside of brackets
        self.at += 1
        self._skip_empty_quoted_sequences()
        negated = text[self.at : self.at + 1] == b"^"
        self.at += negated
        self._skip_empty_quoted_sequences()
        items: list[Bytes | int | None] = []
        first = True
        while True:
            if self.at >= len(text):
                raise BadExpressionError
            byte = text[self.at]
            if byte == 0x5D and not first:
                self.at += 1
                break
            first = False
            items += self._parse_class_item(byte)
        if not self.old:
            # The engine is the same, so only hex escapes need to be normalized.
            self.out.append(_NUMBERS.sub(_normalize_hex_escape, text[start : self.at]))
            return
        members = _expand_class_items(items)
        members = add_upper_and_lower_case(members) if self.caseless else members
        self.out.append(format_character_class(ALL - members if negated else members))

    def _skip_empty_quoted_sequences(self) -> None:
        """Skip escapes that quote no text at the start of a regex character class, as PCRE 8 ignores them."""
        while self.old and (quotes := _EMPTY_QUOTES.match(self.text, self.at)):
            self.at = quotes.end()

    def _parse_class_item(self, byte: int) -> list[Bytes | int | None]:
        """Each item is an int for a byte, a set for a class such as `[:digit:]`, or None for an unescaped hyphen."""
        text = self.text
        if byte == 0x2D:
            self.at += 1
            return [None]
        if byte == 0x5B and (posix := _POSIX_NAME.match(text, self.at)):
            self.at = posix.end()
            if posix[2] not in POSIX:
                raise BadExpressionError
            members = POSIX[posix[2]]
            if self.caseless and posix[2] in {b"upper", b"lower"}:
                members = add_upper_and_lower_case(members)
            return [ALL - members if posix[1] else members]
        if byte != 0x5C:
            self.at += 1
            return [byte]
        return self._parse_escaped_class_item()

    def _parse_escaped_class_item(self) -> list[Bytes | int | None]:
        text, at = self.text, self.at
        if at + 1 >= len(text):
            raise BadExpressionError
        letter = text[at + 1]
        if letter == ord("x"):
            return [self._parse_hex_escape()]
        octal = _OCTAL.match(text, at + 1)
        if octal is not None:
            self.at = octal.end()
            return [int(octal[0], 8) & 255]
        if letter == ord("Q"):
            end = text.find(rb"\E", at + 2)
            self.at = end + 2 if end >= 0 else len(text)
            return list(text[at + 2 : end if end >= 0 else len(text)])
        self.at += 2
        if letter == ord("E"):
            return []
        if letter in ESCAPES:
            return [ESCAPES[letter]]
        if letter in _CONTROLS:
            return [_CONTROLS[letter]]
        if letter in (b"NuUlL" if self.old else b"BRXNuUlL"):
            raise BadExpressionError
        if letter in b"pPcokgCGKAzZ" and self.old:
            raise UndecidableError(f"The expression has \\{chr(letter)} in brackets.")
        return [letter]


def _expand_class_items(items: list[Bytes | int | None]) -> Bytes:
    """Return the bytes that a PCRE 8 character class matches, expanding ranges such as `a-z`."""
    members: set[int] = set()
    place = 0
    while place < len(items):
        member = items[place]
        after = items[place + 2] if place + 2 < len(items) else None
        if isinstance(member, int) and items[place + 1 : place + 2] == [None] and after is not None:
            if isinstance(after, frozenset) or after < member:
                raise BadExpressionError
            members.update(range(member, after + 1))
            place += 3
            continue
        if isinstance(member, frozenset):
            members |= member
        else:
            members.add(0x2D if member is None else member)
        place += 1
    return frozenset(members)


_EMPTY_QUOTES: Final = re.compile(rb"(?:\\Q)?\\E")
_NUMBERS: Final = re.compile(rb"\\(?:x\{([0-9A-Fa-f]+)\}|x([0-9A-Fa-f]{0,2})|([^x]))", re.DOTALL)


def _normalize_hex_escape(escape: re.Match[bytes]) -> bytes:
    if escape[3] is not None:
        return escape[0]
    return f"\\x{int(escape[1] or escape[2] or b'0', 16):02x}".encode()
