"""`look_up` gives each name its value, however the file was saved, or names what is wrong."""

import pytest

import allocenv

NAMES = ["vm_0", "vm_1", "vm_2"]


@pytest.fixture
def look_up(tmp_path):
    def read(text, **options):
        (tmp_path / "marks.csv").write_bytes(text.encode())
        return allocenv.look_up(tmp_path / "marks.csv", NAMES, key="vm", column="mark", **options).tolist()

    return read


@pytest.mark.parametrize(
    "text",
    [
        "vm,mark\nvm_2,yes\nvm_0,no\n",
        "\ufeffVM;Mark;note\r\nvm_2;TRUE;x\r\nvm_0;FALSE;\r\n",
        "vm, mark\nvm_2 , Yes \n",
        "mark\tvm\n1\tvm_2\n",
    ],
)
def test_all_forms_of_a_file_give_the_same_marks(look_up, text):
    assert look_up(text, dtype=bool, default=False) == [False, False, True]


def test_numbers_and_words_come_in_the_order_of_the_names(look_up):
    assert look_up("vm;mark\nvm_2;0,5\nvm_1;2\nvm_0;1\n") == [1, 2, 0.5]
    assert look_up("vm,mark\nvm_1,north\nold,south\n", dtype=str, default="", ignore_others=True) == ["", "north", ""]


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("vm,mark\nVM_0,1\n", {"default": 0}, r"line 2, field vm: found 'VM_0'.*did you mean `vm_0`"),
        ("vm,mark\nvm-0,1\n", {"default": 0}, "found 'vm-0'"),
        ("vm,mark\nVM_0,1\n", {"default": 0, "ignore_others": True}, "none of its names.*choose a `source`"),
        ("vm,mark\nvm_0,1\nvm_0,2\n", {"default": 0}, "line 3.*only once"),
        ("vm,mark\nvm_0,1\n", {}, "no row for vm_1"),
        ("vm,mark\nvm_0,\n", {"default": 0}, "expected a number"),
        ("vm,mark\nvm_0,maybe\n", {"dtype": bool}, "found 'maybe', expected yes or no"),
        ("vm,other\nvm_0,1\n", {}, "a column named mark"),
        ("vm,mark\nvm_0,1\n", {"dtype": int}, "float, str or bool"),
    ],
)
def test_a_doubtful_file_is_refused(look_up, text, options, message):
    with pytest.raises(allocenv.UserError, match=message):
        look_up(text, **options)
