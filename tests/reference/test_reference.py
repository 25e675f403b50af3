"""Tests of the parts, and of the whole on every case. Run: python3 -m unittest"""

import itertools
import json
import math
import random
import re
import unittest
from fractions import Fraction
from pathlib import Path

import config as configuration
import devices
import in_order
import input_config
import instants
import json_records
import json_text
import line_protocol
import shapes
import values
import windows
from aggregate import OVERFLOW, mean, nearest, nearest_root, total, variance
from decimals import floor_shifted, is_number_text, shortest, to_double
from directions import circular_mean
from percentiles import percentile
from records import Refused

HOUR = 3_600_000
BASE = 1_704_067_200_000  # 2024-01-01T00:00:00Z


class Decimals(unittest.TestCase):
    def test_shortest_has_the_forms_of_ecmascript(self):
        for text in ("0", "1", "-12.5", "0.000001", "1e-7", "1.5e-7", "5e-324", "100000000000000000000", "1e+21",
                     "1.7976931348623157e+308", "123456789.125", "9007199254740992"):
            self.assertEqual(shortest(float(text)), text)

    def test_shortest_reads_back(self):
        source = random.Random(1)
        for _ in range(2000):
            value = math.ldexp(source.uniform(-1, 1), source.randint(-1000, 1000))
            self.assertEqual(float(shortest(value)), value)

    def test_floor_shifted_is_exact(self):
        for text, shift, wanted in (("1577898000.3", 3, 1577898000300), ("1.663842E12", 0, 1663842000000), ("-0.5", 0, -1),
                                    ("-1001", -3, -2), ("1e-99999999", 3, 0), ("-1e-99999999", 3, -1), ("1e99999999", 0, None),
                                    ("0.29999999999999999999", 3, 299), ("-0.0", 3, 0), ("5.", 1, 50), (".5", 1, 5)):
            self.assertEqual(floor_shifted(text, shift), wanted, text)

    def test_number_text(self):
        for text in ("1", "+1", "1.", ".5", "1e5", "-1.5E-3", "007"):
            self.assertTrue(is_number_text(text), text)
        for text in ("", ".", "1e", "1_0", "0x1", "nan", "1,5", "--1", " 1", "\u0661"):
            self.assertFalse(is_number_text(text), text)

    def test_no_negative_zero(self):
        self.assertEqual(math.copysign(1, to_double("-0.0")), 1)


class Json(unittest.TestCase):
    def test_strictness(self):
        for text in ("nan", "[1,]", "{} {}", '"\\ud800"', '"\\udc00\\ud800"', '"\\ud800x\\n"', "[" * 128 + "]" * 128, "01", '"\t"', ""):
            with self.assertRaises(json_text.BadJson, msg=text):
                json_text.parse(text)
        for text in ('"\\ud83c\\udf21"', '"\\\\ud800"', "[" * 127 + "]" * 127, "1e999", '"' + "[" * 200 + '"'):
            json_text.parse(text)

    def test_pointers(self):
        document = json_text.parse('{"a/b":{"m~n":[1,{"":2}]},"01":3}')
        for pointer, wanted in (("/a~1b/m~0n/0", "1"), ("/a~1b/m~0n/1/", "2"), ("/01", "3")):
            self.assertEqual(json_text.resolve(document, pointer), wanted)
        for pointer in ("/x", "/a~1b/m~0n/00", "/a~1b/m~0n/-", "/a~1b/m~0n/2", "/01/0"):
            self.assertIs(json_text.resolve(document, pointer), json_text.ABSENT)

    def test_documents_one_after_another(self):
        for text, wanted in (('{} {"a":1}\n[]', 3), ('{}{}', 2), (" 7 ", 1), ('1"a"true[2]', 4)):
            self.assertEqual(len(json_text.parse_many(text.encode())), wanted, text)
        for text in ("", " ", "{},{}", "{}x", "{}{", "{} \ufeff{}"):
            with self.assertRaises(json_text.BadJson, msg=text):
                json_text.parse_many(text.encode())

    def test_of_equal_names_the_last_counts_in_its_place(self):
        self.assertEqual(json_text.write(json_text.parse('{"a":1,"b":2,"a":3}')), '{"b":2,"a":3}')

    def test_numbers_keep_their_text(self):
        text = '{"a":1.0,"b":[1E3,-0],"c":"é\\n"}'
        self.assertEqual(json_text.write(json_text.parse(text)), text)


