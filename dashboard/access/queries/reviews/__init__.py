"""Queries for access reviews and their reports."""
