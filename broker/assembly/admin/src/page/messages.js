// Messages page: an MQTT client that subscribes, and a form for publishing.

import { fullTopic } from "./caller.js";
import { fill, h, throttled } from "./dom.js";
import { MAX_MESSAGES, connection, inbox } from "./inbox.js";
import { searchField } from "./lists.js";
import { heading, topicText, warning } from "./parts.js";
import { fromBytes, preview, rawButton } from "./payload.js";
import { publisher } from "./publisher.js";
import { clock, count, link, moment, shortened, withoutMiddle } from "./words.js";

/** HTML pattern of valid topic filters. */
const FILTER = "#|([^+#\\/]*|\\+)(\\/([^+#\\/]*|\\+))*(\\/#)?";
const TINTS = "ABCDEF";

/** Creates the label of a subscription. */
const badge = (id) => h("span.badge.tint-" + TINTS[(id - 1) % TINTS.length], id);

export function messages(signal) {
  const client = connection();
  const about = h("span"), notes = h("div.notes"), list = h("ol"), chips = h("ul.chips"), rejections = h("div.notes", { role: "alert" });
  const search = searchField("Find topic or payload", () => draw()), pause = h("button", { onclick: togglePause });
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
    const { received } = inbox, total = pausedMessages ? receivedBefore : received;
    fill(about, client.connected ? `MQTT client connected to ${client.url} as ${client.client_id}`
      : client.problem || "Connecting …");
    pause.textContent = pausedMessages ? `Resume (${count(received - receivedBefore)} new)` : "Pause";
    pause.disabled = !received;
    fill(chips, [...client.subscriptions].map(chip));
    fill(rejections, client.rejections.map(warning));
    fill(notes, client.lostAt > 0 && warning(`The connection was lost at ${moment(client.lostAt)}, so messages may be missing.`),
      total > MAX_MESSAGES && h("p", `Only the latest ${MAX_MESSAGES} of ${count(total)} messages are listed and searched.`));
    const found = (pausedMessages ?? inbox.messages).filter((one) => !search.text() || search.matches(one.topic, payloadOf(one).text));
    for (const one of found) if (!rows.has(one)) rows.set(one, row(one));
    fill(list, found.map((one) => rows.get(one)), !found.length && h("li.nothing",
      received ? `No message matches "${search.text()}".`
        : client.subscriptions.size ? "Waiting for messages."
          : "Subscribe to a topic filter to see messages. # matches all topics."));
  });
  const chip = ([filter, id]) => h("li", { "data-id": id }, badge(id), h("code", shortened(filter)),
    h("button", { "aria-label": "Unsubscribe from " + shortened(filter), onclick: () => client.unsubscribe(filter) }, "×"));
  function row(message) {
    const { number, topic, retain, qos, at, properties } = message, payload = payloadOf(message);
    const flags = [retain && "retained", qos > 0 && "QoS " + qos].filter(Boolean).join(", ");
    return h("li", { "data-id": number }, h("time", clock(at)), h("span.badges", properties.subscription_ids?.map(badge)),
      h("a", { href: link("topics", topic), "data-row": "" }, topicText(withoutMiddle(topic, 120))),
      h("span.value", preview(payload), flags && h("small", flags), rawButton(topic, () => payload)));
  }
  function submit(event) {
    event.preventDefault();
    client.subscribe(fullTopic(filter.value));
    filter.value = "";
  }
  inbox.changed = draw;
  signal.addEventListener("abort", () => { inbox.changed = () => {}; });
  draw();
  const filter = h("input", { name: "filter", placeholder: "water/#", "aria-label": "Topic filter", required: true,
    autocomplete: "off", pattern: FILTER, title: "+ matches one level, # at the end matches all remaining levels" });
  const panel = h("aside.panel", h("h2", "Subscriptions"), chips, rejections,
    h("form.add", { onsubmit: submit }, filter, h("button", "Subscribe")), publisher());
  // The panel comes first for the keyboard, because the list has two tab stops for each message and keeps growing.
  return { body: [heading("Messages", about, search.node, pause), h("div.split", panel, h("div.stream", notes, list))] };
}
