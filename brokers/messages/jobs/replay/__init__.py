"""Runs the jobs that move messages."""
