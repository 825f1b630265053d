// Cluster page: nodes with their state, and actions to add or drain nodes.

import { poll, get, post } from "./api.js";
import { fill, h } from "./dom.js";
import { live } from "./live.js";
import { map } from "./map.js";
import { confirmAction, bar, commands, facts, heading, icon, notify, showDialog } from "./parts.js";
import { bytes, count, isRunning, joinNames, outageStart, some, span, word } from "./words.js";

/**
 * Maximum number of cluster changes that a node may have left to apply. With more, it counts as lagging. Smaller
 * differences arise because nodes report at different times.
 */
const MAX_LAG = 1000;

export async function cluster(signal) {
  const top = h("section"), cards = h("section.nodes"), config = await get("config", signal);
  let outages = [];
  await poll(signal, 2, () => "history", (history) => { outages = history.outages; })();
  const update = poll(signal, 2, () => "nodes", (answer) => {
    top.className = answer.cluster ? "together" : "alone";
    fill(top, answer.cluster ? clusterSummary(answer) : singleBroker(answer.nodes[0], config));
    const instancesLast = answer.nodes.toSorted((one, other) => !!one.failover_instance - !!other.failover_instance);
    fill(cards, instancesLast.map((node) => card(node, answer, outages, update)));
  });
  await update();
  return { body: [top, cards] };
}

function clusterSummary(answer) {
  const { cluster } = answer, nodes = answer.nodes.filter((node) => !node.failover_instance);
  return [h("div", heading("Cluster", summary(nodes, cluster)), facts([
    ["Leader", cluster.leader ?? "none"], ["Term", count(cluster.term)],
    ["Voters", count(cluster.voters)],
  ]), h("button", { onclick: addNode }, "Add a node …")), nodes.length > 1 && map(nodes)];
}

function summary(nodes, cluster) {
  const lost = nodes.filter((node) => !isRunning(node));
  const running = `${nodes.length - lost.length} of ${some(nodes.length, "node")} running.`;
  const tolerated = Math.floor((cluster.voters - 1) / 2);
  if (!cluster.leader) return `${running} No leader: an election is pending, or a majority of the voters is unreachable.`;
  if (lost.length) return `${running} ${joinNames(lost.map(({ name, status }) => `${name} is ${status}`))}.`;
  if (nodes.length === 1) return "One node. Three nodes tolerate one failure.";
  const differences = live.overview.attention.filter(({ kind }) => kind === "cluster_files");
  if (differences.length) return [running, " ", icon("warn"), h("a", { href: "#overview" }, "Their settings or files differ"), "."];
  const all = nodes.length === 2 ? "Both" : "All " + word(nodes.length).toLowerCase();
  const then = tolerated ? `The cluster tolerates ${some(tolerated, "failure")}.` : "Three nodes tolerate one failure.";
  return `${all} nodes are in sync. ${then}`;
}

/**
 * Shows how to turn a single broker into a cluster. `options` select this broker's data directory, and `start` is the
 * command that starts it.
 */
const singleBroker = ({ name }, { options, start }) => [
  heading("Cluster", `${name} is not in a cluster.`),
  h("p", "A cluster of three nodes tolerates one failure. To make this broker its first node, stop the broker and ",
    "initialize the cluster in its data directory. Existing data is kept:"),
  commands("dunlin cluster init " + options, start),
  h("p", "The first command prints a join token. Use it on another machine to add a node:"),
  commands(`DUNLIN__CLUSTER__TOKEN="$TOKEN" dunlin serve --join ${name}:7883`),
];

/** Creates a join token and shows the command that adds a node. */
async function addNode() {
  const [{ token }, { nodes }] = await Promise.all([post("cluster/token"), get("cluster")]);
  const [address] = nodes.find((node) => node.this).addresses;
  showDialog("Add a node", h("p", "Run this command on another machine with an empty data directory. ",
    "The token is valid for one node and one day."),
    commands(`DUNLIN__CLUSTER__TOKEN=${token} dunlin serve --join ${address}`));
}

