"""A handler gets the same message again, in any protocol."""
