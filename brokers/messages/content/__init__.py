"""Message content: decoding bodies, masking personal data and reading failure headers."""
