"""Results as tables: for the terminal, as Markdown and as LaTeX."""
