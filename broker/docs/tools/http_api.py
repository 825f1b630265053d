"""Reference of the HTTP API, from its OpenAPI document."""

import json
import re
from collections import Counter
from typing import Any

from .json_schema import BASE, Schemas, alternatives, description, link, type_title
from .markdown import anchor, escape, listing, table
from .pages import Chapter, Reference, Section

INTRODUCTION = """\
The broker serves its JSON API below `/api/v1` on `admin.address`, by default `127.0.0.1:9883`. These pages are generated from its
OpenAPI description, `/api/v1/openapi.json`, which also has the patterns and lengths of values.

Each request needs a token:

```text
curl -H "Authorization: Bearer $TOKEN" http://127.0.0.1:9883/api/v1/clients
```

- Each request names the lowest role that its token needs. The roles are `read`, `operate` and `admin`, and each includes the previous ones.
  A [scoped role](../operate/dashboard.md#scoped-tokens) can only make the requests that name it.
- A token or person that is limited to a tenant can only make the requests that are marked as open to tenants.
- A part of a path in braces is a string unless the request describes it. All other parameters belong in the query.
- Bodies are JSON objects unless a request names another type. An optional field may be missing.
- `clients[].node` is the field `node` of each element of `clients`, and `*` stands for any key of a map.
- A response has the status 200 unless the request names another. A failed request has the status 400 or higher, and the body {errors}.
  Programs should read its [code](#error-codes), not its text.
- A request body may have no more bytes, JSON values and objects than its route needs. The status 413 names the limit that it exceeds.

## Requests
"""

PREFIX = "/api/v1/"
# Chapters for the objects of exactly these other chapters.
JOINT_CHAPTERS = {"Queues and streams": ["Queues", "Streams"]}
# Chapter for all other objects that several chapters use.
SHARED = "Shared objects"
# A parameter that at least this number of requests describe in the same way is described once.
MIN_USES_OF_COMMON_PARAMETER = 4
# Objects whose fields other objects repeat, because the OpenAPI document has no inheritance.
BASES = ["Client", "Ban"]
# Further repeated fields: a name and a description for them, and two objects that have them.
COMMON_FIELDS = [
    ("QueueOrStream", "Fields of both queues and streams. Only queues have workers and retries.", "Queue", "Stream"),
    ("StoredMessage", "Fields of both dead letters and the messages of streams.", "DeadLetter", "StreamMessage"),
    ("QueueSettings", "Settings of a queue.", "QueueDefinition", "PUT /api/v1/queues/{name}"),
]

Row = tuple[str, str, str]


def body(schemas: Schemas, label: str, content: dict[str, Any]) -> list[str]:
    if not content:
        return [f"{label}: no body.", ""]
    if "application/json" in content:
        schema = content["application/json"]["schema"]
        kind = schemas.type_of(schema)
        if "application/jsonl" in content:
            kind += f", or JSON Lines (`application/jsonl`) of {schemas.type_of(content['application/jsonl']['schema'])}"
        if kind == "object":
            return schemas.table(schema, f"{label} field") or [f"{label}: `{{}}`.", ""]
        return [f"{label}: {kind}.", "", *schemas.table(schema)]
    if "application/octet-stream" in content:
        return [f"{label}: a file (`application/octet-stream`).", ""]
    lines = [f"{label}: a stream of server-sent events (`text/event-stream`) with JSON data.", ""]
    for event in alternatives(schemas.resolve(content["text/event-stream"].get("schema"))):
        name, data = event["properties"]["event"]["const"], event["properties"]["data"]
        lines += [f"Event `{name}`: {schemas.type_of(data)}. {description(event)}".strip(), "", *schemas.table(data)]
    return lines


def parameter_rows(schemas: Schemas, operation: dict[str, Any]) -> list[Row]:
    rows = []
    for parameter in operation.get("parameters", []):
        notes = ["in the path"] if parameter["in"] == "path" else ["required"] if parameter.get("required") else []
        rows.append((f"`{parameter['name']}`", ", ".join([schemas.type_of(parameter["schema"]), *notes]), description(parameter)))
    # The path already shows these.
    return [row for row in rows if row[1:] != ("string, in the path", "")]


def common_parameters(rows: list[Row]) -> list[Row]:
    """Returns the frequent rows. Of those with the same name, only the most frequent one is returned, so that names are unambiguous."""
    common: dict[str, Row] = {}
    for row, count in Counter(rows).most_common():
        if count >= MIN_USES_OF_COMMON_PARAMETER:
            common.setdefault(row[0], row)
    return sorted(common.values())


def request(schemas: Schemas, title: str, operation: dict[str, Any], common: list[Row]) -> Section:
    about = re.sub(r"Requires a token with the role (\w+)\.", r"Role: `\1`.", description(operation))
    about = re.sub(r"(?<=Scoped roles: )[\w, ]+", lambda roles: re.sub(r"\w+", r"`\g<0>`", roles[0]), about)
    if operation.get("x-open-to-tenants"):
        about += " Open to tenants."
    lines = [f"{escape(operation['summary']).removesuffix('.')}. {about}".strip(), ""]
    rows = parameter_rows(schemas, operation)
    if own := [row for row in rows if row not in common]:
        lines += table(["Parameter", "Type", "Meaning"], own)
    if names := [row[0] for row in rows if row in common]:
        lines += [f"[Common parameters](#common-parameters): {', '.join(names)}.", ""]
    if "requestBody" in operation:
        lines += body(schemas, "Request", operation["requestBody"]["content"])
    for status, response in operation["responses"].items():
        if status != "default":
            lines += body(schemas, "Response" if status == "200" else f"Response {status}", response.get("content", {}))
    return Section(title, lines)


