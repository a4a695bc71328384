"""Pretrained weights, each with a card that documents its training and results."""

from allocenv.agents.pretrained.catalog import FOLDER, cards, stored_names, two_stage_network

__all__ = ["FOLDER", "cards", "stored_names", "two_stage_network"]
