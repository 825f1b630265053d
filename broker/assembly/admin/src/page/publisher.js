// Publishes messages and deletes retained ones. Both use the HTTP API, so that they appear in the audit trail.

import { action, run } from "./actions.js";
import { get, query } from "./api.js";
import { fullTopic, may } from "./caller.js";
import { h } from "./dom.js";
import { field, select, textInput } from "./forms.js";
import { choice, warning } from "./parts.js";
import { bytes, shortened, some } from "./words.js";

/** MQTT reason codes. */
const NO_MATCHING_SUBSCRIBERS = 0x10, FIRST_ERROR = 0x80;
const MAX_EXPIRY_SECONDS = 2 ** 32 - 1;

/** Returns a list with the form, which is empty if the caller may not publish. */
export function publisher(topic = "") {
  const expiry = textInput("expiry", { type: "number", min: 0, max: MAX_EXPIRY_SECONDS, required: false });
  const unit = select("unit", { 1: "seconds", 60: "minutes", 3600: "hours", 86400: "days" });
  unit.onchange = () => { expiry.max = Math.floor(MAX_EXPIRY_SECONDS / unit.value); };
  function submit(event) {
    event.preventDefault();
    const { topic, payload, qos, retain, type, response } = Object.fromEntries(new FormData(event.target));
    const body = { topic: fullTopic(topic), payload, qos: +qos, retain: !!retain, content_type: type || undefined,
      response_topic: response || undefined, expiry_seconds: expiry.value ? expiry.valueAsNumber * unit.value : undefined };
    return run(retain && !payload ? deletionByMessage(body)
      : { operation: "publish", label: "Publish", body, done: (result) => outcome(result, `Published to ${shortened(body.topic)}.`) });
  }
  return !may("publish") ? [] : [h("form.publisher", { onsubmit: submit }, h("h2", "Publish"),
    field("Topic", textInput("topic", { value: topic, pattern: "[^+#]+", title: "Topic name without + or #" })),
    field("Payload", h("textarea", { name: "payload", rows: "2" })),
    h("details", h("summary", "Properties"), field("Content type", textInput("type", { required: false })),
      field("Response topic", textInput("response", { pattern: "[^+#]+", required: false })), field("Expiry", expiry), field("Unit", unit)),
    h("footer", "QoS", choice("QoS", "qos", ["0", "1", "2"]), h("label.check", h("input", { type: "checkbox", name: "retain" }), "Retain"),
      h("button.main", { "data-operation": "publish" }, "Publish")),
    h("small", "Rules and filter plugins don't see this message."))];
}

/** Creates the button that deletes a retained message. Browsers remove `.` and `..` from paths, so these topics get a message. */
export const deleteRetained = (topic) => action(/^\.\.?$/.test(topic) ? deletionByMessage({ topic, qos: 1, retain: true })
  : { ...deletion(topic), operation: "delete_retained", parameters: { topic } });

const deletionByMessage = (body) => ({ ...deletion(body.topic), operation: "publish", body });

const deletion = (topic) => ({
  label: "Delete retained", target: topic, look: "danger",
  done: (result) => outcome(result, `${shortened(topic)} has no retained message now.`),
  async ask() {
    const { retained } = await get("topics/values" + query({ topic, limit: 1 }));
    return { effects: ["An empty retained message deletes the value of the topic. Current subscribers receive the empty message.",
      retained ? `1 retained message with ${bytes(retained.bytes)} is lost.` : "The topic has no retained message at present."] };
  },
});

/** Describes the result of publishing. */
function outcome({ reason_code: code, reason = "a queue has no room for it", dropped }, success) {
  if (code >= FIRST_ERROR) return [warning(`The broker rejected the message: ${reason}.`)];
  if (dropped) return `${success} It didn't reach ${some(dropped, "subscriber")}.`;
  return code === NO_MATCHING_SUBSCRIBERS ? success + " No matching subscriptions." : success;
}
