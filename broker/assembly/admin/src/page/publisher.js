// Form for publishing messages. It uses the HTTP API, so that they appear in the audit trail.

import { post } from "./api.js";
import { fullTopic } from "./caller.js";
import { h } from "./dom.js";
import { choice, notify } from "./parts.js";
import { RequestError } from "./words.js";

const UNITS = { s: 1, m: 60, h: 3600, d: 86400 };
/** MQTT reason codes. */
const NO_MATCHING_SUBSCRIBERS = 0x10, FIRST_ERROR = 0x80;

export function publisher(topic = "") {
  const field = (label, name, more) => h("label", h("span", label), h("input", { name, autocomplete: "off", ...more }));
  async function submit(event) {
    event.preventDefault();
    const { topic, payload, qos, retain, type, response, expiry } = Object.fromEntries(new FormData(event.target));
    const [, number, unit = "s"] = expiry.match(/^(\d+) ?([smhd])?/) ?? [];
    const { reason_code: code, reason = "a queue has no room for it" } = await post("publish", {
      topic: fullTopic(topic), payload, qos: +qos, retain: !!retain,
      content_type: type || undefined, response_topic: response || undefined, expiry_seconds: number && number * UNITS[unit],
    });
    if (code >= FIRST_ERROR) throw new RequestError("The broker rejected the message: " + reason);
    notify(`Published to ${fullTopic(topic)}. ${code === NO_MATCHING_SUBSCRIBERS ? "No matching subscriptions." : ""}`);
  }
  return h("form.publisher.operates", { onsubmit: submit }, h("h2", "Publish"),
    field("Topic", "topic", { value: topic, required: true, pattern: "[^+#]+", title: "Topic name without + or #" }),
    h("label", h("span", "Payload"), h("textarea", { name: "payload", rows: "2" })),
    h("details", h("summary", "Properties"), field("Content type", "type"),
      field("Response topic", "response", { pattern: "[^+#]+" }),
      field("Expiry", "expiry",
        { placeholder: "5m", pattern: "\\d+ ?[smhd]?", title: "Number with the unit s, m, h or d" })),
    h("footer", "QoS", choice("QoS", "qos", ["0", "1", "2"]),
      h("label.check", h("input", { type: "checkbox", name: "retain" }), "Retain"), h("button.main", "Publish")),
    h("small", "Rules and filter plugins don't see this message."));
}
