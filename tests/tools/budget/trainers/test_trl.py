"""Unequal groups in TRL's GRPOTrainer: the real one, with a tiny model of random weights."""

import warnings
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from allocenv import Allocator
from allocenv.problems.budget.allocator.advantages import group_advantages
from allocenv.tools.budget.trainers.trl import UnequalGroups, UnequalRepeatSampler, weighted_rewards

NAN = float("nan")
WORDS = "0123"


def equal_groups(rewards, n, scale):
    """What TRL's trainer does with rewards [T] of equal groups; torch.nanmean and a deviation with n - 1."""
    grouped = rewards.view(-1, n)
    mean = torch.nanmean(grouped, dim=1).repeat_interleave(n, dim=0)
    count = (~torch.isnan(grouped)).sum(dim=1)
    spread = torch.nanmean((grouped - torch.nanmean(grouped, dim=1, keepdim=True)) ** 2, dim=1)
    std = torch.sqrt(spread * torch.where(count > 1, count / (count - 1), NAN)).repeat_interleave(n, dim=0)
    advantages = rewards - mean
    if scale == "group":
        advantages = advantages / (std + 1e-4)
    return torch.nan_to_num(advantages, nan=0.0), torch.isclose(std, torch.zeros_like(std))


@pytest.mark.parametrize("scale", ["group", "none"])
def test_advantages_of_equal_groups_are_trls(scale):
    rewards = torch.tensor(np.random.default_rng(0).random(24), dtype=torch.float64)
    rewards[[3, 8, 9, 10]] = NAN  # one group has a single reward left
    result = group_advantages(rewards.numpy(), np.repeat(np.arange(6), 4), scale)
    expected, zero = equal_groups(rewards, 4, scale)
    np.testing.assert_allclose(result.advantages, expected.numpy(), atol=1e-12)
    assert not zero.any()


def test_the_batch_scale_divides_by_the_deviation_of_all():
    result = group_advantages(np.array([0.0, 1.0, 1.0, NAN]), ["a", "a", "b", "b"], "batch")
    # mean of a: .5; deviation of 0, 1, 1: .57735
    assert result.advantages.tolist() == pytest.approx([-0.5 / 0.57745, 0.5 / 0.57745, 0, 0], rel=1e-4)
    assert group_advantages(np.array([1.0, 1.0, 0.0]), ["a", "a", "b"], "none").is_std_zero.tolist() == [True] * 3
    with pytest.raises(ValueError, match="scale_rewards"):
        group_advantages(np.ones(1), ["a"], "some")


def test_weighted_rewards_leave_out_what_no_function_scored():
    result = weighted_rewards(np.array([[1.0, NAN], [NAN, NAN], [0.5, 2.0]]), np.array([1.0, 0.5]))
    assert result.tolist() == pytest.approx([1.0, NAN, 1.5], nan_ok=True)


def test_the_order_is_the_same_in_all_processes_and_new_in_each_epoch():
    epoch = 0
    one, other = (UnequalRepeatSampler(range(20), Allocator(), 4, 5, seed=3, epoch_fn=lambda: epoch) for _ in range(2))
    first = list(one)
    assert first == list(other)
    assert len(first) == len(one) == 80
    epoch = 1
    assert list(one) != first
    assert sorted(set(first)) == list(range(20))


def test_a_chunk_is_asked_for_when_it_is_due():
    allocator = Allocator()
    rows = iter(UnequalRepeatSampler(["x", "y", "z", "w"], allocator, 4, 2))
    assert [next(rows) for _ in range(8)] == [0, 0, 0, 0, 1, 1, 1, 1]
    assert allocator.stats()["prompts_known"] == 2


