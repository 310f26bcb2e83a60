"""Comments in the files of keys and secrets, and the ways in which editors save those files."""

import asyncio

import pytest
from click.testing import CliRunner

from cluster import NodeConfig
from cluster.control.keyring import Keyring, _derived, _seal
from cluster.errors import ConfigError
from cluster.gate.gate import AccessGate
from cluster.peers.secret import has_legacy_key, load_secret, secret_fingerprint
from flo import FloClient
from flo._util.api_keys import digest_of, new_key, root_key
from flo._util.key_files import accepted_secrets, secret_lines
from flo.cli import main
from flo.cli.common.credentials import _key_in_file, key_of_secret_file
from flo.cli.config.errors import ConfigurationError
from flo.functions._store.secrets import reveal
from tests.access.kit import PATIENCE_S, Nodes
from tests.support.key_files import COMMENT, KEY, OTHER, saved_forms

FORMS = saved_forms(KEY)


@pytest.fixture
def path(tmp_path):
    (tmp_path / "key").touch(mode=0o600)
    return tmp_path / "key"


def opens(keyring, sealed):
    return keyring.open(b"n", b"s", sealed) == b"v"


def test_every_form_of_a_key_file_encrypts_with_the_key_and_not_the_comment(path, caplog):
    for content in FORMS:
        path.write_bytes(content)
        config = NodeConfig("unused", encryption_key=load_secret(path, "encryption key"))
        keyring = Keyring(None, config.encryption_key)
        sealed = keyring.seal(b"n", b"s", b"v")
        assert opens(Keyring(None, KEY), sealed), content
        same_comment = Keyring(None, saved_forms(OTHER)[FORMS.index(content)].strip())
        same_comment.learn((keyring.for_legacy_nodes or ())[1:])
        assert not opens(same_comment, sealed), content
    assert not caplog.text


def test_every_form_of_a_secret_file_gives_the_secret(path, caplog):
    for content in FORMS:
        path.write_bytes(content)
        assert secret_lines(load_secret(path)) == [KEY], content
        assert opens(Keyring(KEY), Keyring(load_secret(path)).seal(b"n", b"s", b"v")), content
        assert key_of_secret_file(str(path), "test") == root_key(KEY), content
    assert not caplog.text


def test_every_form_of_an_api_key_file_gives_the_key(path):
    key = new_key()
    for content in saved_forms(key.encode()):
        path.write_bytes(content)
        assert _key_in_file(str(path), "test") == key, content


@pytest.mark.parametrize(
    ("content", "cause"), [(COMMENT, "only comments"), (b"ops\n" + KEY, "2 lines"), (b"", "empty")]
)
def test_an_api_key_file_without_one_key_is_refused(path, content, cause):
    path.write_bytes(content)
    with pytest.raises(ConfigurationError, match=cause):
        _key_in_file(str(path), "test")


def test_a_comment_still_decrypts_above_and_below_the_key():
    sealed = _seal(_derived(COMMENT), b"n", b"s", b"v")
    assert opens(Keyring(None, COMMENT + b"\n" + KEY), sealed)
    assert opens(Keyring(None, KEY + b"\n" + COMMENT), sealed)


def test_lines_that_all_begin_with_a_hash_are_the_key(path, caplog):
    path.write_bytes(b"#" + KEY + b"\n#" + OTHER)
    content = NodeConfig("unused", encryption_key=load_secret(path, "key")).encryption_key
    assert opens(Keyring(None, b"#" + KEY), Keyring(None, content).seal(b"n", b"s", b"v"))
    assert accepted_secrets(content) == [b"#" + KEY + b"#" + OTHER]
    assert not has_legacy_key(content)
    assert "begin with # count as secret" in caplog.text


def test_a_comment_does_not_stand_in_for_a_key_that_is_too_short():
    with pytest.raises(ConfigError, match="at least 32 bytes"):
        NodeConfig("unused", encryption_key=COMMENT + b"\nshort")


@pytest.mark.parametrize("line", [b"", b"#" + OTHER, b"the comment goes on here, without its mark"])
def test_nothing_authenticates_without_the_secret(line):
    content = b"\n".join([COMMENT, line, KEY])
    accepted = accepted_secrets(content)
    assert all(KEY in each for each in accepted)
    assert AccessGate(secret=content).roots == {
        digest_of(root_key(each).encode()) for each in accepted
    }


def test_a_secret_can_be_changed_in_a_file_with_comments():
    assert secret_lines(b"\n".join([b"# new", KEY, b"# old", OTHER])) == [KEY, OTHER]


def test_comments_do_not_change_the_id_of_a_new_cluster():
    assert secret_fingerprint(COMMENT + b"\n" + KEY) == secret_fingerprint(KEY)


def test_another_style_of_comment_gets_a_warning(path, caplog):
    path.write_bytes(COMMENT.replace(b"#", b"//") + b"\n" + KEY)
    load_secret(path)
    assert "only # begins a comment" in caplog.text


async def test_nodes_and_commands_with_different_comments_work_together(tmp_path, path):
    nodes = Nodes(tmp_path, 2, access="required", partition_count=1)
    path.write_bytes(b"# a copy\n" + KEY)
    try:
        for node in (1, 2):
            await nodes.start(node, secret=b"# for node %d\n" % node + KEY)
        await nodes.nodes[1].ready(PATIENCE_S)
        command = ["--host", nodes.endpoint(), "--secret-file", str(path), "key", "list"]
        ran = await asyncio.to_thread(CliRunner().invoke, main, command)
        assert ran.exit_code == 0, ran.output
        key = await nodes.create_key("shop", "admin", "shop")
        async with FloClient(nodes.endpoint(), namespace="shop", key=key) as client:
            await client.secrets.set("TOKEN", "v")
            assert await reveal(client.runs._gateway, ["TOKEN"]) == {"TOKEN": "v"}
    finally:
        await nodes.stop_all()
