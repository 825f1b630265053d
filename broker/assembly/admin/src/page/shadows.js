// @ts-check
// Requests that shadow plugins would treat differently from the active plugins.

import { h } from "./dom.js";
import { table } from "./lists.js";
import { facts, icon, topicText } from "./parts.js";
import { clientLink } from "./rates.js";
import { count, joinNames, moment, shortened, since, some } from "./words.js";

/**
 * @typedef {{ client_id: string, user: string | null, action: string, topic: string | null, active: string, shadow: string,
 *   count: number, at: number }} Difference
 * @typedef {{ name: string, shadows: string, nodes: string[], since: number, compared: number, different: number,
 *   skipped: number, omitted: number, differences: Difference[] }} Shadow
 */

/** @param {Shadow} shadow */
export const shadowSection = ({ name, shadows, nodes, since: start, compared, different, skipped, omitted, differences }) =>
  h("section.review", { "data-id": name }, h("h2", `Shadow plugin ${name}`),
    h("p", `Compared with ${shadows}, without deciding, on ${joinNames(nodes)}, since ${moment(start)}`),
    facts([["Compared", count(compared)], ["Different", [icon(different ? "warn" : "pass"), count(different)]], ["Skipped", count(skipped)]]),
    differences.length > 0 && table(".access", ["Client", "Request", "Active → shadow", "Occurrences"], differences.map(row), ""),
    omitted > 0 && h("p", `Not listed: ${some(omitted, "request")}.`));

/** @param {Difference} difference */
const row = ({ client_id: id, user, action, topic, active, shadow, count: times, at }) => h("tr",
  h("td.topic", clientLink(id), user !== null && h("small", " user " + shortened(user))),
  h("td.topic", action, topic !== null && [" ", h("code", topicText(topic))]), h("td", active, " → ", h("b", shadow)),
  h("td.source", `${count(times)}, last ${since(at)} ago`));
