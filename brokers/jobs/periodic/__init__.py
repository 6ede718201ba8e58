"""Runs periodic tasks, isolates their failures and records their results."""
