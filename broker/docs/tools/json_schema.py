"""Describes JSON schemas, as OpenAPI 3.1 uses them, in Markdown."""

import json
import re
from collections.abc import Iterator
from typing import Any

from .markdown import anchor, escape, table

# A schema is an object, or `true` for any value.
Schema = Any
# Integers of this size are the limits of a type, not of a field.
TYPE_MAXIMUM = 2**32 - 1


def description(schema: Schema) -> str:
    text = schema.get("description", "") if isinstance(schema, dict) else ""
    # Doc comments link to Rust items as [`Name`] or [`Name`](path).
    return escape(re.sub(r"\[(`[^`]+`)\](\([^)]*\))?", r"\1", text))


def alternatives(schema: Schema) -> list[Schema]:
    return [*schema.get("anyOf", []), *schema.get("oneOf", [])]


def type_title(name: str) -> str:
    return f"`{name}` object"


class Schemas:
    """The named schemas of a document. Objects that are used in several places are described once, and linked."""

    def __init__(self, document: dict[str, Any]) -> None:
        self.named: dict[str, Schema] = document["components"]["schemas"]
        uses = re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(document))
        self.shared = sorted(name for name, schema in self.named.items() if uses.count(name) > 1 and self.has_fields(schema))

    def has_fields(self, schema: Schema) -> bool:
        if not isinstance(schema, dict):
            return False
        parts = [*schema.get("allOf", []), *alternatives(schema)]
        if "$ref" in schema:
            parts.append(self.named[schema["$ref"].rpartition("/")[2]])
        return bool(schema.get("properties")) or any(map(self.has_fields, parts))

    def resolve(self, schema: Schema) -> dict[str, Any]:
        """Replaces a reference by its target. That of a shared object stays, unless the schema adds fields to it."""
        if not isinstance(schema, dict):
            return {}
        own = dict(schema)
        # Conditions (`if`) only restrict values.
        parts = [part for part in own.pop("allOf", []) if not isinstance(part, dict) or "if" not in part]
        if "$ref" in own:
            parts.append({"$ref": own.pop("$ref")})
        for part in parts:
            name = part.get("$ref", "").rpartition("/")[2] if isinstance(part, dict) else ""
            if name in self.shared and len(parts) == 1 and not self.has_fields(own):
                return {"description": self.named[name].get("description", ""), **own, "$ref": name}
            base = self.resolve(self.named[name] if name else part)
            merged = {
                "properties": base.get("properties", {}) | own.get("properties", {}),
                "required": base.get("required", []) + own.get("required", []),
            }
            own = base | own | merged
        return own

    def type_of(self, schema: Schema) -> str:
        schema = self.resolve(schema)
        if "$ref" in schema:
            return f"[{schema['$ref']}](#{anchor(type_title(schema['$ref']))})"
        if "const" in schema or "enum" in schema:
            names = [f"`{json.dumps(value)}`" if value is not None else "null" for value in schema.get("enum", [schema.get("const")])]
        elif alternatives(schema) and not schema.get("properties"):
            names = [self.type_of(alternative) for alternative in alternatives(schema)]
        else:
            kinds = schema.get("type", "object" if schema.get("properties") else "any")
            names = [self.kind_of(kind, schema) for kind in ([kinds] if isinstance(kinds, str) else kinds)]
        return " or ".join(dict.fromkeys(names))

    def kind_of(self, kind: str, schema: dict[str, Any]) -> str:
        def element(inner: Schema) -> str:
            name = self.type_of(inner)
            return f"({name})" if " or " in name else name

        if kind == "array" and "prefixItems" in schema:
            return f"array ({', '.join(map(self.type_of, schema['prefixItems']))})"
        if kind == "array":
            return f"array of {element(schema.get('items'))}"
        if kind == "object" and schema.get("additionalProperties") and not schema.get("properties"):
            return f"map of {element(schema['additionalProperties'])}"
        if kind in ("integer", "number") and "minimum" in schema and schema.get("maximum", TYPE_MAXIMUM) < TYPE_MAXIMUM:
            return f"{kind} from {schema['minimum']} to {schema['maximum']}"
        return kind

    def meaning(self, schema: Schema) -> str:
        """Returns the description of a value, followed by those of its possible values."""
        schema = self.resolve(schema)
        parts = [description(schema)]
        for alternative in map(self.resolve, alternatives(schema)):
            if "const" in alternative and description(alternative):
                parts.append(f"`{json.dumps(alternative['const'])}`: {description(alternative)}")
            elif alternatives(alternative) or not any(parts):
                parts.append(self.meaning(alternative if not any(parts) else alternative | {"description": ""}))
        return " ".join(filter(None, parts))

    def fields(self, schema: Schema, path: str = "", is_variant: bool = False) -> Iterator[tuple[str, str, str]]:
        """Yields the path, type and meaning of all fields, including nested ones such as `clients[].node`."""
        schema = self.resolve(schema)
        for name, field in schema.get("properties", {}).items():
            inner = f"{path}.{name}".removeprefix(".")
            is_required = name in schema.get("required", []) and not is_variant
            yield f"`{inner}`", self.type_of(field) + ("" if is_required else ", optional"), self.meaning(field)
            yield from self.fields(field, inner)
        variants = [alternative for alternative in alternatives(schema) if self.has_fields(alternative)]
        for variant in alternatives(schema):
            yield from self.fields(variant, path, is_variant or len(variants) > 1)
        for key, suffix in [("items", "[]"), ("additionalProperties", ".*")]:
            if isinstance(schema.get(key), dict):
                yield from self.fields(schema[key], path + suffix)

    def table(self, schema: Schema) -> list[str]:
        """Returns a table of the fields, or nothing if there are none."""
        rows = list(dict.fromkeys(self.fields(schema)))
        columns = 3 if any(meaning for _, _, meaning in rows) else 2
        return table(["Field", "Type", "Meaning"][:columns], [row[:columns] for row in rows]) if rows else []
