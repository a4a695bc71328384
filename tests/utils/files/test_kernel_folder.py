"""Kernels are machine code, so they are loaded only from where no stranger can put any."""

import os
import tempfile

import pytest

from allocenv.jit import decorators, kernel
from allocenv.utils.files import kernel_folder
from allocenv.utils.files.kernel_folder import cache_folder

needs_modes = pytest.mark.posix("file modes")


@pytest.fixture(autouse=True)
def user_cache(tmp_path, monkeypatch):
    """The user's cache folder, which does not exist yet. The folder for temporary files is `tmp_path`."""
    monkeypatch.delenv("NUMBA_CACHE_DIR", raising=False)
    monkeypatch.setattr(kernel_folder, "user_cache_path", lambda *args, **kwargs: tmp_path / "cache")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path / "cache"


def is_loaded_from_cache() -> bool:
    """Run a small kernel, and return whether it was found in the cache."""

    @kernel
    def double(x):
        return 2 * x

    assert double(2) == 4
    return bool(double.stats.cache_hits)


def test_kernels_are_cached_in_the_users_cache_folder(user_cache):
    assert cache_folder() == user_cache / "kernels"


@needs_modes
def test_without_a_cache_folder_kernels_are_cached_in_a_private_temporary_one(user_cache, tmp_path):
    user_cache.write_text("a file where the folder should be")

    folder = cache_folder()

    assert folder == tmp_path / f"allocenv-{os.getuid()}"
    assert folder.stat().st_mode & 0o777 == 0o700


@needs_modes
def test_without_a_safe_folder_kernels_are_compiled_every_time(user_cache):
    user_cache.write_text("a file where the folder should be")
    cache_folder().chmod(0o777)

    assert cache_folder() is None
    assert [is_loaded_from_cache(), is_loaded_from_cache()] == [False, False]


@needs_modes
@pytest.mark.parametrize(
    ("pattern", "mode"),
    [("scratch", 0o777), ("scratch/allocenv", 0o1777), ("scratch/allocenv", 0o775), ("scratch/*/*.kernel", 0o664)],
)
def test_a_kernel_that_others_could_have_replaced_is_not_loaded(pattern, mode, tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path / "scratch"))
    assert [is_loaded_from_cache(), is_loaded_from_cache()] == [False, True]

    (path,) = tmp_path.glob(pattern)
    path.chmod(mode)

    assert not is_loaded_from_cache()
    assert "other users can" in caplog.text


@needs_modes
def test_a_file_of_another_user_is_open_to_strangers(tmp_path):
    mode, inode, device, n_links, user, *others = tmp_path.stat()

    assert not kernel_folder.is_open_to_strangers(tmp_path.stat())
    assert kernel_folder.is_open_to_strangers(os.stat_result([mode, inode, device, n_links, user + 1, *others]))


@needs_modes
def test_the_cache_works_with_any_umask(user_cache, request):
    previous_umask = os.umask(0)
    request.addfinalizer(lambda: os.umask(previous_umask))

    assert [is_loaded_from_cache(), is_loaded_from_cache()] == [False, True]
    assert cache_folder() == user_cache / "kernels"


def test_only_kernels_are_removed_after_a_month():
    notes = cache_folder() / "my_experiment.py"
    old_kernel = cache_folder() / f"step-{'0' * 32}.kernel"
    for file in (notes, old_kernel):
        file.touch()
        os.utime(file, (1e9, 1e9))

    is_loaded_from_cache()

    assert notes.exists()
    assert not old_kernel.exists()


def test_an_unknown_numba_says_that_it_is_compiling_and_why_that_is_slow(monkeypatch, caplog):
    monkeypatch.setattr(decorators, "NEWEST_TESTED_NUMBA", (0, 1))
    monkeypatch.setattr(kernel_folder, "QUIET_SECONDS", 0.0)

    is_loaded_from_cache()

    assert "Compiling for this machine" in caplog.text
    assert "faster compiler is not used with numba" in caplog.text
