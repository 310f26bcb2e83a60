"""The configurations of the members of `flo node --processes`."""

import socket

import pytest

from cluster.assembly.machine import LocalMemberIndexes, check_free, roster_of
from cluster.config.access import TlsConfig
from cluster.config.machine import check_machine, member_config, socket_folder
from cluster.config.node import ConfigError, NodeConfig
from cluster.errors import StartError
from cluster.repair.advice import PeerReplicaAvailability, RepairAdvice
from cluster.testing import HeldPorts

THREE = "1=a:9500@east,2=b:9500@west,3=c:9500@north"
SECRET = "s" * 32


def machine(**settings):
    usual = {"node_id": 2, "members": THREE, "listen": "0.0.0.0:9000", "secret": SECRET}
    return NodeConfig("data", **usual | {"ironflow_port": None} | settings)


def test_members_have_their_own_ports_and_share_the_rest():
    config = machine()
    check_machine(config, range(32))
    first, third = member_config(config, 0, 3), member_config(config, 2, 3)
    assert [str(each.told_address) for each in (first, third)] == ["b:9001", "b:9003"]
    assert [str(each.own.address) for each in (first, third)] == ["b:9500", "b:9502"]
    assert [str(each.data_dir) for each in (first, third)] == ["data", "data/members/2"]
    assert (first.join, first.members) == ((), config.members)
    assert (third.join, third.node_id, third.peer_listen.port) == ((config.own.address,), 0, 9502)
    for each in (first, third):
        assert (each.machine, each.member_count, each.own_zone) == ("b:9500", 3, "west")
        assert (each.public_listen, each.ironflow_port) == (config.listen, 9123)
        assert {"a", "b", "c"} <= set(each.host_names)
        assert str(socket_folder(each)) == "data/sockets"
    assert socket_folder(config) is None


def test_the_directory_of_member_0_still_tells_what_was_left_out():
    assert member_config(machine(), 0, 2)._given == (None, None)


def test_advertised_ports_follow_each_other_too():
    assert str(member_config(machine(advertise="far:7000"), 1, 2).told_address) == "far:7002"


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        ({"peer_listen": "0.0.0.0:9003"}, "member 2 needs port 9003 for clients, but --peer-l"),
        ({"peer_listen": "0.0.0.0:8998"}, "member 2 needs port 9000 for other nodes, but --listen"),
        ({"ironflow_port": 9004}, "member 3 needs port 9004 for clients, but --ironflow-port"),
        ({"dialect_listen": "flo-js b:9001"}, "member 0 needs port 9001 for clients, but --dial"),
        ({"members": "1=b:9501,2=b:9500"}, "member 1 needs port 9501 for other nodes, but node 1"),
        ({"listen": "b:65533"}, "the 4 ports after b:65533: choose a port from 1 to 65531"),
        ({"listen": "b:0"}, "choose a port from 1 to"),
        ({"advertise": "far:65535"}, "the 4 ports after far:65535"),
        ({"members": "", "node_id": 1}, "set --peer-listen to this machine's address"),
        ({"secret": None}, "pass --secret-file"),
    ],
)
def test_settings_that_leave_no_room_for_members_are_refused(settings, complaint):
    with pytest.raises(ConfigError, match=complaint) as raised:
        check_machine(machine(**settings), range(4))
    assert "processes" in raised.value.settings


@pytest.mark.parametrize("option", ["--plain-listen", "--dialect-listen", "--ironflow-port"])
async def test_no_port_is_shared_with_the_members_of_another_machine(option):
    with HeldPorts(6, adjacent=True) as held:
        public, peer, taken = held.numbers[0], held.numbers[3], held.numbers[5]
        settings = {
            "--plain-listen": {"plain_listen": f"127.0.0.1:{taken}", "tls": TlsConfig("c", "k")},
            "--dialect-listen": {"dialect_listen": f"flo-js 127.0.0.1:{taken}"},
            "--ironflow-port": {"ironflow_port": taken},
        }[option]
        addresses = {"listen": f"127.0.0.1:{public}", "peer_listen": f"127.0.0.1:{peer}"}
        config = NodeConfig("data", **addresses | {"ironflow_port": 0} | settings)
        await check_free(config, [0, 1])
        with (
            socket.create_server(("127.0.0.1", taken), reuse_port=True),
            pytest.raises(StartError, match=f"cannot listen on 127.0.0.1:{taken}.*{option}"),
        ):
            await check_free(config, [0, 1])


def test_only_members_with_data_outlast_a_smaller_number(tmp_path):
    assert roster_of(tmp_path / "missing", 1).is_single
    for name in ("1", "3", "2.damaged"):
        (tmp_path / "members" / name).mkdir(parents=True)
    assert roster_of(tmp_path, 1).is_single
    (tmp_path / "members" / "3" / "founding.json").write_text("its member says what is wrong")
    assert roster_of(tmp_path, 1) == LocalMemberIndexes([0, 3], [])
    assert roster_of(tmp_path, 3) == LocalMemberIndexes([0, 3], [1, 2])


def test_a_machine_without_member_0_says_why_it_starts_no_new_one(tmp_path, monkeypatch, caplog):
    (tmp_path / "members" / "1").mkdir(parents=True)
    (tmp_path / "members" / "1" / "founding.json").touch()
    monkeypatch.setattr("cluster.assembly.machine.is_removed", lambda path: path == tmp_path)
    assert roster_of(tmp_path, 3) == LocalMemberIndexes([1], [])
    assert "member 0 was removed from the cluster" in caplog.text


def test_a_damaged_member_is_repaired_with_the_command_of_its_machine():
    command = "flo node --processes 2"
    advice = RepairAdvice(
        member_config(machine(), 1, 2), command, lambda _: PeerReplicaAvailability(True, True)
    )
    assert f"mv data/members/1 data/members/1.damaged\n  {command}\n" in advice.how_to_repair()
