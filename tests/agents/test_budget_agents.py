"""Agents on sequential allocation: their configs train, and `evaluate budget --agent` evaluates the result."""

from allocenv.agents.config import RunConfig
from allocenv.agents.training.loop import train
from allocenv.evaluation.result_files import read_results
from tests.support.paths import ROOT

CONFIGS = ROOT / "configs" / "budget"
SMALL = (
    "params.prompts=16",
    "params.batch=4",
    "params.updates=1",
    "train.n_envs=2",
    "train.eval_every=1000000",
    "agent_params.n_steps=16",
    "agent_params.batch_size=16",
    "agent_params.width=8",
)
OVERRIDES = {
    "maskable_ppo": ("train.total_steps=32",),
    "two_stage": ("train.total_steps=32", "agent_params.imitation_rounds=1", "agent_params.imitation_rows=2"),
}


def trained(name, folder):
    config = RunConfig.load(CONFIGS / f"{name}.toml", (*SMALL, *OVERRIDES[name]))
    train(config, config.folder(folder), progress=False)
    return config.folder(folder)


def test_both_configs_train_and_are_evaluated_beside_the_rules(cli, tmp_path):
    runs = [trained(name, tmp_path / "runs") for name in OVERRIDES]
    agents = [part for run in runs for part in ("--agent", run)]
    status, _, err = cli("evaluate", "budget", *agents, "--against", "even", "--limit", 2, "--out", "figures")
    assert (status, err) == (0, "")
    assert set(read_results(tmp_path / "figures").methods) == {"even", *(f"{name}:{name}-seed0" for name in OVERRIDES)}
