"""The log that a trainer would write on a synthetic pool, for `allocenv data generate budget`."""

import json
import math
from pathlib import Path

import numpy as np

from allocenv.problems.budget.instances.generator import generate_pool
from allocenv.problems.budget.instances.pool import N_LENGTHS, N_STAGES
from allocenv.problems.budget.reward import GRPO_GROUP
from allocenv.utils.files.io import write_atomically

PROMPTS_PER_STEP = 64


def write_example_log(path: Path, n_prompts: int, n_epochs: int, seed: int) -> None:
    """Write a generated log: as CSV if the file's name ends with .csv, and otherwise as JSON lines."""
    visits = generate_log(np.random.default_rng(seed), n_prompts, n_epochs)
    if path.suffix == ".csv":
        lines = [",".join(visits[0]), *(",".join(map(str, visit.values())) for visit in visits)]
    else:
        lines = [json.dumps(visit) for visit in visits]
    write_atomically(path, "\n".join(lines) + "\n")


def generate_log(rng: np.random.Generator, n_prompts: int, n_epochs: int) -> list[dict[str, int | str]]:
    """Return the lines of a rollout log, one per visit, of a trainer that gives a random pool groups of 8."""
    pool = generate_pool(rng, n_prompts)
    prompts = np.concatenate([rng.permutation(n_prompts) for _ in range(n_epochs)])
    steps_per_epoch = math.ceil(n_prompts / PROMPTS_PER_STEP)

    lines: list[dict[str, int | str]] = []
    for visit, prompt in enumerate(prompts.tolist()):
        epoch, position = divmod(visit, n_prompts)
        is_correct = rng.random(GRPO_GROUP) < pool.rates[prompt, visit * N_STAGES // len(prompts)]
        lengths = pool.lengths[prompt, is_correct.astype(int), rng.integers(N_LENGTHS, size=GRPO_GROUP)]
        lines.append(
            {
                "step": epoch * steps_per_epoch + position // PROMPTS_PER_STEP,
                "prompt_id": f"prompt-{prompt}",
                "data_source": f"source-{pool.source[prompt]}",
                "correct": int(is_correct.sum()),
                "rollouts": GRPO_GROUP,
                "tokens": int(lengths.sum()),
            }
        )
    return lines
