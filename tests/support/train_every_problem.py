"""Train the default agent of every problem briefly, and evaluate it beside random actions, in a temporary folder.

`.ci/installed` runs this with the installed wheel and the newest packages.
"""

from tempfile import TemporaryDirectory

import numpy as np

import allocenv
from allocenv.problems.registry import REGISTRY

# A training ends after the first update that reaches its number of steps.
ONE_UPDATE = {"train.total_steps": 1, "train.learning_rate_decay": False, "train.n_eval_episodes": 2}


def train_and_evaluate(problem: str, out: str) -> None:
    run = allocenv.train(problem, overrides=ONE_UPDATE, out=out, progress=False)
    results = allocenv.evaluate(problem, {"trained": run / "checkpoints" / "last"}, against="random", limit=2)
    print(results, flush=True)

    objectives = results.to_pandas().objective
    assert np.isfinite(objectives[["trained", "random"]]).all()


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        for name in REGISTRY:
            train_and_evaluate(name, folder)
