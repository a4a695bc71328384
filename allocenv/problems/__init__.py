"""The registry of problems. README.md says what goes where."""
