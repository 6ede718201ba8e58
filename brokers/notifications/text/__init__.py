"""Builds the text and links of notifications."""
