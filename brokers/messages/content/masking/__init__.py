"""Masking rules, and how they apply to decoded values and to text."""
