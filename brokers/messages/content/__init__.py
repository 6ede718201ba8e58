"""Message content: decoding bodies and masking personal data."""
