"""The commands `allocenv export weights`, `allocenv export onnx` and `allocenv export example`."""

from importlib.resources import files
from pathlib import Path
from typing import Annotated, NamedTuple

import typer

import allocenv
from allocenv.utils.errors import UserError
from allocenv.utils.files.io import write_atomically


class Example(NamedTuple):
    """A file for users to copy."""

    package: str
    file: str
    default_out: str
    command: str  # tries the copy, whose name stands for {module}


#: The class of each classical problem, by the name of its module in `allocenv.examples`.
EXAMPLE_PROBLEMS = {
    "tardiness": "Tardiness",
    "job_shop": "JobShop",
    "admission": "Admission",
    "lot_sizing": "LotSizing",
    "inventory": "Inventory",
    "bin_packing": "BinPacking",
    "servers": "Servers",
}

#: The command that tries each of the manual's longer listings, by the name of its module there.
LISTINGS = {
    "assignment": "allocenv train {module}:Assignment",
    "two_ahead": "allocenv check {module}:Knapsack",
    "batched": "allocenv check {module}:GraphPacking",
    "knapsack": "allocenv check {module}:Knapsack",
    "service": "allocenv train {module}:Service/cma_es",
    "find_price": "python {module}.py",
    "serve_packing": "python {module}.py",
}

EXAMPLES = {
    "ppo": Example(
        "allocenv.examples", "single_file_ppo.py", "single_file_ppo.py", "allocenv benchmark {module}:train --quick"
    ),
    "network": Example(
        "allocenv.agents.two_stage",
        "network.py",
        "my_network.py",
        "allocenv train vm/vmr2l --set name={module} --set agent_params.network={module}:TwoStageNetwork",
    ),
    "graph_network": Example(
        "allocenv.agents.two_stage.graph",
        "network.py",
        "my_graph_network.py",
        "allocenv train vm --set name={module} --set agent_params.network={module}:GraphNetwork",
    ),
    **{
        name: Example("allocenv.examples", f"{name}.py", f"{name}.py", f"allocenv train {{module}}:{class_name}")
        for name, class_name in EXAMPLE_PROBLEMS.items()
    },
    **{name: Example("allocenv.examples", f"{name}.py", f"{name}.py", command) for name, command in LISTINGS.items()},
}


def export_weights(
    run: Annotated[Path, typer.Argument(help="Folder of a training run.")],
    name: Annotated[str, typer.Option(help="File name of the weights and their card, such as vm_two_stage.")],
    out: Annotated[Path, typer.Option(help="Folder for both files.")] = Path("out/weights"),
    which: Annotated[str, typer.Option(help="Checkpoint: best, last, or its name.")] = "best",
    only: Annotated[
        list[str] | None,
        typer.Option(
            help="Problem parameter that must equal its training value for the weights to be used. Repeatable."
        ),
    ] = None,
    covers: Annotated[str, typer.Option(help="For the card: the instances and objectives the weights are for.")] = "",
) -> None:
    """Export a run's weights as safetensors, with a model card: config, versions, seed, results."""
    from allocenv.agents.loading.export import export_run  # imports torch

    weights_file = export_run(run, which, name, out, only or [], covers)
    typer.echo(f"Written: {weights_file}")


def export_onnx(
    run: Annotated[Path, typer.Argument(help="Folder of a training run, or one of its checkpoints.")],
    out: Annotated[Path, typer.Option(help="The file to write.")] = Path("policy.onnx"),
) -> None:
    """Export two_stage or cma_es on your own problem as one file, which decides under onnxruntime alone.

    Its inputs are `legal`, and each feature of the view as GROUP.NAME in float32, in any size. Its outputs `item` and
    `place` are -1 if nothing is legal, or if a feature is not finite. The file is first compared with the agent.
    """
    # Both import torch.
    from allocenv.agents.loading import onnx_file
    from allocenv.agents.loading.trained import TrainedAgent

    agent = allocenv.load(run)
    if not isinstance(agent, TrainedAgent):
        raise UserError(f"{run}: expected a run of `allocenv train`.")

    typer.echo("Exporting the policy and testing the file on a few episodes. This can take a minute.")
    n_decisions = onnx_file.export_onnx(agent, out)
    typer.echo(f"Written: {out}. It agreed with the agent in all {n_decisions:,} decisions.")


def export_example(
    name: Annotated[
        str,
        typer.Argument(
            help="ppo: PPO in a single file. network, graph_network: the tree or graph network. "
            "tardiness, job_shop: an offline problem. "
            "admission, lot_sizing, inventory, bin_packing, servers: an online one. "
            f"{', '.join(LISTINGS)}: the files of the how-to guides."
        ),
    ] = "ppo",
    out: Annotated[Path | None, typer.Option(help="The file to write.")] = None,
) -> None:
    """Write a file to edit, as a start for an algorithm, a network or a problem of your own."""
    if name not in EXAMPLES:
        raise UserError(f"Expected an example among {', '.join(EXAMPLES)}; got {name!r}.")

    example = EXAMPLES[name]
    out = out or Path(example.default_out)
    if out.suffix != ".py" or not out.stem.isidentifier():
        raise UserError(f"--out: expected a file that Python can import, such as my_ppo.py; got {out}.")
    if out.exists():
        raise UserError(f"{out} exists, and may hold your changes. Delete it, or choose another file with --out.")

    write_atomically(out, (files(example.package) / example.file).read_bytes())
    typer.echo(f"Written: {out}. To try it, run this in the same folder: {example.command.format(module=out.stem)}")