class Instants(unittest.TestCase):
    def test_iso_forms_of_one_instant(self):
        for text in ("2024-01-01T00:00:00Z", "2024-01-01t00:00z", "2024-01-01 05:30+05:30", "2023-12-31T19:00:00.0-0500",
                     "2023-12-31T23:59:60Z", "2024-01-01T01:00:00,000999+01", "2024-01-01T01:00+01:00[Europe/Berlin][u-ca=iso8601]"):
            self.assertEqual(instants.from_iso(text, None), BASE, text)

    def test_local_times_that_come_twice_or_never(self):
        zone = "America/New_York"
        self.assertEqual(instants.from_iso("2024-11-03T01:30:00", zone), instants.from_iso("2024-11-03T05:30:00Z", None))
        self.assertEqual(instants.from_iso("2024-03-10T02:30:00", zone), instants.from_iso("2024-03-10T07:30:00Z", None))

    def test_what_is_no_time(self):
        for text in ("2024-01-01", "2024-02-30T00:00Z", "2024-01-01T24:00Z", "2024-01-01T00:00:61Z", "0000-01-01T00:00Z", "now",
                     "2024-01-01T00:00[UTC]", "2024-01-01T00:00Z[[UTC]]", "2024-01-01T00:00Z[UTC", "2024-01-01T00:00Z [UTC]"):
            with self.assertRaises(instants.BadTime, msg=text):
                instants.from_iso(text, "UTC")
        with self.assertRaises(instants.NoZone):
            instants.from_iso("2024-01-01T00:00", None)

    def test_units_by_size(self):
        for text in ("1704067200", "1704067200000", "1704067200000000", "1704067200000000000", "1.7040672e9"):
            self.assertEqual(instants.from_number(text, "auto"), BASE)


class LineProtocol(unittest.TestCase):
    def test_escapes_and_types(self):
        body = line_protocol.parse(r'm\,\ n,a\=b=c\ d\e f\ g=-1i,h=2u,i=1.5e3,j="x \"y\" \\ \z",k=T 17')
        self.assertEqual(body["name"], "m, n")
        self.assertEqual(body["tags"], {"a=b": r"c d\e"})
        self.assertEqual(body["fields"], {"f g": "-1", "h": "2", "i": "1.5e3", "j": r'x "y" \ \z', "k": True})
        self.assertEqual(body["timestamp"], "17")

    def test_lines(self):
        text = ' # c ="\n\nm f="a\nb\\"c"\r\n m g=1\n'
        self.assertEqual(list(line_protocol.lines(text)), ['m f="a\nb\\"c"', "m g=1"])

    def test_bad_lines(self):
        for line in ("m", "m f", "m f=", ",a=b f=1", "m,a f=1", "m,a= f=1", "m,a=b=c f=1", "m,a=1,a=2 f=1", "m f=1,f=2", "m f=1 x",
                     'm f="a"b', 'm f="a', "m f=1,", "m =1", "m f=1i1", "m f=-1u", "m f=9223372036854775808i", "m f=tRUE", "m f=1 1.5"):
            with self.assertRaises(line_protocol.BadLine, msg=line):
                line_protocol.parse(line)

    def test_metric_names_do_not_collide(self):
        self.assertNotEqual(line_protocol.metric_name("a.b", "c"), line_protocol.metric_name("a", "b.c"))


