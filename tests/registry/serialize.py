"""Usage: serialize.py REGISTRY_URL. Prints the same readings as each of Confluent's serializers writes them."""
# mypy: disable-error-code="import-not-found,import-untyped"

import json
import sys
from collections.abc import Callable
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

Serializer = Callable[[dict[str, Any], Any], bytes]

READINGS = [{"device": f"pump-{n % 2}", "ts": 1704067200000 + n * 1000, "value": n % 5 / 2} for n in range(120)]
PROTO_FILES = [
    'name: "plant/site.proto" package: "plant" syntax: "proto3" message_type { name: "Site" }',
    """name: "reading.proto" package: "plant" syntax: "proto3" dependency: "plant/site.proto"
    message_type { name: "Hello" }
    message_type {
        name: "Reading"
        field { name: "device" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING }
        field { name: "ts" number: 2 label: LABEL_OPTIONAL type: TYPE_INT64 }
        field { name: "value" number: 3 label: LABEL_OPTIONAL type: TYPE_DOUBLE }
        field { name: "site" number: 4 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".plant.Site" }
    }""",
]


def avro_record(name: str, **fields: object) -> str:
    return json.dumps({"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in fields.items()]})


def avro_with_reference(client: Any) -> Serializer:
    client.register_schema("site", Schema(avro_record("Site", hall="string"), "AVRO"))
    text = avro_record("Reading", device="string", site="Site", ts="long", value=["null", "double"])
    serializer = AvroSerializer(client, Schema(text, "AVRO", [SchemaReference("Site", "site", 1)]))
    return lambda reading, context: serializer(reading | {"site": {"hall": "north"}}, context)


def protobuf_with_import(client: Any) -> Serializer:
    pool = descriptor_pool.DescriptorPool()
    for text in PROTO_FILES:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("plant.Reading"))
    serializer = ProtobufSerializer(message, client)
    return lambda reading, context: serializer(message(**reading), context)


def main() -> None:
    client = SchemaRegistryClient({"url": sys.argv[1], "timeout": 90})
    serializers: dict[str, Serializer] = {
        "avro": AvroSerializer(client, avro_record("Reading", device="string", ts="long", value="double")),
        "avro_with_reference": avro_with_reference(client),
        "protobuf": protobuf_with_import(client),
        "json": JSONSerializer(json.dumps({"title": "Reading", "type": "object", "properties": {}}), client),
    }
    values = {
        name: [list(serialize(reading, SerializationContext(name, MessageField.VALUE))) for reading in READINGS]
        for name, serialize in serializers.items()
    }
    print(json.dumps(values))


if __name__ == "__main__":
    main()
