"""The inputs of tests/bench/run: their records, their mapping, and the windows that a product must compute from them.

    workloads.py WORKLOAD --bootstrap HOST:PORT --folder FOLDER --readings N

Devices report in random order, five times a window on average. Meters report in turn, every quarter of an hour.
"""

import argparse
import itertools
import json
import math
import pickle
import random
import struct
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]

PARTITIONS = 4
DEVICES = 10_000
RECORDS_PER_WINDOW = 5
WINDOW_MS = 60_000
METERS = 100_000
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
HOLD_MS = HOUR_MS // 2
CLIMATE = ("temperature", "humidity", "pressure", "battery")

# A window's device, metric, start and end.
Window = tuple[str, str, int, int]
# The count, sum, min and max of each window.
Windows = dict[Window, tuple[int, float, float, float]]


def small_record(device: str, time_ms: int, values: Sequence[float], _: random.Random) -> bytes:
    return f'{{"device_id":"{device}","ts":{time_ms},"value":{values[0]:.2f}}}'.encode()


def avro_long(number: int) -> bytes:
    rest, encoded = 2 * number, bytearray()
    while rest > 127:
        encoded.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*encoded, rest])


def avro_record(device: str, time_ms: int, values: Sequence[float], _: random.Random) -> bytes:
    return b"\0\0\0\0\1" + avro_long(len(device)) + device.encode() + avro_long(time_ms) + struct.pack("<4d", *values)


def gateway(number: int, has_location: bool, chance: random.Random) -> str:
    location = f'"location":{{"latitude":52.{chance.randrange(10_000)},"longitude":13.{chance.randrange(10_000)}}},' if has_location else ""
    return (
        f'{{"gatewayId":"7076ff00560{number:05x}","uplinkId":{chance.randrange(65_536)},"rssi":{-chance.randrange(60, 120)},'
        f'"snr":{chance.randrange(-150, 120) / 10},"channel":{chance.randrange(8)},{location}'
        f'"context":"{chance.getrandbits(24):06x}==","crcStatus":"CRC_OK"}}'
    )


def uplink(device: str, time_ms: int, values: Sequence[float], chance: random.Random, options: str, locations: list[bool]) -> bytes:
    """A LoRaWAN uplink as a network server publishes it. `locations` has an element for each gateway that received it."""
    stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time_ms // 1000))
    measured = ",".join(f'"{metric}":{value:.2f}' for metric, value in zip(CLIMATE, values, strict=True))
    gateways = ",".join(gateway(number, has_location, chance) for number, has_location in enumerate(locations))
    return (
        f'{{"deduplicationId":"{chance.getrandbits(32):08x}-77d1-4a60-b3c2-{chance.getrandbits(48):012x}",'
        f'"time":"{stamp}.{time_ms % 1000:03}+00:00","deviceInfo":{{"tenantId":"5f2c9a10-8b44-4d7e-a1f3-90c6d2e7b815","tenantName":"Depot",'
        '"applicationId":"c83e6b72-19af-4c05-8d6e-47b1f0a9d324","applicationName":"warehouses",'
        '"deviceProfileId":"1d94f7c6-e230-4b8a-95d1-b62a08c3e7f9","deviceProfileName":"indoor",'
        f'"deviceName":"shelf-{device[-4:]}","devEui":"{device}","tags":{{"hall":"east"}}}},"devAddr":"{device[-8:]}",{options},'
        f'"fCnt":{chance.randrange(100_000)},"fPort":85,"data":"{chance.getrandbits(80):020x}","object":{{{measured}}},"rxInfo":[{gateways}],'
        '"txInfo":{"frequency":868300000,"modulation":{"lora":{"bandwidth":125000,"spreadingFactor":9,"codeRate":"CR_4_5"}}}}'
    ).encode()


def envelope(device: str, time_ms: int, values: Sequence[float], chance: random.Random) -> bytes:
    return uplink(device, time_ms, values, chance, '"adr":true,"dr":3,"confirmed":false', [True, False])


