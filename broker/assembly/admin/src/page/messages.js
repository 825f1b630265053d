// Messages page: an MQTT client that subscribes, and a form for publishing.

import { fullTopic } from "./caller.js";
import { fill, h, throttled } from "./dom.js";
import { connection, inbox, subscribe, unsubscribe } from "./inbox.js";
import { heading, notify, search, topicText } from "./parts.js";
import { fromBytes, preview, rawButton } from "./payload.js";
import { publisher } from "./publisher.js";
import { clock, count, link } from "./words.js";

/** HTML pattern of valid topic filters. */
const FILTER = "#|([^+#\\/]*|\\+)(\\/([^+#\\/]*|\\+))*(\\/#)?";

export function messages(signal) {
  const client = connection();
  const about = h("span"), stream = h("ol.stream"), chips = h("ul.chips");
  const text = search("Find in messages", () => draw()), pause = h("button", { onclick: togglePause });
  const badge = (letter) => h("span.badge.tint-" + letter, letter);
  /** Messages shown while the list is paused (otherwise null), and the number of messages received before the pause. */
  let pausedMessages = null, receivedBefore = 0;
  /** List rows by message. Messages never change, so their rows are reused. */
  const rows = new WeakMap();
  /** Decoded payloads by message. */
  const payloads = new WeakMap();
  const payloadOf = (message) => payloads.get(message) ?? payloads.set(message, fromBytes(message.payload)).get(message);

  function togglePause() {
    [pausedMessages, receivedBefore] = [pausedMessages ? null : [...inbox.messages], inbox.received];
    draw();
  }
  const draw = throttled(() => {
    const { subscriptions, received } = inbox, searchText = text.value;
    fill(about, client.connected ? `MQTT client connected to ${client.url} as ${client.client_id}`
      : client.problem || "Connecting …");
    pause.textContent = pausedMessages ? `Resume (${count(received - receivedBefore)} new)` : "Pause";
    pause.disabled = !received;
    fill(chips, subscriptions.map(chip));
    const found = (pausedMessages ?? inbox.messages).filter((one) =>
      !searchText || one.topic.includes(searchText) || payloadOf(one).text?.includes(searchText));
    for (const one of found) if (!rows.has(one)) rows.set(one, row(one));
    fill(stream, found.map((one) => rows.get(one)), !found.length && h("li.nothing",
      received ? `No message matches "${searchText}".`
        : subscriptions.length ? "Waiting for messages."
          : "Subscribe to a topic filter to see messages. # matches all topics."));
  });
  const chip = ({ filter, letter }) => h("li", { "data-id": filter }, badge(letter), h("code", filter),
    h("button", { "aria-label": "Unsubscribe from " + filter, onclick: () => unsubscribe(filter) }, "×"));
  function row(message) {
    const { number, topic, retain, qos, at, letters } = message, payload = payloadOf(message);
    const notes = [retain && "retained", qos > 0 && "QoS " + qos].filter(Boolean).join(", ");
    return h("li", { "data-id": number }, h("time", clock(at)), h("span.badges", letters.map(badge)),
      h("a", { href: link("topics", topic), "data-row": "" }, topicText(topic)),
      h("span.value", preview(payload), notes && h("small", notes), rawButton(topic, () => payload)));
  }
  async function submit(event) {
    event.preventDefault();
    const field = event.target.elements.filter, filter = fullTopic(field.value);
    field.value = "";
    if (!await subscribe(filter)) notify("The maximum is six subscriptions.");
  }
  inbox.changed = draw;
  signal.addEventListener("abort", () => { inbox.changed = () => {}; });
  draw();
  const filter = h("input", { name: "filter", placeholder: "water/#", "aria-label": "Topic filter", required: true,
    autocomplete: "off", pattern: FILTER, title: "+ matches one level, # at the end matches all remaining levels" });
  const panel = h("aside.panel", h("h2", "Subscriptions"), chips,
    h("form.add", { onsubmit: submit }, filter, h("button", "Subscribe")), publisher());
  // The panel comes first for the keyboard, because the list has two tab stops for each message and keeps growing.
  return { body: [heading("Messages", about, text, pause), h("div.split", panel, stream)] };
}