class Shapes(unittest.TestCase):
    def test_below_zero(self):
        self.assertEqual(shapes.hopping(-1, HOUR, HOUR), [(-HOUR, 0)])
        self.assertEqual(shapes.hopping(-1, 3, 2), [(-2, 1)])
        self.assertEqual(shapes.hopping(0, 3, 2), [(-2, 1), (0, 3)])

    def test_calendar_windows_tile_the_time_line(self):
        starts = {"America/New_York": "2024-11-01", "Asia/Beirut": "2022-03-25", "Australia/Lord_Howe": "2024-04-05",
                  "Pacific/Apia": "2011-12-28", "America/St_Johns": "2010-11-05", "Asia/Kolkata": "2024-01-01"}
        for (zone, date), unit in itertools.product(starts.items(), ("hour", "day", "week", "month")):
            time_ms = instants.from_iso(date + "T00:00:00Z", None)
            last = time_ms + 4 * 24 * HOUR
            find = shapes.local_hour if unit == "hour" else lambda t, z, unit=unit: shapes.local_dates(t, unit, z)
            end = find(time_ms, zone)[0]
            while end < last:
                start, before = end, find(end, zone)
                self.assertEqual(before[0], start)
                end = before[1]
                self.assertGreater(end, start)
                self.assertEqual(find(end - 1, zone), before)
                self.assertEqual(find((start + end) // 2, zone), before)
                self.assertLessEqual(end - start, HOUR if unit == "hour" else 31 * 25 * HOUR)


class Aggregates(unittest.TestCase):
    def test_sums_agree_with_fsum(self):
        source = random.Random(2)
        values = [math.ldexp(source.uniform(-1, 1), source.randint(-60, 60)) for _ in range(200)]
        self.assertEqual(nearest(total(values)), math.fsum(values))

    def test_overflow(self):
        self.assertIs(nearest(total([1.7e308, 1.7e308])), OVERFLOW)
        self.assertEqual(nearest(mean([1.7e308, 1.7e308])), 1.7e308)

    def test_variance(self):
        values = [2.0, 4.0, 4.0, 4.0, 5.0, 5.0, 7.0, 9.0]
        self.assertEqual((variance(values, "population"), nearest_root(variance(values, "population"))), (4, 2.0))
        self.assertEqual(variance(values, "sample"), Fraction(32, 7))
        self.assertIsNone(variance([1.0], "sample"))

    def test_roots_are_the_nearest_doubles(self):
        source = random.Random(3)
        for _ in range(500):
            exact = Fraction(source.getrandbits(source.randint(1, 200)) + 1, source.getrandbits(source.randint(1, 200)) + 1)
            root = nearest_root(exact)
            below, above = (Fraction(math.nextafter(root, end)) for end in (0.0, math.inf))
            self.assertLessEqual(((below + Fraction(root)) / 2) ** 2, exact)
            self.assertLessEqual(exact, ((above + Fraction(root)) / 2) ** 2)


class InOrder(unittest.TestCase):
    def test_time_weighted_mean(self):
        for points, hold_ms, wanted in (
            ([(0, 1), (10, 2)], 100, Fraction(3, 2)),
            ([(-5, 4), (10, 2)], 100, 3),  # the value from before the window holds until the first in it
            ([(-5, 4), (10, 2)], 10, Fraction(4 * 5 + 2 * 10, 15)),
            ([(-5, 4), (10, 2)], 5, 2),
            ([(19, 7)], 100, 7),
        ):
            held = in_order.Points(None, lambda *_: False)
            held.waiting.update(points)
            held.judge(20, includes_end=True)
            self.assertEqual(Fraction(*held.held(0, 20, hold_ms)), wanted)


class Directions(unittest.TestCase):
    def test_the_mean_agrees_with_the_math_library(self) -> None:
        draw = random.Random(1)
        for _ in range(500):
            angles = [draw.uniform(-10, 10) for _ in range(draw.randint(1, 5))]
            wanted = math.atan2(math.fsum(map(math.sin, angles)), math.fsum(map(math.cos, angles))) % math.tau
            self.assertAlmostEqual(circular_mean(angles, "radians"), wanted, delta=1e-10)

    def test_whole_degrees_stay_whole(self) -> None:
        for degrees in range(-360, 721):
            self.assertEqual(circular_mean([degrees - 10, degrees + 10], "degrees"), degrees % 360)
            self.assertIsNone(circular_mean([degrees, degrees + 180], "degrees"))


class Percentiles(unittest.TestCase):
    def test_numbers(self):
        values = [float(2**i) for i in range(10)]
        for percentage, wanted in ((1, 1), (10, 1), (10.1, 2), (50, 16), (90, 256), (99.9, 512), (100, 512)):
            self.assertEqual(percentile(values, percentage), wanted)

    def test_budget(self):
        values = [1024.0 + i for i in range(257)]
        self.assertEqual([percentile(values[:256], 50), percentile(values, 1)], [1151, 1027])

    def test_classes(self):
        wide = [sign * 2.0**exponent for sign in (-1, 1) for exponent in range(10, 210)]
        for value, middle in ((1.0, 1.00390625), (1.0078, 1.00390625), (1.0078125, 1.01171875), (-1.0, -1.00390625),
                              (0.0, 0.0), (5e-324, 0.0), (-5e-324, 0.0), (2.0**-1029, 2.0**-1029 + 2.0**-1030)):
            self.assertEqual(percentile([*wide, value], 50), middle)
        self.assertEqual([percentile([value], 50) for value in (5e-324, -1.0, 1.0078)], [5e-324, -1.0, 1.0078])


class Mapping(unittest.TestCase):
    def test_base64(self):
        for text, wanted in (("", b""), ("YQ==", b"a"), ("YQ", b"a"), ("-_-_", b"\xfb\xff\xbf"), ("+/+/", b"\xfb\xff\xbf")):
            self.assertEqual(json_records.from_base64(text), wanted)
        for text in ("YQ=", "YR==", "Y", "YQ==YQ==", "Y Q=", "+/-_", "YWE=\n", "\u0661WE="):
            with self.assertRaises(json_text.BadJson, msg=text):
                json_records.from_base64(text)

    def test_encodings_of_keys(self):
        for encoding, data, wanted in (
            ("json", b' "a\\u0062"\n', "ab"), ("json", b" 1.0 ", "1.0"), ("json", b'"a', b'"a'), ("json", b"[1]", b"[1]"),
            ("json", b"\xff", b"\xff"), ("json", b'"\\ud800"', b'"\\ud800"'), ("amqp", b"\xa1\x01a", b"a"),
            ("amqp", b"\xb1\0\0\0\x02ab", b"ab"), ("amqp", b"\xa1\x02a", b"\xa1\x02a"), ("amqp", b"ab", b"ab"), ("amqp", b"", b""),
            ("amqp", b"\xa1\0", b""), ("amqp", b"\xb1\0\0", b"\xb1\0\0"), ("text", b'"a"', b'"a"'),
        ):
            self.assertEqual(devices.DECODERS[encoding](data), wanted)

    def test_scale_and_offset_are_decimal(self):
        for text, scale, offset, wanted in (("3", 0.1, 0.0, 0.3), ("215", 0.1, -40.0, -18.5), ("0.7", 100.0, 0.0, 70.0),
                                            ("1e300", 1e10, 0.0, "not_finite"), ("0", -1.0, 0.0, 0.0)):
            found = values.value_from(json_text.NumberText(text), input_config.ValueRule([], [], False, True, scale=scale, offset=offset))
            self.assertEqual(getattr(found, "reason", found), wanted)

    def test_the_largest_single_is_missing(self):
        rule = input_config.ValueRule([], [], False, True)
        largest = 2.0**128 - 2.0**104
        for value, is_missing in ((largest, True), (-largest, True), (3.4028235e38, True), (math.nextafter(largest + 2.0**103, 0), True),
                                  (largest + 2.0**103, False), (largest - 2.0**103, False), (1e300, False)):
            found = values.value_from(json_text.NumberText(repr(value)), rule)
            self.assertEqual(found, Refused("missing") if is_missing else value)


class Whole(unittest.TestCase):
    def test_order_of_arrival_does_not_matter_within_the_grace(self):
        for window in ('size = "1h"', 'kind = "hopping"\nadvance = "20m"', 'kind = "session"\ngap = "7m"',
                       'kind = "calendar"\nunit = "hour"\nzone = "Asia/Kolkata"'):
            outputs = '[output.time_weighted_mean]\nhold = "9m"\n[output.increase]\n[output.percentiles]\nof = [50]\n'
            self.check_orders(configuration.read(f'[input]\ntopic = "t"\n[window]\n{window}\ngrace = "2d"\n{outputs}'))

    def check_orders(self, config):
        source = random.Random(4)
        readings = [(BASE + 61_000 * source.randint(0, 100) + i, math.ldexp(source.random(), 40)) for i in range(60)]
        found = set()
        for _ in range(4):
            source.shuffle(readings)
            result = windows.run(config, map(entry, itertools.count(), *zip(*readings)))
            found.add(tuple(result.open))
        self.assertEqual(len(found), 1)

    def test_the_steps_in_which_log_time_rises_do_not_matter(self):
        window = '[[window]]\nname = "{}"\nretention = "40m"\nidle_close = "{}m"\nsize = "7m"\n'
        config = configuration.read('[input]\ntopic = "t"\n' + window.format("a", 5) + window.format("b", 12) + "[output.increase]\n")
        source = random.Random(6)
        now, entries = BASE, []
        for offset in range(300):
            before, now = now, now + 60_000 * source.choice((0, 1, 3, 20, 50))
            entries += [{"partition": 0, "log_time": time_ms} for time_ms in range(before, now, 60_000)]
            text = f'{{"device_id":"{source.choice("abc")}","ts":{now - 60_000 * source.randint(0, 9)},"value":{offset}}}'
            entries.append({"partition": 0, "offset": offset, "timestamp": now, "value": text})
        stepwise, at_once = windows.run(config, entries), windows.run(config, [e for e in entries if "offset" in e])
        self.assertGreater(len(at_once.outputs), 200)
        self.assertEqual(stepwise.outputs, at_once.outputs)

    def test_every_reading_is_in_a_window_once(self):
        config = configuration.read('[input]\ntopic = "t"\n[window]\ngrace = "5m"\nidle_close = "2h"\n')
        source = random.Random(5)
        times = [BASE + 60_000 * i - 60_000 * source.choice((0, 0, 3, 30, 90)) for i in range(500)]
        result = windows.run(config, map(entry, itertools.count(), times, itertools.repeat(1.0)))
        counted = sum(int(json_text.parse(text)["count"]) for text in result.outputs + result.open)
        self.assertEqual(counted, int(json_text.parse(result.counters)["counted"]))
        starts = [json_text.parse(text)["window_start_ms"] for text in result.outputs + result.open]
        self.assertEqual(len(starts), len(set(starts)))

    def test_cases(self):
        for path in sorted(Path(__file__).parent.parent.glob("cases/*.json")):
            with self.subTest(path.name):
                self.assertEqual(windows.differences(path.read_text(encoding="utf-8")), [])

    def test_defaults_are_those_of_the_page(self):
        page = (Path(__file__).parents[2] / "docs/reference/settings.md").read_text(encoding="utf-8")
        # The reference does not decode binary data, and the other tables exist only if they are configured.
        unknown = "start`|encoding|compression|connect_decimals|max_decompressed_bytes"
        key = rf"(?:window|output|input(?:\.(?:device|time|limits|dedup))?)\.(?!{unknown})\w+"
        rows = re.findall(rf"^\| `({key})` \| `(.+?)` \|", page, re.MULTILINE)
        self.assertGreater(len(rows), 20)
        lines = [f"{key} = {value if re.fullmatch('true|false|[0-9]+|.*]', value) else json.dumps(value)}\n" for key, value in rows]
        topic = 'input.topic = "iot"\n'
        self.assertEqual(configuration.read(topic + "".join(lines)), configuration.read(topic))

    def test_configurations_that_the_page_refuses(self):
        for refused in json.loads((Path(__file__).parent / "refused.json").read_text(encoding="utf-8")):
            with self.assertRaises(configuration.BadConfig, msg=refused["why"]):
                configuration.read(refused["config"])


def entry(offset, time_ms, value):
    text = f'{{"device_id":"a","ts":{time_ms},"value":{value!r}}}'
    return {"partition": 0, "offset": offset, "timestamp": max(time_ms, BASE + 60_000 * offset), "key": "a", "value": text}


if __name__ == "__main__":
    unittest.main()
