"""Writes undo copies, and finds space for them."""
