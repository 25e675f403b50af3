"""JSON values to candidates: documents, their bodies, and what the bodies hold."""

import base64

from candidates import metric_from, of_body
from decimals import BLANKS, is_number_text
from json_text import ABSENT, BadJson, NumberText, parse, parse_bytes, parse_many, replaced, resolve
from records import UnreadableRecord, text_of


def candidates(rules, record):
    found, index = [], 0
    for document in _documents(rules, record.value):
        for body in _bodies(rules, document):
            found += of_body(rules, record, index, body, document, _contents(rules, body))
            index += 1
    return found


def _documents(rules, data):
    try:
        documents = parse_many(data) if rules.documents == "many" else [parse_bytes(data)]
        return [_with_decoded(rules, document) for document in documents]
    except BadJson as error:
        is_plain = rules.documents == "one" and rules.records is None and rules.decode is None
        if is_plain and any(not rule.pointer and not rule.members for rule in rules.values) and (text := _bare_text(data)):
            return [text]
        raise UnreadableRecord("bad_json") from error


def _bare_text(data: bytes) -> str | None:
    try:
        text = data.decode("utf-8-sig").strip(BLANKS)
    except UnicodeDecodeError:
        return None
    return None if text.startswith(("{", "[", '"')) or any(character < " " for character in text) else text


def _with_decoded(rules, document):
    if rules.decode is None:
        return document
    text = resolve(document, rules.decode)
    if type(text) is not str:
        return document
    return replaced(document, rules.decode, parse_bytes(from_base64(text)) if rules.decode_base64 else parse(text))


def from_base64(text):
    """RFC 4648 in one of its two alphabets, with all of its padding or without any."""
    digits = text.rstrip("=")
    padded = digits + "=" * (-len(digits) % 4)
    plain = padded.translate({ord("-"): "+", ord("_"): "/"})
    has_both_alphabets = set(digits) & set("+/") and set(digits) & set("-_")
    try:
        data = base64.b64decode(plain, validate=True)
    except ValueError as error:
        raise BadJson() from error
    if text not in (digits, padded) or has_both_alphabets or base64.b64encode(data).decode() != plain:
        raise BadJson()
    return data


def _bodies(rules, document):
    if rules.records is None:
        return [document]
    bodies = resolve(document, rules.records)
    if isinstance(bodies, list):
        return bodies
    if isinstance(bodies, dict) and rules.records_object:
        return [bodies]
    raise UnreadableRecord("no_records")


def _contents(rules, body):
    """(metric, rule, content) of each [[input.value]] for which there is something in the body."""
    found = []
    for rule in rules.values:
        content = resolve(body, rule.pointer)
        if rule.members:
            members = content.items() if isinstance(content, dict) else []
            found += [(metric_from(name, rules.max_name_bytes), rule, member) for name, member in members
                      if name and _is_numeric(member, rule)]
        elif content is not ABSENT:
            found.append((_metric(rules, rule, body), rule, content))
    return found


def _is_numeric(content, rule):
    if isinstance(content, bool):
        return rule.booleans
    is_text = type(content) is str and rule.numeric_strings
    return isinstance(content, NumberText) or (is_text and is_number_text(content.strip(BLANKS)))


def _metric(rules, rule, body):
    name = None if rule.name_pointer is None else text_of(resolve(body, rule.name_pointer))
    return metric_from(name, rules.max_name_bytes) if name else rule.name