def object_section(schemas: Schemas, name: str) -> Section:
    schema = schemas.named[name]
    about = description(schema)
    if BASE in schema:
        about += f" Also has all fields of {link(schema[BASE])}."
    # Of an object that is one of several others, only the links to these can be shown.
    fields = schemas.table(schema) or [f"{schemas.type_of(schema)}.", ""]
    return Section(type_title(name), [about.strip(), "", *fields] if about else fields)


def linked_objects(sections: list[Section], objects: list[Section]) -> set[str]:
    """Returns the titles of the objects that `sections` link to, directly or through other objects."""
    text = "\n".join(line for section in sections for line in section.lines)
    found = [section for section in objects if f"(#{anchor(section.title)})" in text]
    others = [section for section in objects if section not in found]
    return {section.title for section in found} | (linked_objects(found, others) if found else set())


def add_objects(chapters: dict[str, Chapter], objects: list[Section]) -> None:
    """Adds each object to the only chapter that uses it, or else to a chapter for several."""
    used = {title: linked_objects(chapter.sections, objects) for title, chapter in chapters.items()}
    for section in objects:
        users = [title for title in used if section.title in used[title]]
        joint = next((title for title, members in JOINT_CHAPTERS.items() if members == users), None)
        if len(users) == 1:
            chapter = chapters[users[0]]
        elif joint:
            links = listing([f"[{title.lower()}](#{anchor(title)})" for title in users])
            chapter = chapters.setdefault(joint, Chapter(joint, [f"The requests for {links} share these objects.", ""]))
        else:
            chapter = chapters.setdefault(SHARED, Chapter(SHARED, ["Objects that appear on several pages.", ""]))
        chapter.sections.append(section)


def share_fields(schemas: Schemas, operations: dict[str, dict[str, Any]]) -> None:
    def find(name: str) -> Any:
        return schemas.named.get(name) or operations[name]["requestBody"]["content"]["application/json"]["schema"]

    for name, about, first, second in COMMON_FIELDS:
        schemas.define_common(name, about, find(first), find(second))
        schemas.extract(name)
    for name in BASES:
        schemas.extract(name)


def reference(openapi: str) -> Reference:
    document = json.loads(openapi)
    schemas = Schemas(document)
    titles = {level: tag["name"] for tag in document["tags"] for level in tag["x-levels"]}
    levels = {path: path.removeprefix(PREFIX).split("/")[0] for path in document["paths"]}
    ranks = {level: rank for rank, level in enumerate(titles)}
    operations = {
        f"{method.upper()} {path}": operation
        for path in sorted(levels, key=lambda path: (ranks[levels[path]], path))
        for method, operation in sorted(document["paths"][path].items(), key=lambda entry: (entry[0] != "get", entry[0]))
    }
    share_fields(schemas, operations)
    common = common_parameters([row for operation in operations.values() for row in parameter_rows(schemas, operation)])
    chapters: dict[str, Chapter] = {}
    # Links to the first request for each first level of the path, by chapter.
    overview: dict[str, dict[str, str]] = {}
    errors = set()
    for name, operation in operations.items():
        level = levels[name.split()[1]]
        title = titles[level]
        chapters.setdefault(title, Chapter(title)).sections.append(request(schemas, f"`{name}`", operation, common))
        overview.setdefault(title, {}).setdefault(level, f"[`{level}`](#{anchor(name)})")
        error = operation["responses"]["default"]["content"]["application/json"]["schema"]
        errors.add(schemas.type_of(error.get("anyOf", [error])[0]))
    add_objects(chapters, [object_section(schemas, name) for name in schemas.shared])
    lines = INTRODUCTION.format(errors=" or ".join(sorted(errors))).split("\n")
    rows = [(f"[{title}](#{anchor(title)})", ", ".join(links.values())) for title, links in overview.items()]
    lines += table(["Subject", f"Paths below `{PREFIX}`"], rows)
    lines += ["## Common parameters", "", "Each request lists those that it accepts.", "", *table(["Parameter", "Type", "Meaning"], common)]
    codes = [(f"`{code['const']}`", str(code["x-status"]), description(code)) for code in schemas.named["ErrorCode"]["x-codes"]]
    lines += ["## Error codes", "", description(schemas.named["ErrorCode"]), "", *table(["Code", "Status", "Meaning"], codes)]
    # A joint chapter follows the last chapter that uses it.
    order = [*overview, SHARED]
    for joint, members in JOINT_CHAPTERS.items():
        order.insert(order.index(members[-1]) + 1, joint)
    return Reference("http-api", "HTTP API", lines, [chapters[title] for title in order if title in chapters], has_overview=True)