def mixed_envelope(device: str, time_ms: int, values: Sequence[float], chance: random.Random) -> bytes:
    """The number of gateways and the optional fields differ from one record to the next."""
    options = chance.choice(['"adr":true,"dr":3,"confirmed":false', '"adr":false,"dr":0,"confirmed":true', '"adr":true,"dr":5'])
    return uplink(device, time_ms, values, chance, options, [chance.random() < 0.5 for _ in range(chance.choice([1, 1, 1, 2, 2, 3, 4]))])


def meter_record(device: str, time_ms: int, values: Sequence[float], _: random.Random) -> bytes:
    """`values` are the energy and the power, which is a multiple of the voltage."""
    return (
        f'{{"device_id":"{device}","ts":{time_ms},"energy":{values[0]},"power":{values[1]},"volts":230,"amps":{values[1] / 230}}}'.encode()
    )


# A record's device, time and values, and whether it is among the device's last ones, which close all earlier windows.
# There are two of them, because a leap in a backlog counts only once the next reading agrees with it.
Schedule = Iterator[tuple[int, int, list[float], bool]]


def sensors(records: int, metrics: int, chance: random.Random) -> Schedule:
    """Only a device's very last reading closes its last window. Input that ends without an output would wait 3 s for its commit."""
    regular = records - 2 * DEVICES
    span_ms = regular * WINDOW_MS // (DEVICES * RECORDS_PER_WINDOW)
    end_ms = int(time.time()) // 3600 * HOUR_MS - HOUR_MS
    for number in range(records):
        is_last = number >= regular
        device, time_ms = (
            ((number - regular) % DEVICES, end_ms + (number - regular) // DEVICES * WINDOW_MS + number - regular)
            if is_last
            else (chance.randrange(DEVICES), end_ms - span_ms + number * span_ms // regular)
        )
        yield device, time_ms, [(1500 + chance.getrandbits(11)) / 100 for _ in range(metrics)], is_last


def meters(records: int, _: int, chance: random.Random) -> Schedule:
    midnight_ms, order, totals = int(time.time()) // 86_400 * DAY_MS - DAY_MS, chance.sample(range(METERS), METERS), [0.0] * METERS
    step_ms, regular = HOUR_MS // 4 // METERS, records - 2 * METERS
    for number in range(records):
        device, is_last, power = order[number % METERS], number >= regular, 230 * chance.randrange(64) / 4
        totals[device] += power / 4
        yield device, midnight_ms + (number - regular) * step_ms + is_last * HOUR_MS, [totals[device], power], is_last


def meter_results(device: str, sent: Sequence[tuple[int, Sequence[float]]], size_ms: int) -> Iterator[tuple[Window, float]]:
    """The increase of the energy and the time-weighted mean of the power, in each window in which a meter has reported."""
    used: dict[int, float] = defaultdict(float)
    held: dict[int, list[tuple[float, int]]] = defaultdict(list)
    for (from_ms, (energy, power)), (to_ms, (next_energy, _)) in itertools.pairwise(sent):
        # A reading at the end of a window counts towards that window.
        used[(to_ms - 1) // size_ms] += next_energy - energy
        until_ms = min(to_ms, from_ms + HOLD_MS)
        for number in range(from_ms // size_ms, (until_ms - 1) // size_ms + 1):
            held[number].append((power, min(until_ms, (number + 1) * size_ms) - max(from_ms, number * size_ms)))
    for number in {time_ms // size_ms for time_ms, _ in sent[:-2]}:
        span = (number * size_ms, (number + 1) * size_ms)
        yield (device, "energy", *span), used[number]
        yield (device, "power", *span), sum(power * ms for power, ms in held[number]) / sum(ms for _, ms in held[number])


# The grace is that of the peers.
MINUTES = '[window]\ngrace = "1m"'


@dataclass(frozen=True)
class Workload:
    name: str
    encode: Callable[[str, int, Sequence[float], random.Random], bytes]
    metrics: tuple[str, ...]
    device_format: str = "24e124136b{:06x}"
    device_pointer: str = "/deviceInfo/devEui"
    time_pointer: str = "/time"
    values_pointer: str = "/object"
    settings: str = ""
    tables: str = MINUTES
    windows_ms: tuple[int, ...] = (WINDOW_MS,)
    schedule: Callable[[int, int, random.Random], Schedule] = sensors
    expressions: tuple[tuple[str, str], ...] = ()
    # The metrics whose outputs have a field that `meter_results` predicts, and that field.
    meter_fields: tuple[tuple[str, str], ...] = ()

    @property
    def topic(self) -> str:
        """`NAME+MORE` reads the records of `NAME`."""
        return f"readings-{self.name.partition('+')[0]}"

    def records(self, readings: int) -> int:
        return readings // len(self.metrics)

    def input_section(self) -> str:
        sources = {metric: f'pointer = "{self.values_pointer}/{metric}"' for metric in self.metrics}
        sources |= {metric: f'expression = "{text}"' for metric, text in self.expressions}
        values = ", ".join(f'{{ name = "{metric}", {source} }}' for metric, source in sources.items())
        pointers = f'device.pointer = "{self.device_pointer}"\ntime.pointer = "{self.time_pointer}"'
        return f"[input]\n{pointers}\nvalue = [{values}]\n{self.settings}\n"


AVRO_FIELDS = {"device_id": "string", "ts": "long", **dict.fromkeys(CLIMATE, "double")}
AVRO_SCHEMA = json.dumps({"type": "record", "name": "Climate", "fields": [{"name": name, "type": it} for name, it in AVRO_FIELDS.items()]})
AVRO_SETTINGS = f"format = 'avro'\nschema.ids.1 = 'climate'\nschema.contents.climate = '{AVRO_SCHEMA}'"
ALARMS = """
[[alarm]]
name = "too-warm"
metrics = ["temperature"]
raise = "value > 35.45"
clear = "value < 30"
[[alarm]]
name = "offline"
silent = "30m"
[[alarm]]
name = "damp"
metrics = ["humidity"]
raise = "window.mean > 35"
"""
HOURS_AND_DAYS = '[[window]]\nname = "hour"\nsize = "1h"\ngrace = "1m"\n{0}[[window]]\nname = "day"\nsize = "1d"\ngrace = "1m"\n{0}'
THRESHOLD = '[[alarm]]\nname = "overload"\nmetrics = ["power"]\nraise = "value > 4000"\n'
LATEST = '[[alarm]]\nname = "overload"\nraise = "latest.energy > 0 && latest.power > 4000"\n'
METER_TABLES = f"""
[output.increase]
metrics = ["energy"]
[output.time_weighted_mean]
metrics = ["power"]
hold = "{HOLD_MS}ms"
{THRESHOLD}"""
PLAIN_METERS = Workload(
    "meters",
    meter_record,
    ("energy", "power"),
    "meter-{:06}",
    "/device_id",
    "/ts",
    "",
    "",
    HOURS_AND_DAYS.format(""),
    (HOUR_MS, DAY_MS),
    meters,
)
WORKLOADS = {
    workload.name: workload
    for workload in (
        Workload("small", small_record, ("value",), "dev-{:06}", "/device_id", "/ts", ""),
        Workload("envelope", envelope, CLIMATE),
        Workload("envelope+alarms", envelope, CLIMATE, tables=MINUTES + ALARMS),
        PLAIN_METERS,
        replace(PLAIN_METERS, name="meters+threshold", tables=PLAIN_METERS.tables + THRESHOLD),
        replace(PLAIN_METERS, name="meters+latest", tables=PLAIN_METERS.tables + LATEST),
        replace(
            PLAIN_METERS,
            name="meters+all",
            tables=HOURS_AND_DAYS.format('idle_close = "2h"\n') + METER_TABLES,
            expressions=(("power", "body.volts * body.amps"),),
            meter_fields=(("energy", "increase"), ("power", "time_weighted_mean")),
        ),
        Workload("mixed", mixed_envelope, CLIMATE),
        Workload("avro", avro_record, CLIMATE, device_pointer="/device_id", time_pointer="/ts", values_pointer="", settings=AVRO_SETTINGS),
    )
}


def create_topic(bootstrap: str, topic: str, partitions: int = PARTITIONS) -> None:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result(60)


def delete_topics(bootstrap: str, prefix: str) -> None:
    """Keeps the broker from compacting the topics of one run during the next."""
    admin = AdminClient({"bootstrap.servers": bootstrap})
    for deleted in admin.delete_topics([name for name in admin.list_topics(timeout=60).topics if name.startswith(prefix)]).values():
        deleted.result(60)


def fill(workload: Workload, bootstrap: str, folder: Path, readings: int) -> None:
    """Writes the input topic, and saves the windows that it closes in the folder."""
    create_topic(bootstrap, workload.topic)
    errors: list[KafkaError] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 50, "batch.size": 131_072, "enable.idempotence": True, **reports})
    chance, names, size = random.Random(1), [workload.device_format.format(device) for device in range(METERS)], 0
    rows: dict[tuple[str, int, int], list[list[float]]] = defaultdict(list)
    sent: dict[str, list[tuple[int, Sequence[float]]]] = defaultdict(list)
    for device, time_ms, values, is_last in workload.schedule(workload.records(readings), len(workload.metrics), chance):
        record = workload.encode(names[device], time_ms, values, chance)
        while len(producer) > 50_000:
            producer.poll(0.01)
        producer.produce(workload.topic, record, names[device], device % PARTITIONS)
        size += len(record)
        if workload.schedule is meters:
            sent[names[device]].append((time_ms, values))
        for size_ms in () if is_last else workload.windows_ms:
            start_ms = time_ms - time_ms % size_ms
            rows[names[device], start_ms, start_ms + size_ms].append(values)
    if producer.flush(120) or errors:
        raise RuntimeError(f"{workload.topic} was not filled: {errors[:1]}")
    windows: Windows = {
        (name, metric, start_ms, end_ms): (len(column), math.fsum(column), min(column), max(column))
        for (name, start_ms, end_ms), table in rows.items()
        for metric, column in zip(workload.metrics, zip(*table, strict=True), strict=True)
    }
    results = dict(result for name in sent for size_ms in workload.windows_ms for result in meter_results(name, sent[name], size_ms))
    (folder / workload.topic).write_bytes(pickle.dumps((windows, results)))
    records = workload.records(readings)
    print(f"{workload.name}: {records:,} records of {size / records:,.0f} bytes, {len(windows):,} windows")


def committed_values(bootstrap: str, topic: str) -> Iterator[bytes]:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "check", "enable.partition.eof": True, "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    ended: set[int] = set()
    deadline = time.monotonic() + 300
    while len(ended) < PARTITIONS:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{topic} was not read to its end within 300 s")
        for record in consumer.consume(10_000, 0.1):
            if record.error() is None:
                yield record.value()
            elif record.error().code() == KafkaError._PARTITION_EOF:
                ended.add(record.partition())
            else:
                raise KafkaException(record.error())
    consumer.close()


def check(workload: Workload, bootstrap: str, folder: Path, topic: str, sum_tolerance: float = 0) -> dict[str, int]:
    """Compares the final outputs in a topic with the windows that `fill` has saved."""
    missing, results = pickle.loads((folder / workload.topic).read_bytes())
    wrong, fields = 0, dict(workload.meter_fields)
    for output in map(json.loads, committed_values(bootstrap, topic)):
        if output.get("final", True):
            start_ms = output["window_start_ms"]
            window = (output["device"], output["metric"], start_ms, output.get("window_end_ms", start_ms + WINDOW_MS))
            count, total, *extremes = missing.pop(window, (0, 0.0))
            is_right = [output["count"], output["min"], output["max"]] == [count, *extremes]
            if field := fields.get(output["metric"]):
                is_right = is_right and output[field] == results[window]
            wrong += not (is_right and math.isclose(output["sum"], total, rel_tol=sum_tolerance))
    return {"wrong": wrong, "missing": len(missing)}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("workload", choices=WORKLOADS)
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--folder", type=Path, required=True, help="holds the expected windows")
    parser.add_argument("--readings", type=int, required=True)


if __name__ == "__main__":
    command_line = argparse.ArgumentParser(description=__doc__)
    add_arguments(command_line)
    options = command_line.parse_args()
    fill(WORKLOADS[options.workload], options.bootstrap, options.folder, options.readings)
