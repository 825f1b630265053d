// Explain page: checks whether a message would be delivered.

import { get, query } from "./api.js";
import { fill, h } from "./dom.js";
import { heading, icon } from "./parts.js";
import { joinNames, link, printableLines } from "./words.js";

export function explain(signal) {
  const field = (label, placeholder) => h("input", { "aria-label": label, placeholder, autocomplete: "off" });
  const client = field("Client ID", "client ID"), topic = field("Topic", "topic");
  const user = field("User name", "user (optional)"), requireName = () => { client.required = !user.value; };
  user.oninput = requireName;
  topic.required = true;
  const result = h("section.answer"), refusals = h("a", "Recently refused and dropped");
  const verb = h("select", { "aria-label": "Action" },
    h("option", { value: "publish" }, "publishes to"), h("option", { value: "receive" }, "receives from"));

  async function select(id = "", name = "", action = "publish", userName = "") {
    [client.value, topic.value, verb.value, user.value] = [id, name, action, userName];
    requireName();
    refusals.href = id ? "#refused" + query({ client: id }) : "#refused";
    result.hidden = !(id || userName) || !name;
    if (result.hidden) return (id || userName ? topic : client).focus({ preventScroll: true });
    const explanation = await get("explain" + query({ client: id || userName, user: userName, topic: name, action }), signal);
    const { steps, stops_at: stop, missing = [] } = explanation;
    fill(result, verdict(explanation), h("ol.steps", steps.map((step, i) => h("li", ...describeStep(step, i, stop)))),
      missing.length > 0 && h("p", icon("warn"), `No response from ${joinNames(missing)}. `, stop === 0
        ? "The client may have a session there, which this result does not include."
        : "Subscribers, queues and bridges there could not be checked."));
  }
  function verdict({ arrives, stops_at: stop, steps }) {
    const warning = steps.findLast((step) => step.warning), firstSentence = ({ text }) => text.split(/(?<=\.) /)[0];
    const [shape, words] = arrives && warning ? ["warn", "The message may be delayed or dropped. "
        + (warning.title === "Subscribers" ? "" : firstSentence(warning))]
      : arrives ? ["pass", "The message is delivered."]
      : stop === null ? ["warn", "The message is not delivered."]
      : ["bad", `Stopped at "${steps[stop].title}": ${firstSentence(steps[stop])}`];
    return h("h2", icon(shape), words);
  }
  function describeStep({ title, text, passed, warning, excerpt }, at, stop) {
    const reached = stop === null || at <= stop;
    const shape = !reached ? "away" : warning ? "warn" : passed ? "pass" : "bad";
    return [{ "data-passed": reached && passed }, icon(shape), h("h3", title), h("p", reached ? text : "Not reached."),
      reached && excerpt && h("pre", { "aria-label": excerpt.file }, lines(excerpt))];
  }
  const lines = ({ from, line, lines }) => lines.map((text, i) =>
    h(from + i === line ? "mark" : "span", new Text(String(from + i).padStart(4) + "  " + printableLines(text) + "\n")));
  function submit(event) {
    event.preventDefault();
    location.hash = link("explain", client.value, topic.value, verb.value, user.value);
  }

  return { select, body: [
    heading("Explain", "Check whether a message would be delivered"),
    h("form.question", { onsubmit: submit }, "If", client, "as", user, verb, topic, h("button.main", "Explain")),
    result,
    h("p", refusals),
  ] };
}
