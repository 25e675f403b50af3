"""A few of Kafka's requests in plaintext, for timing: no thread, timer or back-off of a library lies between them."""

import select
import socket
import struct
import time
from collections.abc import Iterable, Iterator
from enum import IntEnum
from io import BytesIO
from itertools import zip_longest
from typing import Any

from pauses import now_ms

TIMEOUT_S = 30
READ_COMMITTED = 1
CONCURRENT_TRANSACTIONS = 51
# Attributes of a batch.
LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 0x08, 0x10, 0x20


class Api(IntEnum):
    Produce = 0
    Fetch = 1
    ListOffsets = 2
    Metadata = 3
    OffsetCommit = 8
    OffsetFetch = 9
    FindCoordinator = 10
    ApiVersions = 18
    CreateTopics = 19
    InitProducerId = 22
    OffsetForLeaderEpoch = 23
    AddPartitionsToTxn = 24
    AddOffsetsToTxn = 25
    EndTxn = 26
    TxnOffsetCommit = 28
    DescribeConfigs = 32


def pack(layout: str, *values: int) -> bytes:
    return struct.pack(f">{layout}", *values)


def string(text: str) -> bytes:
    return pack("h", len(text)) + text.encode()


def array(items: Iterable[bytes]) -> bytes:
    found = list(items)
    return pack("i", len(found)) + b"".join(found)


def one_topic(topic: str, partitions: Iterable[bytes]) -> bytes:
    return array([string(topic) + array(partitions)])


