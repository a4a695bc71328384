"""The ways in which a specimen is opened. `expected.json` names one of these functions for each, with its arguments.

They run in a copy of a version's folder, use only what the manual documents, and return plain values.
"""

import csv
import json
import runpy
import sys
from contextlib import redirect_stderr, redirect_stdout, suppress
from io import StringIO
from pathlib import Path
from unittest.mock import patch

import numpy as np
import sb3_contrib
import stable_baselines3

import allocenv

N_STEPS = 12  # of an episode, for which the actions and probabilities are recorded
N_PROMPTS = 40


def command(words, statuses=(0,)):
    """Run a command in this process, and return what it has printed."""
    output = StringIO()
    status = 0
    with patch.object(sys, "argv", ["allocenv", *words.split()]), redirect_stdout(output), redirect_stderr(output):
        try:
            runpy.run_module("allocenv", run_name="__main__")
        except SystemExit as end:
            status = end.code or 0

    assert status in statuses, f"allocenv {words}: {output.getvalue()}"
    return output.getvalue()


def read_csv(file):
    with open(file, newline="", encoding="utf-8-sig") as lines:
        return list(csv.DictReader(lines))


def projection(values):
    """Return one number that depends on all the values and on their order."""
    return float(values @ np.cos(np.arange(len(values))))


# Agents


def episodes(problem, agent, instances, params=None):
    results = allocenv.evaluate(problem, agent, instances=instances, against=[], progress=False, params=params)
    found = {"objectives": results.to_pandas(per_instance=True)["objective"].tolist()}

    with suppress(allocenv.UserError):  # the online agents of storage have no plan
        plans = [results.plan(results.methods[0], label)[:N_STEPS] for label in results.labels]
        found["first_actions"] = [" ".join(f"{item}:{place}" for item, place in plan) for plan in plans]
    return found


def probabilities(agent, problem=None, **params):
    """Return a projection of the distribution at each step. It shows a change that the best action would hide."""
    env = agent.make_env(problem, **params)
    obs, _ = env.reset(seed=0)
    rng = np.random.default_rng(0)

    projections = []
    for step in range(N_STEPS):
        legal = np.flatnonzero(obs["action_mask"])
        logits = np.log(np.maximum(agent.action_probabilities(obs)[legal], 1e-6))
        projections.append(projection(logits - logits.mean()))

        obs, _, terminated, truncated, _ = env.step(legal[step * 7 % len(legal)])
        if terminated or truncated:
            obs, _ = env.reset(seed=int(rng.integers(100)))
    return projections


def rules_in_training(agent):
    """Return the [train_params] that apply to a stored set too. The probabilities were recorded with them."""
    unused_names = {"source", *allocenv.PROBLEMS[agent.config.problem].generator_params}
    return {name: value for name, value in agent.config.train_params.items() if name not in unused_names}


def run(folder, instances, has_probabilities):
    last = f"{folder}/checkpoints/last"
    found = episodes(last, None, instances) | {"chosen_step": allocenv.load(folder).checkpoint.step}
    if has_probabilities:
        agent = allocenv.load(last)
        found["probabilities"] = probabilities(agent, **rules_in_training(agent), source=instances)
    return found


def last_weights(folder):
    weights = allocenv.load(f"{folder}/checkpoints/last").weights
    return np.concatenate([weights[name].double().numpy().ravel() for name in sorted(weights)])


def resumed(folder, total_steps):
    """Continue a run. Return where it began and ended, and the norm and the projection of the change in its weights."""
    before = last_weights(folder)
    result = allocenv.train(folder, overrides={"train.total_steps": total_steps}, progress=False)
    assert Path(result.best.folder).samefile(folder)

    change = np.nan_to_num(last_weights(folder) - before)
    return {
        "resumed_from": json.loads(Path(folder, "run.json").read_text())["sessions"][-1]["resumed_from"],
        "step": allocenv.load(f"{folder}/checkpoints/last").checkpoint.step,
        "change": [float(np.linalg.norm(change)), projection(change)],
    }


def fine_tuned(config, init, settings):
    """Start a new run from stored weights, and return its validation before the first update."""
    result = allocenv.train(config, init=init, overrides=settings, out="fine_tuned", resume=False, progress=False)
    return json.loads(Path(result.best.folder, "results.json").read_text())["evaluations"][0]["objective"]


def exported_again(folder, problem, instances, params):
    command(f"export weights {folder} --name again --out again --which last")
    return episodes(problem, "again/again.safetensors", instances, params)


def weights(file, problem, instances, params):
    distributions = probabilities(allocenv.load(file), problem, source=instances, **params)
    return episodes(problem, file, instances, params) | {"probabilities": distributions}


def sb3_model(file, algorithm, problem, instances, params, training_params):
    """Open a zip with allocenv, and then with Stable-Baselines3, which goes on learning.

    The episodes were recorded with the problem's stop rule. A zip that has none gets it as the changelog says.
    """
    algorithm_class = getattr(stable_baselines3, algorithm, None) or getattr(sb3_contrib, algorithm)
    envs = allocenv.make_sb3(problem, n_envs=2, **training_params)
    algorithm_class.load(file, custom_objects={"action_space": envs.action_space}).save("with_stop_rule.zip")
    found = episodes(problem, "with_stop_rule.zip", instances, params)
    assert episodes(problem, file, instances, params).keys() == found.keys()

    model = algorithm_class.load(file, envs)
    found["steps"] = model.num_timesteps
    model.learn(16, reset_num_timesteps=False)
    return found


