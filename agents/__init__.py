"""Learning agents. The training guide is docs/how_to/train.md.

- The learners: `two_stage/`, `sb3/`, `cma_es/`, `preassign/` and `online.py`. Each implements `base.py`, and is listed
  in `registry.py`. `nn/` has their layers and optimisers.
- Training them: `config/`, `data/`, `engines/`, `training/`, `shards/` and `tuning/`.
- Using them: `files/`, `pretrained/`, `loading/`, `acting/` and `solvers/`.
"""

# In a checkout, this folder can also be imported as `agents`. That would load every module a second time, and its
# classes would differ from those in `allocenv.agents`.
if __name__ != "allocenv.agents":  # noqa: RUF067
    raise ImportError(f"Import this package as `allocenv.agents`, not as `{__name__}`.")
