"""Tools for operators: a file in, a checked plan out. This package imports nothing, so that each tool stays light."""
