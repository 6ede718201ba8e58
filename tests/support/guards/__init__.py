"""Checks that apply to every test or template."""
