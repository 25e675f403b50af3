"""[[input.keep]], [[input.drop]] and [[input.label]]: readings that are left out, and texts for the outputs."""

from decimals import to_double
from json_text import NumberText
from records import content_at, text_of


def is_left_out(rules, record, body, document):
    def has_equal(choice):
        content = content_at(choice.source, record, body, document)
        return any(_are_equal(content, entry) for entry in choice.equals)

    return not all(map(has_equal, rules.keep)) or any(map(has_equal, rules.drop))


def _are_equal(content, entry):
    if isinstance(entry, bool) or isinstance(content, bool):
        return content is entry
    if isinstance(content, NumberText):
        return isinstance(entry, (int, float)) and to_double(content) == float(entry)
    if isinstance(content, bytes):
        return isinstance(entry, str) and content == entry.encode()
    return isinstance(content, str) and content == entry


def labels_of(rules, record, body, document):
    return [label.source and _label(content_at(label.source, record, body, document), rules.max_name_bytes) for label in rules.labels]


def _label(content, max_bytes):
    if isinstance(content, bool):
        text = "true" if content else "false"
    elif isinstance(content, bytes):
        text = _utf8(content)
    else:
        text = text_of(content)
    return text if text and len(text.encode()) <= max_bytes else None


def _utf8(data):
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None
