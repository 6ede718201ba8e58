"""Formats numbers, lists and links for pages and notifications."""
