"""From the records of runs to scores (`scores.py`), with their statistics, tables and charts."""
