"""Removes or replaces NUL characters, which RabbitMQ allows in names but PostgreSQL rejects, even in a query."""

from typing import Final

VISIBLE_NUL: Final = "\N{SYMBOL FOR NULL}"


def remove_nul_characters(text: str) -> str:
    return text.replace("\0", "")


def replace_nul_characters(text: str, replacement: str = "\N{REPLACEMENT CHARACTER}") -> str:
    """Replace each NUL. The default is the character that Warren stores for a NUL in a name."""
    return text.replace("\0", replacement)
