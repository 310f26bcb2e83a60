"""The keys of secrets, and their file."""

import pytest

from cluster.config.node import ConfigError, NodeConfig
from cluster.control.keyring import FILE, Keyring
from cluster.storage.sealed_files import DataDirectoryError

A, B, C = (letter * 32 for letter in (b"a", b"b", b"c"))


def ring(secret=None, key=None, directory=None):
    keyring = Keyring(secret, key)
    if directory is not None:
        keyring.keep_in(directory)
    return keyring


def test_a_value_opens_only_unchanged_and_under_its_own_names():
    keyring = ring(A)
    sealed = keyring.seal(b"ab", b"c", b"value")
    assert keyring.open(b"ab", b"c", sealed) == b"value"
    assert sealed != keyring.seal(b"ab", b"c", b"value")
    for names in ((b"a", b"bc"), (b"ab", b"d"), (b"x", b"c")):
        assert keyring.open(*names, sealed) is None
    for at in range(len(sealed)):
        changed = sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :]
        assert keyring.open(b"ab", b"c", changed) is None
        assert keyring.open(b"ab", b"c", sealed[:at]) is None


def test_the_stored_form_stays_readable():
    sealed = bytes.fromhex(
        "01d8a5eac17ff734fe845ac280cab91dcc4e6ed32a80f360f74701dbcc729f3403f3002f1b359b22f42f"
    )
    assert ring(A).open(b"shop", b"TOKEN", sealed) == b"value"


def test_the_first_line_of_a_key_encrypts_and_all_decrypt():
    both = ring(C, b"\n " + B + b"\r\n\n" + A + b"\n")
    for other in (ring(key=A), ring(A), ring(C), ring()):
        assert both.open(b"n", b"s", other.seal(b"n", b"s", b"v")) == b"v"
        assert other.lacks_key_of(both.seal(b"n", b"s", b"v"))
    assert ring(key=B).open(b"n", b"s", both.seal(b"n", b"s", b"v")) == b"v"


def test_a_key_leads_to_all_before_it_and_to_none_after_it(tmp_path):
    sealed, wrapped = {}, []
    for secret in (A, B, C):
        keyring = ring(secret, directory=tmp_path)
        sealed[secret] = keyring.seal(b"n", b"s", secret)
        wrapped += [keyring.wrap(key)[1] for key in keyring.retired]
        keyring.drop_retired()
    assert len(wrapped) == 2
    for secret, opened in ((A, [A, None, None]), (B, [A, B, None]), (C, [A, B, C])):
        keyring = ring(secret)
        keyring.learn([b"", *wrapped])
        assert [keyring.open(b"n", b"s", each) for each in sealed.values()] == opened


def test_the_file_is_private_and_exists_only_for_a_key_from_the_secret(tmp_path):
    ring(directory=tmp_path)
    ring(A, B, tmp_path)
    assert not list(tmp_path.iterdir())
    ring(A, directory=tmp_path)
    assert (tmp_path / FILE).stat().st_mode & 0o777 == 0o600
    assert A not in (tmp_path / FILE).read_bytes()
    ring(A, B, tmp_path).drop_retired()
    assert not list(tmp_path.iterdir())


def test_no_key_is_wrapped_with_the_one_that_everybody_has(tmp_path):
    sealed = ring(A, directory=tmp_path).seal(b"n", b"s", b"v")
    forgetful = ring(directory=tmp_path)
    assert forgetful.retired == []
    assert forgetful.open(b"n", b"s", sealed) == b"v"


def test_a_damaged_file_is_not_replaced(tmp_path):
    (tmp_path / FILE).write_text("{")
    with pytest.raises(DataDirectoryError, match="copy it from another node"):
        ring(A, directory=tmp_path)
    assert (tmp_path / FILE).read_text() == "{"


@pytest.mark.parametrize("key", ["", "\n", "short", "k" * 32 + "\nshort", 7])
def test_a_weak_key_is_refused(key):
    with pytest.raises(ConfigError, match="at least 32 bytes"):
        NodeConfig("data", encryption_key=key)
