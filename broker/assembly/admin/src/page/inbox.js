// MQTT connection of the dashboard, with the received messages. The connection opens when a page first needs it, and
// stays open when the user leaves the page.

import { password } from "./api.js";
import { Client } from "./mqtt.js";

/** Maximum number of received messages that are kept. Older ones are removed. */
export const MAX_MESSAGES = 200;

export const inbox = {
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
      inbox.received++;
      inbox.messages.unshift({ ...packet, number: inbox.received, at: Date.now() });
      inbox.messages.length = Math.min(inbox.messages.length, MAX_MESSAGES);
      inbox.changed();
    },
  });
  return client;
}
