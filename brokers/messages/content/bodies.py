"""Formats a decoded body for display: indented JSON, text or a hex dump."""

from typing import Final

import msgspec

from brokers.messages.content.decoding.body import Body, BodyForm

_MAX_HEX_BYTES: Final = 4096
# Control characters become their Unicode pictures, and bidirectional marks become their code points.
_VISIBLE: Final = (
    {code: 0x2400 + code for code in range(32) if chr(code) not in "\t\n\r"}
    | {0x7F: 0x2421}
    | {code: f"⟨U+{code:04X}⟩" for code in (0x200E, 0x200F, 0x061C, *range(0x202A, 0x202F), *range(0x2066, 0x206A))}
)


def format_body(body: Body, limit: int) -> tuple[str, bool]:
    """Return a body for display, and whether it was truncated. Text is truncated to `limit` characters."""
    if body.form in {BodyForm.BINARY, BodyForm.AMQP_1_0}:
        return _format_hex_dump(body.data[:_MAX_HEX_BYTES]), len(body.data) > _MAX_HEX_BYTES
    text = (msgspec.json.format(body.data) if body.is_structured else body.data).decode()
    return escape_control_characters(text[:limit]), body.truncated or len(text) > limit


def escape_control_characters(text: str) -> str:
    """Replace control characters with visible ones, so that they can't affect how the text is displayed."""
    return text.translate(_VISIBLE)


def _format_hex_dump(data: bytes) -> str:
    lines = []
    for at in range(0, len(data), 16):
        part = data[at : at + 16]
        printable = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        lines.append(f"{at:08x}  {part[:8].hex(' '):<23}  {part[8:].hex(' '):<23}  {printable}")
    return "\n".join(lines)
