"""Storage agents train on the first half of a trace, and are compared on its second half."""

import numpy as np
import pytest
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

import allocenv
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.readers.write import write_trace

N_REQUESTS = 2400
OPEN_LOOP = {"loop": "open", "accounting": "background"}  # as in the configs of the agents that migrate
PPO_SETTINGS = {"train.total_steps": 64, "train.n_envs": 2, "agent_params.n_steps": 32, "agent_params.batch_size": 32}


@pytest.fixture(scope="module")
def trace_file(tmp_path_factory):
    path = tmp_path_factory.mktemp("trace") / "mine.csv"
    write_trace(find_trace("phased").head(N_REQUESTS), path, "msr")
    return str(path)


def train(config, trace_file, out, **overrides):
    return allocenv.train(config, overrides={"params.source": trace_file, **overrides}, out=out, progress=False)


@pytest.mark.parametrize("name", ["sibyl", "harmonia"])
def test_a_papers_agent_trains_with_curves_and_keeps_what_it_has_learned(name, trace_file, tmp_path):
    settings = {"train.total_steps": 2 * N_REQUESTS, "train.eval_every": N_REQUESTS, "agent_params.learning_rate": 0.05}
    run = train(f"storage/{name}", trace_file, tmp_path, **settings)

    events = EventAccumulator(str(next(run.rglob("events.*")).parent)).Reload()
    assert any(tag.endswith("placement_loss") for tag in events.Tags()["scalars"])

    trained = allocenv.load(run / "checkpoints" / "last")
    untrained = trained.build().learner.make_agent(find_trace("phased"), trained.build().problem.system, 0, {})
    assert not np.allclose(trained.weights["placement"], untrained.q_networks["placement"].network.training_weights)

    table = allocenv.evaluate("storage", {"mine": trained}, against="slow_only", instances=trace_file).to_pandas()
    assert table.valid.all()


def test_agents_of_different_modes_share_a_table_on_the_users_file(trace_file, tmp_path):
    runs = {
        mode: train(f"storage/{mode}", trace_file, tmp_path, **PPO_SETTINGS, **{"params.episode": 30})
        for mode in ("migration", "joint")
    }
    agents = {f"my_{mode}": run for mode, run in runs.items()}
    results = allocenv.evaluate("storage", agents, against="idle_migration,lru", instances=trace_file, **OPEN_LOOP)

    assert results.labels == ["mine"]
    assert results.to_pandas().valid.all()
    assert "moves background, open loop" in results.note
    assert {row.method: row.decisions for row in results.rows}["my_migration"] == N_REQUESTS // 50
