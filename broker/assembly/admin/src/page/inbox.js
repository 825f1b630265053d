// MQTT connection of the dashboard, with the received messages. The connection opens when a page first needs it, and
// stays open when the user leaves the page.

import { password } from "./api.js";
import { Client } from "./mqtt.js";

/** Maximum number of received messages that are kept. Older ones are removed. */
const MAX_MESSAGES = 200;
/** Labels for the dashboard's subscriptions. Each subscription needs its own letter, so there can be at most six. */
export const LETTERS = "ABCDEF";

export const inbox = {
  /** Current subscriptions: a topic filter and its label, as `{ filter, letter }`. */
  subscriptions: [],
  /** Received messages, newest first. */
  messages: [],
  received: 0,
  /** Called after messages, subscriptions or the connection have changed. The visible page sets this callback. */
  changed: () => {},
};

let client;

export function connection() {
  const url = new URL("mqtt", location.href.replace(/[?#].*/, ""));
  url.protocol = url.protocol === "https:" ? "wss:" : "ws:";
  // The client ID is empty, so that the broker assigns one.
  client ??= new Client(url.href, { client_id: "", user: "admin", password: password() }, {
    stateChanged: () => inbox.changed(),
    message(packet) {
      const letters = (packet.properties.subscription_ids ?? []).map((id) => LETTERS[id - 1]).sort();
      inbox.received++;
      inbox.messages.unshift({ ...packet, number: inbox.received, letters, at: Date.now() });
      inbox.messages.length = Math.min(inbox.messages.length, MAX_MESSAGES);
      inbox.changed();
    },
  });
  // The user may have entered another token after the client was created. The client uses it when it reconnects.
  client.password = password();
  return client;
}

/** Subscribes to a topic filter. Returns `false` if there are too many subscriptions. */
export async function subscribe(filter) {
  const letter = [...LETTERS].find((free) => !inbox.subscriptions.some((one) => one.letter === free));
  if (!letter || inbox.subscriptions.some((one) => one.filter === filter)) return !!letter;
  inbox.subscriptions.push({ filter, letter });
  inbox.changed();
  await connection().subscribe(filter, LETTERS.indexOf(letter) + 1);
  return true;
}

export async function unsubscribe(filter) {
  inbox.subscriptions = inbox.subscriptions.filter((one) => one.filter !== filter);
  inbox.changed();
  await connection().unsubscribe(filter);
}