def onnx_decisions(file):
    """Return the file's decisions for made-up features of 4 items and 3 places, and the names of those features."""
    import onnxruntime

    session = onnxruntime.InferenceSession(file)
    shapes = {"items": (4,), "places": (3,), "pairs": (4, 3), "context": ()}
    names = sorted(entry.name for entry in session.get_inputs() if entry.name != "legal")
    rng = np.random.default_rng(0)

    decisions = []
    for _ in range(8):
        features = {name: np.asarray(rng.random(shapes[name.partition(".")[0]]), np.float32) for name in names}
        decision = session.run(["item", "place"], features | {"legal": np.ones(shapes["pairs"], bool)})
        decisions.append(list(map(int, decision)))
    return {"decisions": decisions, "features": json.loads(session.get_modelmeta().custom_metadata_map["features"])}


# Results


def curves(folder):
    assert "Skipped" not in command(f"compare {folder} --html report/curves.html")

    points_by_run = {}
    for row in read_csv("report/curves_curves.csv"):
        points_by_run.setdefault(row["run"], []).append([int(row["decisions"]), float(row["objective"] or "nan")])
    return sorted(points_by_run.values(), key=lambda points: np.nan_to_num(points).tolist())


def evaluation(folder):
    """Return the mean objective of each method in the table of a saved evaluation."""
    assert "Skipped" not in command(f"compare {folder} --html report/table.html --markdown report/table.md")

    table = Path("report/table.md").read_text(encoding="utf-8").split("\n\n")[1]
    header, _, *rows = [[cell.strip(" *`") for cell in line.split("|")[1:]] for line in table.splitlines()]
    return {row[0]: float(row[header.index("objective")].split()[0]) for row in rows}


def benchmark(folder, task, algorithm):
    """Read a benchmark's folder, and then repeat its command, which must neither be refused nor change a record."""
    options = {"tasks": task, "quick": True, "out": folder}
    scores = {name: array.tolist() for name, array in allocenv.benchmark(**options).scores().items()}

    records = {file: file.read_bytes() for file in Path(folder).rglob("seed*.json")}
    allocenv.benchmark(algorithm, **options)
    assert all(file.read_bytes() == content for file, content in records.items())
    return scores


def search(words, folder, n_trials):
    """Add a trial to a search, and train with its best config. Return the earlier trials, and the number of all."""
    command(f"{words} --trials {n_trials + 1}")
    command(f"train {folder}/best.toml --steps 1 --out from_best --no-progress")

    rows = sorted(read_csv(f"{folder}/trials.csv"), key=lambda row: row["trial"])
    earlier = [[row["trial"], row["state"], float(row["objective"])] for row in rows[:n_trials]]
    return {"earlier": earlier, "trials": len(rows)}


# Data, plans and states


def instance_set(problem, folder, baseline, params):
    results = allocenv.evaluate(problem, instances=folder, against=baseline, progress=False, params=params)
    return {"labels": list(results.labels), "objectives": results.to_pandas(per_instance=True)["objective"].tolist()}


def vm_plan(plan, snapshot):
    command(f"check vm --plan {plan} --input {snapshot} --out repaired")
    return len(read_csv("repaired/plan.csv"))


def mission_plan(plan, mission):
    command(f"plan missions --input {mission} --current {plan} --now 1 --seconds 0.2 --out replanned", (0, 3))
    return len(read_csv("replanned/plan.csv")) > 0


def allocator(file, rule):
    """Load a state, and take the steps 20 to 22 with made-up rewards. Return the rows of the last."""
    restored = allocenv.Allocator(N_PROMPTS, np.arange(N_PROMPTS) % 2, rule=rule, group_size=4, seed=3)
    if file.endswith(".json"):
        restored.load_state_dict(json.loads(Path(file).read_text()))
    else:
        restored.load(file)
    n_rollouts = restored.stats()["rollouts"]

    def rewards(rows, step):
        return [float((row * 7 + step * 3 + index) % 10 < row % 8) for index, row in enumerate(rows)]

    for step in range(20, 23):
        rows = restored.choose(8).tolist()
        retried = restored.retry(rows, rewards(rows, step)).tolist()
        restored.observe(rows + retried, rewards(rows, step) + rewards(retried, step + 1))
    return {"rollouts": n_rollouts, "rows": " ".join(map(str, rows + retried))}


def vote(log, tokens):
    """Vote with a made-up model. Return the answers, and how many samples were not in the log."""
    calls = []

    def sample(question, max_tokens):
        calls.append(question)
        return str(len(question) + (len(calls) % 3 == 0)), 10

    result = allocenv.vote(["1 + 1?", "12 x 12?", "7 x 8 x 9?"], sample, tokens=tokens, log=log, compare="text")
    return {"answers": list(result.answers), "samples": [len(each) for each in result.samples], "new": len(calls)}