def test_each_of_two_processes_gets_its_part_and_observes_all():
    """Process 1 of two, whose rows are the second half. The real trainer needs two machines' worth of set-up."""
    rewards = torch.tensor([[1.0], [0.0], [0.0], [1.0], [0.0], [0.0], [0.0], [0.0]])

    class Rest:
        model = SimpleNamespace(training=True)
        accelerator = SimpleNamespace(process_index=1)
        reward_weights, scale_rewards = torch.ones(1), "group"

        def _generate_and_score_completions(self, inputs):
            self._batch_prompt_ids = ["x"] * 3 + ["y"] * 5
            self._batch_rewards = np.array(rewards.tolist())
            self._metrics = {"train": {"frac_reward_zero_std": [0.0], "largest_group": []}}
            return {"advantages": torch.zeros(4)}

    class Second(UnequalGroups, Rest):
        allocator = Allocator()

    trainer = Second()
    trainer.allocator.allocate(["x", "y"], 8)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # 3 and 5 rollouts where 4 each were handed out
        mine = trainer._generate_and_score_completions([{}] * 4)["advantages"]
    # y: one of five is correct, mean .2, deviation sqrt((.64 + 4 * .04) / 4) = .4472
    assert mine.tolist() == pytest.approx([-0.2 / (0.447214 + 1e-4)] * 4, rel=1e-5)
    assert trainer.allocator.stats()["observed_rate"] == 2 / 8


