"""A relay between Kafka's clients and brokers on 127.0.0.1 that delays bytes and counts requests.

  relay.py RTT_MS plaintext|opaque LISTEN:BROKER...

It answers each line on stdin with its counts as JSON, and ends with stdin. It counts requests only in plaintext.
"""

import asyncio
import json
import resource
import select
import selectors
import sys
from collections import Counter, deque
from functools import partial
from typing import cast

from bare_client import Api

NAMES = {api.value: api.name for api in Api}


class PreciseSelector(selectors.EpollSelector):
    """epoll rounds a timeout up to milliseconds, which would double a short delay."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout:
            select.select([self], [], [], timeout)
            timeout = 0
        return super().select(timeout)


class End(asyncio.Protocol):
    """One of the two sockets of a relayed connection."""

    def __init__(self, delay_s: float) -> None:
        self.delay_s, self.loop = delay_s, asyncio.get_running_loop()
        self.other: End
        self.under_way: deque[bytes] = deque()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.other.send(data)

    def connection_lost(self, error: Exception | None) -> None:
        self.other.send(b"")

    def send(self, data: bytes) -> None:
        """No bytes close the socket."""
        self.under_way.append(data)
        if self.delay_s:
            self.loop.call_later(self.delay_s, self.deliver)
        else:
            self.deliver()

    def deliver(self) -> None:
        if not (data := self.under_way.popleft()):
            self.transport.close()
        elif not self.transport.is_closing():
            self.transport.write(data)


class Client(End):
    """The end towards a client."""

    connected: set["Client"] = set()
    requests: Counter[str] = Counter()

    def __init__(self, delay_s: float, is_plaintext: bool, broker_port: int) -> None:
        super().__init__(delay_s)
        self.is_plaintext, self.broker_port, self.unread = is_plaintext, broker_port, bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.transport.pause_reading()
        self.connected.add(self)
        self.connecting = self.loop.create_task(self.connect())

    async def connect(self) -> None:
        await asyncio.sleep(2 * self.delay_s)  # TCP's handshake
        broker = End(self.delay_s)
        broker.other = self
        try:
            _, self.other = await self.loop.create_connection(lambda: broker, "127.0.0.1", self.broker_port)
            self.transport.resume_reading()
        except OSError:
            self.transport.close()

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        if self.is_plaintext:
            self.unread += data
            while len(self.unread) >= (end := 4 + int.from_bytes(self.unread[:4])):
                key = int.from_bytes(self.unread[4:6])
                self.requests[NAMES.get(key, f"API {key}")] += 1
                del self.unread[:end]

    def connection_lost(self, error: Exception | None) -> None:
        self.connected.discard(self)
        if hasattr(self, "other"):
            super().connection_lost(error)


async def serve(rtt_ms: str, kind: str, *pairs: str) -> None:
    loop = asyncio.get_running_loop()
    for pair in pairs:
        own, broker = map(int, pair.split(":"))
        await loop.create_server(partial(Client, float(rtt_ms) / 2000, kind == "plaintext", broker), "127.0.0.1", own, backlog=4096)
    while await asyncio.to_thread(sys.stdin.readline):
        print(json.dumps({"connections": len(Client.connected), "requests": Client.requests}), flush=True)


if __name__ == "__main__":
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(PreciseSelector())) as runner:
        runner.run(serve(*sys.argv[1:]))
