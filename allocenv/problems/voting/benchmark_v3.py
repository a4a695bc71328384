"""The generator and the Gittins table behind the scores of version 3 of the benchmark. They go with that version."""

from pathlib import Path

import numpy as np

from allocenv.problems.voting.instances import generator
from allocenv.problems.voting.samples import Recording, Samples

SOURCE = "synthetic_v3"
GITTINS_TABLE = Path(__file__).with_name("solvers") / "gittins_v3.safetensors"


def generate_recording(rng: np.random.Generator, n_questions: int, n_samples: int) -> Recording:
    """Return samples without misleading questions or a token limit, whose lengths all vary alike."""
    difficulty = rng.normal(0.0, 3.3, (n_questions, 1))
    success_rate = 1.0 / (1.0 + np.exp(difficulty - rng.uniform(0.5, 6.0)))
    correct = rng.random((n_questions, n_samples)) < success_rate
    answers = np.where(correct, generator.USUAL_ANSWER, generator.other_answers(rng, n_questions, n_samples))
    scores = generator.reward_model_scores(rng, correct)

    question_term = rng.normal(0.14 * difficulty, 0.6)
    wrong_term = rng.normal(rng.uniform(0.0, 0.3), 0.25, difficulty.shape)
    tokens = np.ceil(5000 * np.exp(rng.normal(question_term + ~correct * wrong_term, 0.3)))

    counts = np.full(n_questions, n_samples, np.int32)
    samples = Samples(answers.astype(np.int32), tokens.astype(np.int32), correct, scores, counts)
    question_keys = rng.integers(np.iinfo(np.int64).max, size=n_questions)
    return Recording("synthetic", "synthetic", samples, question_keys, has_scores=True, has_labels=True)
