"""The encrypted store for archived messages, safety copies and undo copies."""
