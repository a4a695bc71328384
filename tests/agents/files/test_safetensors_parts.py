"""A checkpoint's arrays are written without copies, in the format that the safetensors library reads."""

import numpy as np
import pytest
from safetensors import SafetensorError
from safetensors.numpy import load

import allocenv
from allocenv.agents.files.serialization import safetensors_parts


@pytest.mark.parametrize("dtype", ["?", "i1", "u2", "i4", "i8", "u8", "f2", "f4", "f8", ">f4"])
def test_the_library_reads_arrays_of_every_type_and_shape(dtype):
    table = np.random.default_rng(0).integers(100, size=(3, 5)).astype(dtype)
    arrays = {"odd bytes": np.ones(3, np.int8), "/ä": table, "transposed": table.T, "empty": table[:0]}
    arrays["scalar"] = np.array(7, dtype)

    loaded = load(b"".join(safetensors_parts(arrays)))

    assert loaded.keys() == arrays.keys()
    for name, array in arrays.items():
        assert (loaded[name].dtype.name, loaded[name].shape) == (array.dtype.name, array.shape)
        np.testing.assert_array_equal(loaded[name], array)


def test_a_type_that_the_library_lacks_is_refused():
    with pytest.raises(SafetensorError):
        list(safetensors_parts({"names": np.array(["a"])}))


def test_an_array_is_not_copied():
    array = np.zeros((4, 4))
    _, data = safetensors_parts({"array": array})

    assert np.shares_memory(np.asarray(data), array)


def test_the_state_of_environments_is_a_copy_unless_that_is_declined():
    envs = allocenv.make_sb3("budget", 2, prompts=16, offered=4)
    envs.reset()

    copied, shared, shared_again = (envs.state_dict(copy)["batch"]["state"] for copy in (True, False, False))

    assert all(shared[name] is shared_again[name] is not copied[name] for name in copied)
