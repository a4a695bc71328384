"""Reasoning budget: which prompts a GRPO trainer spends its tokens on, and how many rollouts each gets."""
