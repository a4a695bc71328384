"""Where episodes start: generated and recorded pools of prompts, and the fixed sets for evaluation."""