@pytest.fixture
def trl():
    """TRL, in whose code warnings are its own business."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        pytest.importorskip("datasets", reason="needs datasets, which is not installed here")
        yield pytest.importorskip("trl", reason="needs trl, which is not installed here")


def tiny_model():
    """A transformer of random weights with a tokenizer of ten words: nothing is downloaded."""
    import transformers
    from tokenizers import Tokenizer, models, pre_tokenizers

    words = ["<pad>", "<eos>", *"01234567"]
    tokenizer = Tokenizer(models.WordLevel({word: i for i, word in enumerate(words)}, unk_token="<pad>"))
    tokenizer.pre_tokenizer = pre_tokenizers.WhitespaceSplit()
    torch.manual_seed(0)
    config = transformers.LlamaConfig(
        vocab_size=len(words),
        hidden_size=16,
        intermediate_size=32,
        num_hidden_layers=1,
        num_attention_heads=2,
        max_position_embeddings=64,
        pad_token_id=0,
        eos_token_id=1,
        bos_token_id=1,
    )
    fast = transformers.PreTrainedTokenizerFast(tokenizer_object=tokenizer, pad_token="<pad>", eos_token="<eos>")
    return transformers.LlamaForCausalLM(config), fast


def right(completions, name, **_):
    """Questions 0 to 3 cannot be answered."""
    return [float(n >= 4 and any(word in text for word in WORDS)) for n, text in zip(name, completions, strict=True)]


def form(completions, **_):
    """A reward that every completion gets."""
    return [1.0] * len(completions)


def credit(completions, name, **_):
    """Partial credit from .05 to .45: it varies for questions 4 to 7 only."""
    share = [sum(word in text for word in WORDS) / 2 for text in completions]
    return [0.05 + 0.4 * s if n >= 4 else 0.1 * n + 0.05 for n, s in zip(name, share, strict=True)]


def trainer_of(trl, folder, rewards=right, rows=None, data=None, steps=20, **options):
    """A trainer that keeps the sizes of its groups, [steps, 8]."""
    import datasets

    class Trainer(UnequalGroups, trl.GRPOTrainer):
        def _generate_and_score_completions(self, inputs):
            self.sizes.append(np.bincount([row["name"] for row in inputs], minlength=8).tolist())
            output = super()._generate_and_score_completions(inputs)
            names = torch.tensor([row["name"] for row in inputs])
            assert torch.zeros(8).index_add_(0, names, output["advantages"]).abs().max() < 1e-3
            return output

    model, tokenizer = tiny_model()
    args = trl.GRPOConfig(
        **{
            "output_dir": str(folder),
            "per_device_train_batch_size": 16,
            "num_generations": 4,
            "max_steps": steps,
            "max_completion_length": 2,
            "report_to": [],
            "use_cpu": True,
            "bf16": False,
            "save_steps": 7,
            "learning_rate": 1e-3,
            "disable_tqdm": True,
            **options,
        }
    )
    rows = [{"prompt": f"{i} {i}", "name": i} for i in range(8)] if rows is None else rows
    data = datasets.Dataset.from_list(rows) if data is None else data
    trainer = Trainer(model=model, args=args, train_dataset=data, reward_funcs=rewards, processing_class=tokenizer)
    trainer.sizes = []
    return trainer


def test_reward_functions_get_prompt_ids_and_are_told_once_to_group_by_them(trl, tmp_path, caplog):
    def by_prompt(prompt_id, name, **_):
        assert prompt_id == name
        return [0.0] * len(prompt_id)

    trainer_of(trl, tmp_path, by_prompt, steps=2).train()
    assert caplog.text.count("not in chunks of num_generations") == 1


def test_a_resumed_run_goes_on_as_if_unbroken(trl, tmp_path):
    whole = trainer_of(trl, tmp_path / "whole")
    whole.train()
    first = trainer_of(trl, tmp_path / "parts")
    first.add_callback(stop_after(7))
    first.train()
    assert len(first.sizes) == 7
    second = trainer_of(trl, tmp_path / "parts")
    second.train(resume_from_checkpoint=True)
    assert first.sizes + second.sizes == whole.sizes
    assert len(whole.sizes) == whole.state.global_step == 20
    assert second.allocator.state_dict() == whole.allocator.state_dict()
    assert Allocator.load(tmp_path / "parts/checkpoint-20/allocator.npz").state_dict() == whole.allocator.state_dict()


def stop_after(steps):
    """A callback that stops a run as a time limit does."""
    import transformers

    class Stop(transformers.TrainerCallback):
        def on_step_end(self, args, state, control, **_):
            control.should_training_stop = state.global_step >= steps

    return Stop()


@pytest.mark.parametrize(
    ("rewards", "correctness"),
    [(right, None), ([right, form], None), ([right, form], "right"), (credit, None)],
    ids=["right or wrong", "with a reward for form", "judged by one of them", "partial credit"],
)
def test_prompts_whose_rewards_differ_get_the_rollouts(trl, tmp_path, rewards, correctness):
    trainer = trainer_of(trl, tmp_path, rewards, steps=24, learning_rate=0.0, save_strategy="no")
    trainer.correctness = correctness
    trainer.train()
    sizes = np.array(trainer.sizes)
    assert (sizes.sum(axis=1) == 16).all()
    assert sizes[12:, 4:].sum() > 1.5 * sizes[12:, :4].sum()


def test_prompts_may_have_names_of_text(trl, tmp_path):
    rows = [{"prompt": f"{i}", "name": i, "prompt_id": f"set/{i}"} for i in range(8)]
    trainer = trainer_of(trl, tmp_path, rows=rows, steps=3, save_strategy="no")
    trainer.train()
    assert trainer.allocator.expected_rates(["set/7"]) > 0


def test_what_cannot_work_is_said_before_the_first_step(trl, tmp_path):
    import datasets

    def refused(message, **arguments):
        trainer = trainer_of(trl, tmp_path, save_strategy="no", **arguments)
        with pytest.raises(ValueError, match=message) as error:
            trainer.train()
        assert "\n" not in str(error.value)
        assert not trainer.sizes

    twice = [{"prompt": "1", "name": i, "prompt_id": i % 7} for i in range(8)]
    refused("each prompt id once, got 0 twice", rows=twice)
    refused("whole number.*got 0.5", rows=[{"prompt": "1", "name": i, "prompt_id": i + 0.5} for i in range(8)])
    stream = datasets.Dataset.from_list(twice).to_iterable_dataset()
    refused("IterableDataset.*without streaming", data=stream)
    refused("num_generations from 2 to 128", num_generations=256, per_device_train_batch_size=256)
    refused("at least 16 prompts", per_device_train_batch_size=64)
    refused("remove_unused_columns", remove_unused_columns=True)
    refused("sum_then_normalize", multi_objective_aggregation="normalize_then_sum")
