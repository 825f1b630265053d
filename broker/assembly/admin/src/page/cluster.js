// Cluster page: nodes with their state, and actions to add or drain nodes.

import { action } from "./actions.js";
import { get } from "./api.js";
import { h } from "./dom.js";
import { live } from "./live.js";
import { view } from "./loading.js";
import { map } from "./map.js";
import { bar, commands, facts, heading, icon } from "./parts.js";
import { bytes, count, isRunning, joinNames, outageStart, some, span, word } from "./words.js";

/** Returns whether the broker reports a problem of this kind, about one node or any. */
const hasProblem = (wanted, name) => live.overview.attention.some(({ kind, subject }) => kind === wanted && (!name || subject === name));

export function cluster(signal) {
  let config;
  async function fetch(question, ended) {
    const answer = await get(question, ended);
    if (!answer.cluster) config ??= await get("config", ended);
    const outages = answer.nodes.every(isRunning) ? [] : (await get("history", ended)).outages;
    return { ...answer, outages };
  }
  function show(answer) {
    const instancesLast = answer.nodes.toSorted((one, other) => !!one.failover_instance - !!other.failover_instance);
    return [answer.cluster ? clusterSummary(answer) : singleBroker(answer.nodes[0], config),
      h("section.nodes", instancesLast.map((node) => card(node, answer)))];
  }
  return { body: [heading("Cluster", "Nodes and their load"), view(signal, { question: () => "nodes", seconds: 2, fetch, show }).node] };
}

function clusterSummary(answer) {
  const { cluster } = answer, nodes = answer.nodes.filter((node) => !node.failover_instance);
  return h("section.together", h("div", h("h2", summary(nodes, cluster)), facts([
    ["Leader", cluster.leader ?? "none"], ["Term", count(cluster.term)],
    ["Voters", count(cluster.voters)],
  ]), addNode()), nodes.length > 1 && map(nodes));
}

function summary(nodes, cluster) {
  const lost = nodes.filter((node) => !isRunning(node));
  const running = `${nodes.length - lost.length} of ${some(nodes.length, "node")} running.`;
  const tolerated = Math.floor((cluster.voters - 1) / 2);
  if (!cluster.leader) return `${running} No leader: an election is pending, or a majority of the voters is unreachable.`;
  if (lost.length) return `${running} ${joinNames(lost.map(({ name, status }) => `${name} is ${status}`))}.`;
  if (nodes.length === 1) return "One node. Three nodes tolerate one failure.";
  if (hasProblem("node_lagging")) return running;
  if (hasProblem("cluster_files")) return [running, " ", icon("warn"), h("a", { href: "#overview" }, "Their settings or files differ.")];
  const all = nodes.length === 2 ? "Both" : "All " + word(nodes.length).toLowerCase();
  const then = tolerated ? `The cluster tolerates ${some(tolerated, "failure")}.` : "Three nodes tolerate one failure.";
  return `${all} nodes are in sync. ${then}`;
}

/**
 * Shows how to turn a single broker into a cluster. `options` select this broker's data directory, and `start` is the
 * command that starts it.
 */
const singleBroker = ({ name }, { options, start }) => h("section.alone",
  h("h2", `${name} is not in a cluster.`),
  h("p", "A cluster of three nodes tolerates one failure. To make this broker its first node, stop the broker and ",
    "initialize the cluster in its data directory. Existing data is kept:"),
  commands("dunlin cluster init " + options, start),
  h("p", "The first command prints a join token. Use it on another machine to add a node:"),
  commands(`DUNLIN__CLUSTER__TOKEN="$TOKEN" dunlin serve --join ${name}:7883`));

const addNode = () => action({
  operation: "create_join_token", label: "Add a node",
  async ask() {
    const [address] = (await get("cluster")).nodes.find((node) => node.this).addresses;
    return { effects: ["Creates a token that is valid for one node and one day."], verb: "Create token",
      send: async ({ call }) => ({ ...await call(), address }) };
  },
  done: ({ token, address }) => [h("p", "Run this command on another machine with an empty data directory:"),
    commands(`DUNLIN__CLUSTER__TOKEN=${token} dunlin serve --join ${address}`)],
});

/** Shows the state of a node with its actions. */
function card(node, { nodes, cluster, outages }) {
  const failed = nameOf(node.failed_node_id, nodes), parent = nameOf(node.parent_id, nodes);
  const since = isRunning(node) ? "" : outageStart(outages, node.name);
  const reason = isRunning(node) && node.unready_reason ? ` (${node.unready_reason})` : "";
  const about = [node.status + since + reason, node.state === "short" && !reason && "low on disk space or memory",
    !node.failover_instance && node.role !== "alone" && node.role, node.zone && "zone " + node.zone,
    node.version && "version " + node.version].filter(Boolean).join(", ");
  const head = [{ "data-id": node.name }, h("h2", failed ? [`Replica of ${failed} `, h("span", "on " + parent)] : node.name),
    h("p", about), node.error && h("p", icon("bad"), node.error),
    failed && h("p", `${parent} runs this failover instance to serve the persistent sessions of ${failed} until it returns.`)];
  if (node.state === "away") {
    if (node.failover_instance) return h("article", head);
    return h("article", head, h("p", describeSessions(node, nodes), ` If ${node.name} is lost permanently, remove it:`),
      commands("dunlin cluster remove " + node.name));
  }
  const waiting = node.waiting_for.filter(({ messages }) => messages > 0);
  return h("article", head, facts([
    ["CPU", [Math.round(node.cpu_percent) + " %", bar(node.cpu_percent / 100)]],
    ["Memory", [bytes(node.memory_bytes), bar(node.memory_bytes / node.memory_limit_bytes)]],
    ["Clients", count(node.clients)], ["Sessions", count(node.sessions)],
    ["Metadata", cluster && (hasProblem("node_lagging", node.name) ? [icon("warn"), "Lagging"] : [icon("pass"), "Up to date"])],
    ["Uptime", span(node.uptime_seconds)],
    ["Replicas", node.role === "alone" ? null : node.copy ? "on " + joinNames(node.replicas ?? [node.copy]) : [icon("warn"), "none yet"]],
  ]), waiting.map((queue) => h("p", icon("warn"),
    `${some(queue.messages, "message")} queued for ${queue.node}.`)),
  node.role !== "alone" && (node.state === "draining" ? resume(node) : drain(node)));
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

const drain = ({ name, clients, role }) => action({
  operation: "drain_node", label: "Drain", target: name, parameters: { node: name }, done: () => `${name} is draining.`,
  ask: () => ({ effects: [
    `The node gradually disconnects its ${some(clients, "client")}, which can then connect to other nodes.`,
    "Clients that know only the address of this node stay offline until you resume it.",
    "Sessions stay on this node. The other nodes relay their traffic while it runs.",
    role === "leader" && "Another node becomes leader first.",
    "The node accepts no clients until you resume it or it restarts.",
  ] }),
});

const resume = ({ name }) => action({
  operation: "resume_node", label: "Resume", target: name, parameters: { node: name }, done: () => `${name} accepts clients again.`,
});