/**
 * Shows the state of a node with its actions. The second argument is the response to `GET nodes`. `changed` is called
 * after the user has drained or resumed the node.
 */
function card(node, { nodes, cluster }, outages, changed) {
  const index = cluster?.index, failed = nameOf(node.failed_node_id, nodes), parent = nameOf(node.parent_id, nodes);
  const since = isRunning(node) ? "" : outageStart(outages, node.name);
  const reason = isRunning(node) && node.unready_reason ? ` (${node.unready_reason})` : "";
  const about = [node.status + since + reason, node.state === "short" && !reason && "low on disk space or memory",
    !node.failover_instance && node.role !== "alone" && node.role, node.zone && "zone " + node.zone,
    node.version && "version " + node.version].filter(Boolean).join(", ");
  const wrong = node.error && h("p", icon("bad"), node.error);
  const head = [{ "data-id": node.name }, h("h2", failed ? [`Replica of ${failed} `, h("span", "on " + parent)] : node.name),
    h("p", about), wrong,
    failed && h("p", `${parent} runs this failover instance to serve the persistent sessions of ${failed} until it returns.`)];
  if (node.state === "away") {
    if (node.failover_instance) return h("article", head);
    return h("article", head, h("p", describeSessions(node, nodes), ` If ${node.name} is lost permanently, remove it:`),
      commands("dunlin cluster remove " + node.name));
  }
  const behind = index - node.applied, waiting = node.waiting_for.filter(({ messages }) => messages > 0);
  const [verb, act] = node.state === "draining" ? ["Resume", resume] : ["Drain …", drain];
  return h("article", head, facts([
    ["CPU", [Math.round(node.cpu_percent) + " %", bar(node.cpu_percent / 100)]],
    ["Memory", [bytes(node.memory_bytes), bar(node.memory_bytes / node.memory_limit_bytes)]],
    ["Clients", count(node.clients)], ["Sessions", count(node.sessions)],
    ["Metadata", index && (behind > MAX_LAG ? [icon("warn"), count(behind) + " changes behind"]
      : [icon("pass"), "Up to date"])],
    ["Uptime", span(node.uptime_seconds)],
    ["Replica", node.role === "alone" ? null : node.copy ? "on " + node.copy : [icon("warn"), "none yet"]],
  ]), waiting.map((queue) => h("p", icon("warn"),
    `${some(queue.messages, "message")} queued for ${queue.node}.`)),
  node.role !== "alone" && h("button", { "data-row": "", onclick: () => act(node, changed) }, verb));
}

/** @type {(id: string | undefined, nodes: {id: string, name: string}[]) => string | undefined} */
const nameOf = (id, nodes) => id && nodes.find((node) => node.id === id)?.name;

/** Describes what happens to the persistent sessions of a failed node. */
function describeSessions({ id }, nodes) {
  const instance = nodes.find((node) => node.failed_node_id === id && node.status === "ready");
  const parent = nameOf(instance?.parent_id, nodes);
  return parent ? `The replica on ${parent} serves its persistent sessions.`
    : "Other nodes queue messages for its persistent sessions until it returns or a replica takes over.";
}

const drain = ({ name, clients, role }, changed) => confirmAction(`Drain ${name}?`, [
  `The node gradually disconnects its ${some(clients, "client")}, which can then connect to other nodes.`,
  "Clients that know only the address of this node stay offline until you resume it.",
  "Sessions stay on this node. The other nodes relay their traffic while it runs.",
  role === "leader" && "Another node becomes leader first.",
  "The node accepts no clients until you resume it or it restarts.",
], "Drain", async () => {
  await post(`nodes/${encodeURIComponent(name)}/drain`);
  notify(`${name} is draining.`);
  await changed();
});

async function resume({ name }, changed) {
  await post(`nodes/${encodeURIComponent(name)}/resume`);
  notify(`${name} accepts clients again.`);
  await changed();
}