def varint(number: int) -> bytes:
    """Of a number from 0 to 8,191."""
    return bytes([2 * number] if number < 64 else [2 * number & 0x7F | 0x80, number >> 6])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def batch(value: bytes, producer: int = -1, epoch: int = -1, sequence: int = 0) -> bytes:
    """One record. With a producer it is part of a transaction."""
    record = b"\0\0\0\x01" + varint(len(value)) + value + b"\0"
    attributes, sequence = (0, -1) if producer < 0 else (TRANSACTIONAL, sequence)
    checked = pack("hiqqqhii", attributes, 0, now_ms(), now_ms(), producer, epoch, sequence, 1) + varint(len(record)) + record
    return pack("qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def produce(topic: str, batches: dict[int, bytes], transactional_id: str | None = None) -> bytes:
    """The body of Produce, version 3."""
    head = (string(transactional_id) if transactional_id else pack("h", -1)) + pack("hi", -1, TIMEOUT_S * 1000)
    return head + one_topic(topic, (pack("ii", partition, len(data)) + data for partition, data in batches.items()))


def check(api: Api, code: int) -> None:
    if code:
        raise RuntimeError(f"{api.name}: Kafka's error {code}")


class Answer(BytesIO):
    def take(self, layout: str) -> tuple[Any, ...]:
        return struct.unpack(f">{layout}", self.read(struct.calcsize(f">{layout}")))

    def string(self) -> str:
        return self.read(max(0, self.take("h")[0])).decode()

    def items(self) -> range:
        return range(self.take("i")[0])

    def partitions(self) -> range:
        """Of the only topic."""
        self.items()
        self.string()
        return self.items()


class Connection(socket.socket):
    def __init__(self, port: int) -> None:
        super().__init__()
        self.settimeout(TIMEOUT_S)
        self.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connect(("127.0.0.1", port))

    def request(self, api: Api, version: int, body: bytes) -> None:
        message = pack("hhi", api, version, 0) + string("bare") + body
        self.sendall(pack("i", len(message)) + message)

    def exactly(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            if not (more := self.recv(count - len(data))):
                raise ConnectionError("the broker closed the connection")
            data += more
        return data

    def answer(self) -> Answer:
        return Answer(self.exactly(int.from_bytes(self.exactly(4)))[4:])

    def ask(self, api: Api, version: int, body: bytes) -> Answer:
        self.request(api, version, body)
        return self.answer()

    def produced(self) -> None:
        answer = self.answer()
        for _ in answer.partitions():
            check(Api.Produce, answer.take("ihqq")[1])


def metadata(port: int, topic: str | None = None) -> tuple[list[int], dict[int, int]]:
    """The ports of all brokers, and the leader's port by partition."""
    with Connection(port) as connection:
        answer = connection.ask(Api.Metadata, 1, array([string(topic)] if topic else []))
    ports, leaders = {}, {}
    for _ in answer.items():
        (broker,), _, (ports[broker],), _ = answer.take("i"), answer.string(), answer.take("i"), answer.string()
    answer.take("i")
    for _ in answer.items():
        (code,), _, _ = answer.take("h"), answer.string(), answer.take("b")
        check(Api.Metadata, code)
        for _ in answer.items():
            _, partition, leader = answer.take("hii")
            leaders[partition] = ports[leader]
            for _ in ("replicas", "in sync"):
                answer.read(4 * len(answer.items()))
    return list(ports.values()), leaders


def create_topic(port: int, topic: str, partitions: int, copies: int, settings: dict[str, str]) -> None:
    wanted = string(topic) + pack("ih", partitions, copies) + array([]) + array(string(k) + string(v) for k, v in settings.items())
    with Connection(port) as connection:
        answer = connection.ask(Api.CreateTopics, 2, array([wanted]) + pack("ib", TIMEOUT_S * 1000, 0))
    answer.take("ii")
    answer.string()
    check(Api.CreateTopics, answer.take("h")[0])


def connect(port: int, topic: str, partitions: Iterable[int]) -> dict[Connection, list[int]]:
    """A connection to each leader of these partitions."""
    _, leaders = metadata(port, topic)
    led: dict[int, list[int]] = {}
    for partition in partitions:
        led.setdefault(leaders[partition], []).append(partition)
    return {Connection(leader): found for leader, found in led.items()}


class Watcher:
    """A read_committed reader that begins at the end. It looks only at the heads of batches, and only while somebody waits."""

    def __init__(self, port: int, topic: str, partitions: Iterable[int]) -> None:
        self.topic, self.led = topic, connect(port, topic, partitions)
        self.offsets: dict[int, int] = {}
        for connection, led in self.led.items():
            body = pack("ib", -1, READ_COMMITTED) + one_topic(topic, (pack("iq", partition, -1) for partition in led))
            answer = connection.ask(Api.ListOffsets, 2, body)
            answer.take("i")
            for _ in answer.partitions():
                partition, code, _, self.offsets[partition] = answer.take("ihqq")
                check(Api.ListOffsets, code)

    def wait(self, appended_after_ms: int, seconds: float) -> dict[int, float]:
        """By partition the monotonic time at which a committed record came that its leader appended later than this. Call it once."""
        seen: dict[int, float] = {}
        end, ready, asked = time.monotonic() + seconds, list(self.led), set()
        while len(seen) < len(self.offsets) and (left := end - time.monotonic()) > 0:
            for connection in ready:
                if wanted := [pack("iqi", p, self.offsets[p], 1 << 20) for p in self.led[connection] if p not in seen]:
                    connection.request(Api.Fetch, 4, pack("iiiib", -1, 500, 1, 50 << 20, READ_COMMITTED) + one_topic(self.topic, wanted))
                    asked.add(connection)
            ready, _, _ = select.select(asked, [], [], left)
            for connection in ready:
                answer, now = connection.answer(), time.monotonic()
                answer.take("i")
                for _ in answer.partitions():
                    partition, code, _, _ = answer.take("ihqq")
                    check(Api.Fetch, code)
                    if self.last_committed_ms(partition, answer) > appended_after_ms:
                        seen[partition] = now
        for connection in self.led:
            connection.close()
        return seen

    def last_committed_ms(self, partition: int, answer: Answer) -> int:
        """Reads the rest of a partition's part of a fetch. 0 if it has no committed record."""
        aborted = sorted((answer.take("qq") for _ in answer.items()), key=lambda transaction: transaction[1])
        data, position, found = answer.read(max(0, answer.take("i")[0])), 0, 0
        aborting: set[int] = set()
        # The last batch may be cut off.
        while (end := position + 12 + int.from_bytes(data[position + 8 : position + 12])) <= len(data):
            offset, attributes, last_delta, appended_ms, producer = struct.unpack_from(">q13xhi8xqq", data, position)
            position, self.offsets[partition] = end, offset + last_delta + 1
            while aborted and aborted[0][1] <= offset:
                aborting.add(aborted.pop(0)[0])
            if attributes & CONTROL:
                aborting.discard(producer)
            elif not attributes & LOG_APPEND_TIME:
                raise RuntimeError(f"{self.topic} needs message.timestamp.type=LogAppendTime")
            elif producer not in aborting:
                found = appended_ms
        return found


class Successor:
    """Takes over the transactional id of one partition, on connections that are open."""

    def __init__(self, port: int, topic: str, partition: int) -> None:
        self.topic, self.partition, self.id = topic, partition, f"{topic}-{partition}"
        (self.leader,) = connect(port, topic, [partition])
        answer = self.leader.ask(Api.FindCoordinator, 1, string(self.id) + b"\x01")
        check(Api.FindCoordinator, answer.take("ih")[1])
        _, _, _, (coordinator,) = answer.string(), answer.take("i"), answer.string(), answer.take("i")
        self.coordinator = Connection(coordinator)

    def round_trip_ms(self) -> float:
        began = time.monotonic()
        self.coordinator.ask(Api.ApiVersions, 0, b"")
        return (time.monotonic() - began) * 1000

    def steps(self) -> Iterator[None]:
        """Four requests in a row. Yields after each has been sent."""
        began, code = time.monotonic(), CONCURRENT_TRANSACTIONS
        while code == CONCURRENT_TRANSACTIONS and time.monotonic() < began + TIMEOUT_S:
            self.coordinator.request(Api.InitProducerId, 1, string(self.id) + pack("i", 10_000))
            yield
            _, code, producer, epoch = self.coordinator.answer().take("ihqh")
        check(Api.InitProducerId, code)
        who = string(self.id) + pack("qh", producer, epoch)
        self.coordinator.request(Api.AddPartitionsToTxn, 1, who + one_topic(self.topic, [pack("i", self.partition)]))
        yield
        check(Api.AddPartitionsToTxn, int.from_bytes(self.coordinator.answer().read()[-2:]))
        self.leader.request(Api.Produce, 3, produce(self.topic, {self.partition: batch(b"bare", producer, epoch)}, self.id))
        yield
        self.leader.produced()
        self.coordinator.request(Api.EndTxn, 1, who + b"\x01")

    def close(self) -> None:
        self.leader.close()
        self.coordinator.close()


def fence_and_commit(successors: list[Successor], watcher: Watcher) -> float:
    """All at once. Milliseconds until the watcher has the last record."""
    began = time.monotonic()
    for _ in zip_longest(*(successor.steps() for successor in successors)):
        pass
    seen = watcher.wait(0, TIMEOUT_S)
    for successor in successors:
        check(Api.EndTxn, successor.coordinator.answer().take("ih")[1])
    if len(seen) < len(successors):
        raise RuntimeError(f"a commit of the bare client is not visible after {TIMEOUT_S} s")
    return (max(seen.values()) - began) * 1000
