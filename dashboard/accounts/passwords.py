"""Generates temporary passwords and the first administrator's password."""

import secrets

# Users retype these passwords from a screen, so there are no lookalike characters, and no vowels that could form words.
_ALPHABET = "bcdfghjkmnpqrstvwxz23456789"


def generate_password() -> str:
    """Return a random password with about 95 bits of entropy, written as four groups of five characters."""
    return "-".join("".join(secrets.choice(_ALPHABET) for _ in range(5)) for _ in range(4))
