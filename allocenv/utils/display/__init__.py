"""What users see: the console, figures, and names and commands in messages."""
