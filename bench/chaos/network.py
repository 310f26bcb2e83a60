"""The links that all connections to the nodes pass: those of peers, and those of clients."""

from itertools import permutations

from bench.chaos.proxy import HOST, LinkDirection, ProxyLink


def host_for(dialer: int) -> str:
    """Where a node finds its links to the others, each at the peer port of that other node."""
    return f"127.1.{dialer >> 8}.{dialer & 0xFF}"


class ProxyNetwork:
    """Either node of a pair may dial, so a pair has two links, which share their directions."""

    def __init__(self) -> None:
        self.ways: dict[tuple[int, int], LinkDirection] = {}
        """By sender and receiver."""
        self.peer_links: dict[tuple[int, int], ProxyLink] = {}
        """By who dials and who accepts."""
        self.client_links: dict[int, ProxyLink] = {}
        self._peer_ports: dict[int, int] = {}

    def way(self, sender: int, receiver: int) -> LinkDirection:
        """What one node sends to another passes here."""
        return self.ways[sender, receiver]

    def links_of(self, node: int) -> list[ProxyLink]:
        """Between it and its peers."""
        return [link for pair, link in self.peer_links.items() if node in pair]

    async def add(self, node: int, client_port: int, peer_port: int, entrance_port: int) -> None:
        """Clients reach the node at `entrance_port`."""
        self.client_links[node] = ProxyLink(client_port)
        await self.client_links[node].open(HOST, entrance_port)
        self._peer_ports[node] = peer_port
        pairs = [pair for pair in permutations(self._peer_ports, 2) if node in pair]
        self.ways |= {pair: LinkDirection() for pair in pairs}
        for dialer, acceptor in pairs:
            port = self._peer_ports[acceptor]
            link = ProxyLink(port, self.way(dialer, acceptor), self.way(acceptor, dialer))
            self.peer_links[dialer, acceptor] = link
            await link.open(host_for(dialer), port)

    async def forget(self, node: int, *, keeps_entrance: bool) -> None:
        del self._peer_ports[node]
        for pair in [pair for pair in self.peer_links if node in pair]:
            await self.peer_links[pair].close()
            del self.peer_links[pair], self.ways[pair]
        if not keeps_entrance:
            await self.client_links[node].close()
            del self.client_links[node]

    def heal(self) -> None:
        for link in self._links():
            link.accept()
            for way in (link.forward, link.backward):
                way.heal()
                way.slowness = None

    async def close(self) -> None:
        for link in self._links():
            await link.close()

    def _links(self) -> list[ProxyLink]:
        return [*self.peer_links.values(), *self.client_links.values()]
