"""The output folder of an evaluation."""
