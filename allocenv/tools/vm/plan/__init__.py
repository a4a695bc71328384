"""A plan as a record (`document.py`), and how a solver's moves become one (`assembly.py`)."""
