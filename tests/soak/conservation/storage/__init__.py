"""Interrupts collecting and undo with real faults, and counts the messages afterward."""
