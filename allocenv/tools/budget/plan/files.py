"""Export a plan as CSV or JSON."""

import json
from collections.abc import Mapping

import numpy as np

from allocenv.tools.budget.plan.planner import CREDIBLE_INTERVAL, Plan
from allocenv.utils.display.escaping import spreadsheet_csv

FORMAT_VERSION = 2
PROBABILITY_DECIMALS = 6


def plan_to_csv(plan: Plan) -> str:
    """Return one line for each prompt, in the order of the history."""
    rows = _prompt_rows(plan)
    return spreadsheet_csv([rows[0].keys(), *(row.values() for row in rows)])


def plan_to_json(plan: Plan, settings: Mapping[str, object]) -> str:
    """Return the plan's settings, its expected results, and the same rows as the CSV."""
    document = {
        "allocenv_budget_plan": FORMAT_VERSION,
        **settings,
        "credible_interval": list(CREDIBLE_INTERVAL),
        "expected": plan.forecast._asdict(),
        "equal_groups": plan.uniform_forecast._asdict(),
        "gain": plan.gain,
        "hopeless": [plan.ids[prompt] for prompt in np.flatnonzero(plan.hopeless)],
        "solved": [plan.ids[prompt] for prompt in np.flatnonzero(plan.solved)],
        "prompts": _prompt_rows(plan),
    }
    return json.dumps(document, indent=1, ensure_ascii=False) + "\n"


def _prompt_rows(plan: Plan) -> list[dict[str, object]]:
    return [_prompt_row(plan, prompt) for prompt in range(len(plan.ids))]


def _prompt_row(plan: Plan, prompt: int) -> dict[str, object]:
    past_correct = float(plan.past_correct[prompt])
    row: dict[str, object] = {
        "prompt_id": plan.ids[prompt],
        "rollouts": int(plan.rollouts[prompt]),
        "source": plan.sources[prompt],
        "expected_rate": round(float(plan.rate[prompt]), PROBABILITY_DECIMALS),
        "rate_low": round(float(plan.rate_low[prompt]), PROBABILITY_DECIMALS),
        "rate_high": round(float(plan.rate_high[prompt]), PROBABILITY_DECIMALS),
        "mixed_probability": round(float(plan.mixed[prompt]), PROBABILITY_DECIMALS),
        "verdict": _verdict(plan, prompt),
        "seen_visits": int(plan.past_visits[prompt]),
        "seen_correct": int(past_correct) if past_correct.is_integer() else round(past_correct, 3),
        "seen_rollouts": int(plan.past_rollouts[prompt]),
    }

    if plan.tokens_per_rollout is not None:
        row["tokens_per_rollout"] = round(float(plan.tokens_per_rollout[prompt]), 2)
    return row


def _verdict(plan: Plan, prompt: int) -> str:
    if plan.hopeless[prompt]:
        return "hopeless"
    return "solved" if plan.solved[prompt] else "open"
