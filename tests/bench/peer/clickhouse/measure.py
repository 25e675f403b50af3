"""One throughput run of ClickHouse's Kafka engine. Prints one JSON object. See README.md."""

import argparse
import faulthandler
import json
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import workloads
from chdb.session import Session  # type: ignore[import-not-found]
from hotspare import cpu_seconds, peak_rss_mib
from workloads import WINDOW_MS, WORKLOADS, Workload

# The default pauses of librdkafka would leave the consumers idle.
CONFIG = """<clickhouse>
  <send_crash_reports><enabled>false</enabled></send_crash_reports>
  <kafka><consumer><fetch_queue_backoff_ms>10</fetch_queue_backoff_ms><fetch_wait_max_ms>50</fetch_wait_max_ms></consumer></kafka>
</clickhouse>"""
TIMEOUT_S = 300
FUNCTIONS = ("sum", "min", "max")


def readings_query(workload: Workload) -> str:
    """Selects `device`, `time_ms` and a column for each metric. `JSONExtract` uses simdjson."""
    if workload.name == "small":
        return """SELECT j.device_id AS device, j.ts AS time_ms, j.value AS value
            FROM (SELECT JSONExtract(raw, 'Tuple(device_id String, ts Int64, value Float64)') AS j FROM input)"""
    members = ", ".join(f"{metric} Float64" for metric in workload.metrics)
    values = ", ".join(f"j.object.{metric} AS {metric}" for metric in workload.metrics)
    return f"""SELECT j.deviceInfo.devEui AS device, toUnixTimestamp64Milli(parseDateTime64BestEffort(j.time, 3)) AS time_ms, {values}
        FROM (SELECT JSONExtract(raw, 'Tuple(time String, deviceInfo Tuple(devEui String), object Tuple({members}))') AS j FROM input)"""


def statements(workload: Workload, bootstrap: str, name: str) -> list[str]:
    """The last statement starts the consumers."""
    kafka = f"ENGINE = Kafka SETTINGS kafka_broker_list = '{bootstrap}', kafka_group_name = '{name}'"
    columns = [(f"{metric}_{function}", function, metric) for metric in workload.metrics for function in FUNCTIONS]
    stored = ", ".join(f"{column} SimpleAggregateFunction({function}, Float64)" for column, function, _ in columns)
    computed = ", ".join(f"{function}({metric}) AS {column}" for column, function, metric in columns)
    return [
        "SET kafka_disable_num_consumers_limit = 1",
        "CREATE DATABASE bench",
        "USE bench",
        f"""CREATE TABLE input (raw String) {kafka}, kafka_topic_list = '{workload.topic}', kafka_format = 'RawBLOB',
            kafka_num_consumers = 2, kafka_thread_per_consumer = 1, kafka_poll_timeout_ms = 20, kafka_consumer_reschedule_ms = 20""",
        f"""CREATE TABLE output (device String, metric String, window_start_ms Int64, count UInt64, sum Float64, min Float64, max Float64)
            {kafka}, kafka_topic_list = '{name}', kafka_format = 'JSONEachRow', output_format_json_quote_64bit_integers = 0""",
        f"""CREATE TABLE windows (start_ms Int64, device String, records SimpleAggregateFunction(sum, UInt64), {stored})
            ENGINE = AggregatingMergeTree ORDER BY (start_ms, device)""",
        f"""CREATE MATERIALIZED VIEW aggregation TO windows AS
            SELECT time_ms - time_ms % {WINDOW_MS} AS start_ms, device, count() AS records, {computed}
            FROM ({readings_query(workload)}) GROUP BY start_ms, device""",
    ]


def publish_statement(workload: Workload) -> str:
    """Writes all windows to Kafka, except those of the last two records of each device."""
    rows = ", ".join(f"('{metric}', {metric}_sum, {metric}_min, {metric}_max)" for metric in workload.metrics)
    return f"""INSERT INTO output SELECT device, row.1, start_ms, records, row.2, row.3, row.4 FROM windows FINAL
        ARRAY JOIN [{rows}] AS row WHERE start_ms < (SELECT max(start_ms) FROM windows) - {WINDOW_MS}"""


def wait_until(condition: Callable[[], bool], pause_s: float) -> tuple[float, float]:
    """Returns the time and the CPU seconds of the process just before the last check that failed."""
    last = time.monotonic(), time.process_time()
    while (now := (time.monotonic(), time.process_time())) and not condition():
        last = now
        time.sleep(pause_s)
    return last


def measure(session: Session, workload: Workload, options: argparse.Namespace, name: str) -> dict[str, object]:
    def number(query: str) -> int:
        return int(session.query(query, "CSV").bytes())

    def events(event: str) -> int:
        return number(f"SELECT sum(value) FROM system.events WHERE event = '{event}'")

    records = workload.records(options.readings)
    for statement in statements(workload, options.bootstrap, name):
        session.query(statement)
    begin, begin_cpu = wait_until(lambda: events("KafkaMessagesPolled") > 0, 0.05)
    begin_own, begin_broker = time.thread_time(), cpu_seconds(options.broker_pid)
    wait_until(lambda: events("KafkaMessagesRead") >= 0.95 * records, 0.3)
    wait_until(lambda: number("SELECT sum(records) FROM windows") >= records, 0.1)
    # This thread has only watched so far.
    begin_cpu += time.thread_time() - begin_own
    session.query(publish_statement(workload))
    return {
        "seconds": round(time.monotonic() - begin, 3),
        "cpu_s": round(time.process_time() - begin_cpu, 2),
        "broker_cpu_s": round(cpu_seconds(options.broker_pid) - begin_broker, 2),
        "peak_rss_mib": round(peak_rss_mib(os.getpid())),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    workloads.add_arguments(parser)
    parser.add_argument("--broker-pid", type=int, required=True)
    parser.add_argument("--verify", action="store_true", help="compare the outputs with the expected windows afterwards")
    options = parser.parse_args()
    workload, name = WORKLOADS[options.workload], f"clickhouse-{os.getpid()}"
    # A statement that hangs cannot be interrupted.
    faulthandler.dump_traceback_later(TIMEOUT_S, exit=True)
    workloads.create_topic(options.bootstrap, name)
    with tempfile.TemporaryDirectory(prefix="hotspare-clickhouse.") as folder:
        Path(folder, "config.xml").write_text(CONFIG)
        session = Session(f"{folder}/data?config-file={folder}/config.xml")
        figures = measure(session, workload, options, name)
    if options.verify:
        # ClickHouse rounds after each addition.
        figures["verify"] = workloads.check(workload, options.bootstrap, options.folder, name, sum_tolerance=1e-12)
    workloads.delete_topics(options.bootstrap, name)
    print(json.dumps(figures), flush=True)
    # The embedded server can hang while it shuts down.
    os._exit(0)


if __name__ == "__main__":
    main()
