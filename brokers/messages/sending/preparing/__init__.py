"""Selects messages, and computes what a job publishes for each."""
