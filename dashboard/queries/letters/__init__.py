"""Messages as pages show them: those of a queue (`page`) and those in the archive (`inbox`)."""
