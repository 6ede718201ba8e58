"""Turns new and reopened failure groups into problems, and resolves them."""
