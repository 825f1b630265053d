"""Tests of the tools, for the cases that a correct manual doesn't contain."""

import tempfile
import unittest
from pathlib import Path

from . import check, http_api, markdown, pages, preprocessor
from .json_schema import Schemas


class Checks(unittest.TestCase):
    def write(self, files: dict[str, str]) -> list[Path]:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name, text in files.items():
            (folder / name).write_text(text)
        return [folder / name for name in files]

    def test_broken_links_are_found_outside_code(self):
        text = "[`a`](b.md#the-sys-tree-1) `[a](code)`\n```\n[a](code)\n```\n[a](b.md#comment)\n[a]: c.md\n[a](https://a.example)"
        files = self.write({"a.md": text, "b.md": "# The `$SYS` tree\n## The SYS tree\n```sh\n# comment\n```\n"})
        problems = list(check.link_problems(files, set(files), markdown.links))
        self.assertEqual(problems, [f"{files[0]}:5: no such heading: b.md#comment", f"{files[0]}:6: no such file: c.md"])

    def test_broken_links_are_found_in_html(self):
        files = self.write({"a.html": '<h1 id="a"><a href="#a"><a class="b" href="a.html#b">'})
        problems = list(check.link_problems(files, set(files), check.html_links))
        self.assertEqual(problems, [f"{files[0]}:1: no such heading: a.html#b"])

    def test_pages_must_be_short_and_listed(self):
        files = self.write({"SUMMARY.md": "- [A](a.md)\n", "a.md": "\n" * 251, "b.md": "\n" * 250})
        expected = [f"{files[1]}: 251 lines, but a page may have 250", f"{files[2]}: not listed in SUMMARY.md"]
        self.assertEqual(list(check.page_problems(files, files[0])), expected)


class Generator(unittest.TestCase):
    def test_long_references_are_split_and_keep_their_links(self):
        sections = [pages.Section(name, ["[b](#b)", *[""] * 150]) for name in "AB"]
        index, *parts = pages.paginate(pages.Reference("r", "R", ["[b](#b)", ""], [pages.Chapter("C", sections=sections)]))
        targets = [markdown.links(page.text())[0][1] for page in [index, *parts]]
        self.assertEqual(targets, ["r/c-part-2.md#b", "c-part-2.md#b", "#b"])
        summary = pages.list_in_summary("- [R](reference/r.md)\n  - [Old](old.md)\n- [S](s.md)\n", index, parts[:1])
        self.assertEqual(summary, "- [R](reference/r.md)\n  - [C](reference/r/c.md)\n- [S](s.md)\n")

    def test_schemas_become_rows(self):
        def ref(name):
            return {"$ref": f"#/components/schemas/{name}"}

        fields = {
            "any": True,
            "counts": {"type": "object", "additionalProperties": ref("Count")},
            "name": {"type": ["string", "null"], "description": "A\n[`Name`]."},
            "state": {"anyOf": [ref("State"), {"type": "null"}], "description": "State."},
            "tree": ref("Tree"),
        }
        named = {
            "Base": {"type": "object", "properties": {"id": {"enum": [1, 2]}}},
            "Count": {"type": "object", "properties": {"sum": {"type": "integer"}}, "required": ["sum"]},
            "Root": {"allOf": [ref("Base")], "properties": fields, "required": list(fields)},
            "State": {"oneOf": [{"const": "up", "description": "Runs."}, {"const": "down"}]},
            "Tree": {"type": "object", "properties": {"children": {"type": "array", "items": ref("Tree")}}},
        }
        expected = [
            ("`id`", "`1` or `2`, optional", ""),
            ("`any`", "any", ""),
            ("`counts`", "map of object", ""),
            ("`counts.*.sum`", "integer", ""),
            ("`name`", "string or null", "A `Name`."),
            ("`state`", '`"up"` or `"down"` or null', 'State. `"up"`: Runs.'),
            ("`tree`", "[Tree](#tree-object)", ""),
        ]
        self.assertEqual(list(Schemas({"components": {"schemas": named}}).fields(ref("Root"))), expected)

    def test_each_event_of_a_stream_is_described(self):
        data = {"type": "object", "properties": {"packets": {"type": "integer"}}, "required": ["packets"]}
        event = {"description": "A gap.", "properties": {"event": {"const": "missed"}, "data": data}}
        schemas = Schemas({"components": {"schemas": {"Event": {"oneOf": [event]}}}})
        lines = http_api.body(schemas, "Response", {"text/event-stream": {"schema": {"$ref": "#/components/schemas/Event"}}})
        self.assertIn("Event `missed`: object. A gap.", lines)
        self.assertIn("| `packets` | integer |", lines)


class Book(unittest.TestCase):
    def test_links_lead_to_the_book_or_the_forge(self):
        page, readme = preprocessor.MANUAL / "start/a.md", preprocessor.MANUAL / "README.md"
        text = "[A](../README.md#a) [B](../../../helm/README.md#b)"
        self.assertEqual(preprocessor.adapt(text, page, {readme}, ""), "[A](../index.md#a) B (`helm/README.md` in the repository)")
        linked = preprocessor.adapt(text, page, {readme}, "https://forge.example")
        self.assertEqual(linked, "[A](../index.md#a) [B](https://forge.example/helm/README.md#b)")
