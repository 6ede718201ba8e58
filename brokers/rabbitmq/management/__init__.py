"""Reads the management API into typed structs."""
