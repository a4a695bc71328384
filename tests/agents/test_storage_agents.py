"""Storage agents train on the first half of a trace, and are compared on its second half."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

import allocenv
from allocenv.agents.acting.agent import ObservationPolicy
from allocenv.agents.config import RunConfig
from allocenv.agents.data.exposure import Exposure
from allocenv.agents.loading.trained import TrainedAgent
from allocenv.agents.sb3.model import SB3Model
from allocenv.core.solving.rollout import rollout
from allocenv.problems.storage.instances import sources
from allocenv.problems.storage.instances.sets import replay_of
from allocenv.problems.storage.instances.sources import find_trace
from allocenv.problems.storage.readers.write import write_trace
from allocenv.utils.notes import Weight
from tests.support.training import untrained_agent

N_REQUESTS = 2400
PPO_SETTINGS = {"train.total_steps": 64, "train.n_envs": 2, "agent_params.n_steps": 32, "agent_params.batch_size": 32}


@pytest.fixture(scope="module")
def trace_file(tmp_path_factory):
    path = tmp_path_factory.mktemp("trace") / "mine.csv"
    write_trace(find_trace("phased").head(N_REQUESTS), path, "msr")
    return str(path)


def train(config, trace_file, out, **overrides):
    return allocenv.train(config, overrides={"params.source": trace_file, **overrides}, out=out, progress=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "network"), [("sibyl", "placement"), ("harmonia", "placement"), ("page_value", "page_uses")]
)
def test_an_online_agent_trains_with_curves_and_keeps_what_it_has_learned(name, network, trace_file, tmp_path):
    settings = {"train.total_steps": 2 * N_REQUESTS, "train.eval_every": N_REQUESTS, "agent_params.learning_rate": 0.05}
    run = train(f"storage/{name}", trace_file, tmp_path, **settings)

    events = EventAccumulator(str(next(Path(run).rglob("events.*")).parent)).Reload()
    assert any(tag.endswith(f"{network}_loss") for tag in events.Tags()["scalars"])

    trained = allocenv.load(run / "checkpoints" / "last")
    assert not np.allclose(trained.weights[network], untrained_agent(trained.config).weights()[network])

    table = allocenv.evaluate("storage", {"mine": trained}, against="slow_only", instances=trace_file).to_pandas()
    assert table.valid.all()


@pytest.mark.slow
@pytest.mark.parametrize(("name", "network"), [("sibyl", "placement"), ("page_value", "page_uses")])
def test_a_learning_rate_of_zero_leaves_an_online_agent_untrained(name, network, trace_file, tmp_path):
    settings = {"train.total_steps": N_REQUESTS, "train.figures": False, "agent_params.learning_rate": 0}

    agent = allocenv.load(train(f"storage/{name}", trace_file, tmp_path, **settings) / "checkpoints" / "last")

    assert np.array_equal(agent.weights[network], untrained_agent(agent.config).weights()[network])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("against", "loop", "expected"),
    [
        ("heat,pretrained,migration", "open", [("pretrained", Weight.CAUTION)]),
        ("page_value,oracle_placement", "open", [("oracle_placement", Weight.CAUTION)]),
        ("linear,frequency", "open", [("frequency", Weight.SETTING)]),
        ("slow_only,heat,oracle_prefetch", "open", []),
        ("lru,pretrained", "open", []),
        ("heat,pretrained", "closed", []),
    ],
)
def test_a_table_names_the_methods_that_cannot_prefetch_if_others_can(against, loop, expected, trace_file):
    results = allocenv.evaluate("storage", against=against, instances=trace_file, loop=loop, progress=False)

    notes = [note for note in results.notes if "cannot prefetch" in note.text]
    assert [(note.text.partition(" cannot")[0], note.weight) for note in notes] == expected


@pytest.mark.slow
def test_a_run_of_page_value_prefetches_in_mode_placement_and_so_does_its_oracle(trace_file, tmp_path):
    run = train("storage/page_value", trace_file, tmp_path, **{"train.total_steps": N_REQUESTS, "train.figures": False})

    results = allocenv.evaluate(run, against="main", progress=False)

    (note,) = (note for note in results.notes if "cannot prefetch" in note.text)
    assert "page_value" not in note.text.partition(" cannot")[0]
    assert [method for method in results.methods if method.startswith("oracle")] == ["oracle_prefetch"]


@pytest.mark.slow
def test_agents_of_both_modes_share_a_table_on_the_users_file(trace_file, tmp_path):
    runs = {
        name: train(f"storage/{name}", trace_file, tmp_path, **PPO_SETTINGS, **{"params.episode": 30})
        for name in ("migration", "two_stage")
    }
    agents = {f"my_{name}": run for name, run in runs.items()}
    results = allocenv.evaluate("storage", agents, against="heat,lru", instances=trace_file, mode="migration")

    assert results.labels == ["mine"]
    assert results.to_pandas().valid.all()
    assert not results.warnings
    assert "(loop=open)" in results.caption
    assert "(accounting=background)" in results.caption


def draw_weights(agent, seed):
    generator = torch.Generator().manual_seed(seed)
    shapes = {name: tensor.shape for name, tensor in agent.weights().items()}
    agent.load_weights({name: 0.4 * torch.randn(shape, generator=generator) for name, shape in shapes.items()})


@pytest.mark.slow
@pytest.mark.parametrize("config", ["two_stage", "ppo", "migration", "migration_maskable_ppo"])
def test_a_compiled_network_plays_the_episode_that_its_predict_does(config, trace_file):
    params = {"source": trace_file, "max_requests": 200, "devices": "H,M,L_SSD", "shares": [0.3, 0.3]}
    overrides = {f"params.{name}": value for name, value in params.items()}
    agent = untrained_agent(RunConfig.load(f"storage/{config}", overrides | PPO_SETTINGS))
    problem = agent.problem
    (window,) = problem.validation_instances(1)

    # Most random networks always take the same action, which would prove little.
    for seed in range(100):
        draw_weights(agent, seed)
        (compiled,) = rollout(problem, [window], agent.policy())
        if len(np.unique(compiled.actions, axis=0)) > 2:
            break
    else:
        pytest.fail("No network takes three different actions.")

    (stepped,) = rollout(problem, [window], lambda batch: ObservationPolicy(agent.actor())(batch))

    assert compiled.measurement is not None
    assert stepped.measurement is None
    np.testing.assert_array_equal(compiled.actions, stepped.actions)
    assert compiled.metrics == stepped.metrics


@pytest.mark.slow
def test_other_agents_play_all_replays_in_one_batch(monkeypatch):
    windows = [replay_of(find_trace("workstation", seed).head(120)) for seed in range(3)]
    config = RunConfig.load("storage/maskable_ppo", {"params.source": "like_usr_0", "params.max_requests": 200})
    network = untrained_agent(config)
    draw_weights(network, seed=0)

    def evaluate():
        agent = TrainedAgent(config, network.weights(), "mine")
        return allocenv.evaluate("storage", {"mine": agent}, against=[], instances=windows)

    compiled = evaluate()

    batch_sizes = []
    act = SB3Model.act

    def act_and_count(self, obs, *arguments):
        batch_sizes.append(len(obs["context"]))
        return act(self, obs, *arguments)

    monkeypatch.setattr(SB3Model, "compiled_network", lambda self, sizes: None)
    monkeypatch.setattr(SB3Model, "act", act_and_count)
    batched = evaluate()

    assert batch_sizes[-1] == len(windows)
    assert [(row.instance, row.objective) for row in batched.rows] == [
        (row.instance, row.objective) for row in compiled.rows
    ]


@pytest.mark.slow
def test_the_pretrained_migration_agent_acts_without_the_real_traces_of_its_training(monkeypatch, tmp_path):
    monkeypatch.setenv("ALLOCENV_DATA", str(tmp_path))
    monkeypatch.setattr(sources, "_load_known_trace", sources._load_known_trace.__wrapped__)  # without its cache
    agent = allocenv.load("storage_migration")
    with pytest.raises(allocenv.MissingData):
        _ = agent.config.make_problem().windows

    obs, _ = allocenv.make("storage", mode="migration", source="like_usr_0", max_requests=400).reset(seed=0)
    assert obs["action_mask"][agent.predict(obs)[0]]

    results = allocenv.evaluate("storage", {"mine": agent}, against=[], limit=1, mode="migration", max_requests=400)
    assert results.to_pandas().valid.all()


@pytest.mark.data
def test_no_pretrained_agent_has_seen_the_real_test_set():
    problem = allocenv.make_problem("storage")
    test, validation = ([window for _, window in problem.instance_set(name)] for name in ("real", "real_validation"))

    placement, migration = (allocenv.load(f"storage_{name}").training_record for name in ("two_stage", "migration"))
    for_migration = [window for _, window in problem.instance_set("real_migration")]

    assert max(placement.exposures(problem, test + validation)) is Exposure.NONE
    assert max(migration.exposures(problem, for_migration)) is Exposure.NONE
    assert max(migration.exposures(problem, test)).is_fair
    assert max(migration.exposures(problem, validation)) is Exposure.TRAINED


def test_intervals_count_each_recording_once():
    def margin(n_copies):
        replays = [replay_of(find_trace("workstation", seed).head(400)) for seed in range(3)]
        windows = [replace(replay, recording=replay.trace.name) for replay in replays] * n_copies
        results = allocenv.evaluate("storage", against="lru,slow_only", instances=windows)
        assert "over the 3 recordings" in results.to_markdown()

        row = results.to_pandas().loc["lru"]
        return row.high - row.low, row.difference_high - row.difference_low

    assert margin(n_copies=4) == pytest.approx(margin(n_copies=1))
