// Form for publishing messages.

import { h } from "./dom.js";
import { connection } from "./inbox.js";
import { NO_MATCHING_SUBSCRIBERS } from "./mqtt.js";
import { choice, notify } from "./parts.js";

const UNITS = { s: 1, m: 60, h: 3600, d: 86400 };

export function publisher(topic = "") {
  const field = (label, name, more) => h("label", h("span", label), h("input", { name, autocomplete: "off", ...more }));
  async function submit(event) {
    event.preventDefault();
    const { topic, payload, qos, retain, type, response, expiry } = Object.fromEntries(new FormData(event.target));
    const [, number, unit = "s"] = expiry.match(/^(\d+) ?([smhd])?/) ?? [];
    const code = await connection().publish({
      topic, payload: new TextEncoder().encode(payload), qos: +qos, retain: !!retain,
      properties: { content_type: type, response_topic: response, expiry_seconds: number && number * UNITS[unit] },
    });
    if (+qos) notify(`Published to ${topic}. ${code === NO_MATCHING_SUBSCRIBERS ? "No matching subscriptions." : ""}`);
    else notify(`Sent to ${topic}. At QoS 0, the broker sends no acknowledgement.`);
  }
  return h("form.publisher", { onsubmit: submit }, h("h2", "Publish"),
    field("Topic", "topic", { value: topic, required: true, pattern: "[^+#]+", title: "Topic name without + or #" }),
    h("label", h("span", "Payload"), h("textarea", { name: "payload", rows: "2" })),
    h("details", h("summary", "Properties"), field("Content type", "type"),
      field("Response topic", "response", { pattern: "[^+#]+" }),
      field("Expiry", "expiry",
        { placeholder: "5m", pattern: "\\d+ ?[smhd]?", title: "Number with the unit s, m, h or d" })),
    h("footer", "QoS", choice("QoS", "qos", ["0", "1", "2"]),
      h("label.check", h("input", { type: "checkbox", name: "retain" }), "Retain"), h("button.main", "Publish")));
}
