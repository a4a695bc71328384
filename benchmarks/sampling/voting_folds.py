"""Cross-validate the voting index on unseen questions and model families.

    python -m benchmarks.sampling.voting_folds

Each of the nine folds holds out one benchmark and one group of model families. The index is tuned on the recordings
that share neither, and scored on the held-out recordings. It prints a table of docs/results/voting.md. It needs
`allocenv data get boinf` and one to two CPU minutes.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

import numpy as np

from allocenv.problems.voting.evaluation.curves import (
    METHODS,
    Curve,
    Points,
    VotingMethod,
    adaptive_consistency_rules,
    mean_curve,
    play_method,
    shuffled_replay,
)
from allocenv.problems.voting.instances.samples import Recording
from allocenv.problems.voting.problem import Voting
from allocenv.problems.voting.readers.recordings import load_recordings
from allocenv.problems.voting.selection import Selection
from allocenv.problems.voting.solvers import rules
from allocenv.problems.voting.solvers.replay import BudgetSweep
from allocenv.utils.code.provenance import machine

#: The other models are Qwen3, or fine-tuned from Qwen2.5 or QwQ, so they all count as one family.
FAMILY_GROUPS = {"EXAONE-Deep-32B": 1, "Phi-4-reasoning": 2, "gpt-oss-20b": 2}
QWEN_GROUP = 0

INDEX_GRID = list(itertools.product((0.0, 0.25, 0.5, 0.75, 1.0, 1.5), (0.0, 0.15, 0.3, 0.6)))
TUNING_BUDGETS = (2, 3, 4, 6, 8, 12, 16)
TUNING_INSTANCES = 1500
CAPS = (6, 8, 12, 16, 40)  # of Adaptive-Consistency; the best is chosen in hindsight, in its favour

N_SEEDS = 4
N_RESAMPLES = 1000


def family_group(recording: Recording) -> int:
    return FAMILY_GROUPS.get(recording.model, QWEN_GROUP)


def folds(recordings: Sequence[Recording]) -> Iterator[tuple[list[Recording], list[Recording]]]:
    """Yield the training recordings and the held-out recordings of each fold."""
    for dataset, group in sorted({(recording.dataset, family_group(recording)) for recording in recordings}):
        training = [each for each in recordings if each.dataset != dataset and family_group(each) != group]
        held_out = [each for each in recordings if each.dataset == dataset and family_group(each) == group]
        yield training, held_out


def tune_index(problem: Voting, rng: np.random.Generator) -> rules.Rule:
    """Return the index with the weights of `INDEX_GRID` that have the highest mean accuracy."""
    replay = BudgetSweep([problem.sample_instance(rng) for _ in range(TUNING_INSTANCES)], Selection())
    grid = [rules.VOTE_WEIGHTS._replace(samples=samples, length=length) for samples, length in INDEX_GRID]
    candidates = [partial(rules.index, weights=weights) for weights in grid]
    return max(candidates, key=lambda rule: replay.play(rule, TUNING_BUDGETS).solved.mean())


def score(recording: Recording, methods: Mapping[str, VotingMethod], rng: np.random.Generator) -> dict[str, Points]:
    """Return each method's results, averaged over the same orders of the samples."""
    results = defaultdict(list)
    for seed in rng.integers(2**32, size=N_SEEDS):
        selections = {method.selection for method in methods.values()}
        replays = {
            name: shuffled_replay(recording, Selection(name), np.random.default_rng(seed)) for name in selections
        }
        for name, method in methods.items():
            results[name].append(play_method(replays[method.selection], method))
    return {name: Points(*np.mean(points, axis=0)) for name, points in results.items()}


def ratios(curves: Mapping[str, Curve]) -> dict[str, float]:
    """Return the ratios of tokens at the accuracy of self-consistency with 8 samples, by the name of their row."""
    tokens = {name: curve.token_ratio(curves["self_consistency"]) for name, curve in curves.items()}
    return {
        "index / self-consistency": tokens["index"],
        "index / self-consistency with a weighted vote": curves["index"].token_ratio(curves["weighted_vote"]),
        "index / Adaptive-Consistency with its best cap": tokens["index"] / min(tokens[f"cap {cap}"] for cap in CAPS),
    }


def repeated_questions(recording: Recording, counts: Counter[int]) -> np.ndarray:
    """Return the index of each of the recording's questions, as often as its key has been drawn."""
    repeats = [counts[key] for key in recording.question_keys.tolist()]
    return np.repeat(np.arange(len(repeats)), repeats)


def bootstrap_table(recordings: Sequence[Recording], scores: Sequence[Mapping[str, Points]]) -> str:
    """Return the ratios as Markdown. The bootstrap draws the same questions for all models."""
    datasets = [recording.dataset for recording in recordings]
    points = {name: [each[name] for each in scores] for name in scores[0]}
    rng = np.random.default_rng(0)

    keys_by_dataset = defaultdict(set)
    for recording in recordings:
        keys_by_dataset[recording.dataset].update(recording.question_keys.tolist())

    resamples = []
    for _ in range(N_RESAMPLES):
        counts = {name: Counter(rng.choice(sorted(keys), len(keys)).tolist()) for name, keys in keys_by_dataset.items()}
        questions = [repeated_questions(recording, counts[recording.dataset]) for recording in recordings]
        resamples.append(ratios({name: mean_curve(datasets, points[name], questions) for name in points}))

    lines = ["| tokens of | ratio (95%) |", "| --- | ---: |"]
    for name, ratio in ratios({name: mean_curve(datasets, points[name]) for name in points}).items():
        low, high = np.quantile([resample[name] for resample in resamples], [0.025, 0.975], method="nearest")
        lines.append(f"| {name} | {ratio:.2f} [{low:.2f}, {high:.2f}] |")
    return "\n".join(lines)


def main() -> None:
    baselines = {name: METHODS[name] for name in ("self_consistency", "weighted_vote")}
    baselines |= {f"cap {cap}": VotingMethod(adaptive_consistency_rules(cap), "majority") for cap in CAPS}

    recordings = []
    scores = []
    for fold, (training, held_out) in enumerate(folds(load_recordings("boinf"))):
        rng = np.random.default_rng(fold)
        index = tune_index(Voting(source=tuple(training), price=0.0), rng)

        methods = baselines | {"index": VotingMethod([index], "weighted")}
        recordings += held_out
        scores += [score(recording, methods, rng) for recording in held_out]
        print(f"Fold {fold}: {held_out[0].dataset}, {held_out[0].model}, ...: {index.keywords}", flush=True)

    caption = f"`python -m benchmarks.sampling.voting_folds`; 9 folds; bootstrap over questions; {machine()}."
    print(f"{bootstrap_table(recordings, scores)}\n\n{caption}")


if __name__ == "__main__":
    main()
