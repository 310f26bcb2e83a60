"""Members without ids, and nodes that find their id by their host name."""

import pytest

from cluster import NodeConfig
from cluster.errors import ConfigError
from cluster.util.addresses import AddressError, parse_members

PODS = "flo-0.flo:9500,flo-1.flo:9500,flo-10.flo:9500"


@pytest.fixture
def on(monkeypatch, tmp_path):
    def configured(host_name, members, **settings):
        monkeypatch.setattr("socket.gethostname", lambda: host_name)
        return NodeConfig(tmp_path, members=members, **settings)

    return configured


def test_ids_count_from_1_in_the_order_of_the_list():
    assert parse_members("b:1@east, [::1]:2,a:3") == parse_members("1=b:1@east,2=[::1]:2,3=a:3")


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("a:1,2=b:1", "'a:1' has no node id, but others have one"),
        ("a:1,a:1", "nodes 1 and 2 have the same address"),
        ("a:1,,b:1", "an empty entry"),
        ("a,b", "has no port"),
        ("a:1@x=y", "a zone is one word"),
    ],
)
def test_a_bad_list_of_names_is_explained(text, complaint):
    with pytest.raises(AddressError, match=complaint):
        parse_members(text)


@pytest.mark.parametrize(
    ("host_name", "members", "node_id"),
    [
        ("flo-0", PODS, 1),
        ("flo-1", PODS, 2),
        ("flo-10.flo", PODS, 3),
        ("flo-1.flo.shop.svc.cluster.local", PODS, 2),
        ("B.example.net", "a:1,b:1", 2),
        ("b.example.net", "a:1,B.Example.Net.:1", 2),
        ("db.west", "db.east:1,db.west:1,db:1", 2),
        ("b", "7=a:1,5=b:1@east", 5),
    ],
)
def test_a_node_takes_the_entry_with_its_host_name(on, host_name, members, node_id):
    assert on(host_name, members).node_id == node_id


@pytest.mark.parametrize(
    ("host_name", "members"),
    [("10", "10.0.0.1:1"), ("a", "localhost:1,localhost:2"), ("", PODS)],
)
def test_a_node_is_refused_if_its_host_name_cannot_tell(on, host_name, members):
    with pytest.raises(ConfigError, match=r"is not among .* \(--id\).* \(--join\)"):
        on(host_name, members)


@pytest.mark.parametrize(
    ("host_name", "members", "listen", "own"),
    [
        ("flo-3", PODS, "0.0.0.0:9000", "flo-3.flo:9500"),
        ("flo-0.other", PODS, "0.0.0.0:9000", "flo-0.other:9500"),
        ("c", "a:7,b:7", "0.0.0.0:9000", "c:7"),
        ("c", "a.east:7,b.west:7", "0.0.0.0:9000", "c:7"),
        ("c", "a:7,b:7", "10.0.0.3:9000", "10.0.0.3:7"),
    ],
)
def test_a_node_that_is_not_in_the_list_joins_it(on, host_name, members, listen, own):
    config = on(host_name, members, listen=listen)
    assert (config.node_id, str(config.own.address)) == (0, own)
    assert ",".join(map(str, config.join)) == members
    assert config.told_address == (config.own.address.host, 9000)


@pytest.mark.parametrize("members", ["db.east:1,db.west:1,other:1", "db:1,db:2,other:1"])
def test_a_name_that_fits_several_entries_is_refused(on, members):
    with pytest.raises(ConfigError, match=r"matches several nodes \(1=db\S+, 2=db\S+\): .*--id"):
        on("db", members)


def test_a_given_id_comes_before_the_host_name(on):
    assert on("flo-0", PODS, node_id=2).node_id == 2


def test_clients_are_given_the_name_in_the_list_and_may_use_it(on):
    config = on("flo-1", PODS, listen="0.0.0.0:9000")
    assert (str(config.told_address), str(config.peer_listen)) == ("flo-1.flo:9000", "0.0.0.0:9500")
    assert "flo-1.flo" in config.host_names
