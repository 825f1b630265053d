// Explain page: checks whether a message would be delivered. Topics in links have their mount point, unlike typed ones.

import { query } from "./api.js";
import { h } from "./dom.js";
import { textInput } from "./forms.js";
import { view } from "./loading.js";
import { heading, icon } from "./parts.js";
import { link, printableLines } from "./words.js";

export function explain(signal) {
  const input = (label, placeholder, required) => textInput(label, { "aria-label": label, placeholder, required });
  const client = input("Client ID", "client ID"), topic = input("Topic", "topic", true), user = input("User name", "user (optional)");
  const verb = h("select", { "aria-label": "Action" },
    h("option", { value: "publish" }, "publishes to"), h("option", { value: "receive" }, "receives from"));
  const refusals = h("a", "Recently refused and dropped");
  let asked = {};
  const result = view(signal, { question: () => asked.client && asked.topic && "explain" + query(asked), show });

  function select(id = "", name = "", action = "publish", userName = "", typed = "") {
    [client.value, topic.value, verb.value, user.value] = [id, name, action, userName];
    refusals.href = "#refused" + query({ client: id });
    asked = { client: id || userName, user: userName, topic: name, action, mounted: !typed };
    if (!asked.client || !name) (asked.client ? topic : client).focus({ preventScroll: true });
    return result.update();
  }
  function submit(event) {
    event.preventDefault();
    const before = location.hash, isLinked = asked.mounted && topic.value === asked.topic;
    location.hash = link("explain", client.value, topic.value, verb.value, user.value, isLinked ? "" : "typed");
    // The answer to the same question may have changed.
    if (location.hash === before) result.update();
  }

  return { select, body: [heading("Explain", "Check whether a message would be delivered"),
    h("form.question", { onsubmit: submit }, "If", client, "as", user, verb, topic, h("button.main", "Explain")),
    result.node, h("p", refusals)] };
}

const show = ({ steps, stops_at: stop }) => [verdict(steps, steps[stop]),
  h("ol.steps", steps.map((step, at) => (stop === null || at <= stop ? reached(step) : unreached(step))))];

function verdict(steps, stop) {
  const warning = steps.findLast((step) => step.warning), firstSentence = ({ text }) => text.split(/(?<=\.) /)[0];
  if (stop) return h("h2", icon("bad"), `Stopped at "${stop.title}": ${firstSentence(stop)}`);
  if (!warning) return h("h2", icon("pass"), "The message is delivered.");
  return h("h2", icon("warn"), "The message may be delayed or dropped. ", warning.title !== "Subscribers" && firstSentence(warning));
}

const unreached = ({ title }) => h("li", icon("away"), h("h3", title), h("p", "Not reached."));
const reached = ({ title, text, passed, warning, excerpt }) => h("li", { "data-passed": passed },
  icon(warning ? "warn" : passed ? "pass" : "bad"), h("h3", title), h("p", text),
  excerpt && h("pre", { "aria-label": excerpt.file }, lines(excerpt)));
const lines = ({ from, line, lines }) => lines.map((text, i) =>
  h(from + i === line ? "mark" : "span", new Text(String(from + i).padStart(4) + "  " + printableLines(text) + "\n")));
