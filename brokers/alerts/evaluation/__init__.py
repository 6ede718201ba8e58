"""Evaluates the alert rules after each poll, and records their alerts."""
