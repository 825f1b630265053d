// @ts-check
// Dialogs that change the managed settings. Each shows the differences first, and then the result on each node.

import { action, run } from "./actions.js";
import { fill, h } from "./dom.js";
import { errorLines, field, readBase64, select, textArea } from "./forms.js";
import { notesOn, reloadViews } from "./loading.js";
import { icon, warning, withCode } from "./parts.js";
import { RequestError } from "./words.js";

/**
 * @typedef {{ key: string, managed: boolean, origin: string, ignored: boolean, value: any, toml: string,
 *   rules?: import("./rule-editor.js").Rule[] }} SettingsObject
 */
/** @typedef {{ version: number, objects: SettingsObject[], read_only: string | null }} Settings */
/** @typedef {{ node: string, state: string, error?: string | null, ignored?: string[], pending_restart?: string[], notes?: string[] }} NodeResult */
/** @typedef {{ version: number, changes: string[], warnings: string[], nodes: NodeResult[], confirm?: string, catalog_digest?: string }} Changed */

const MAX_UPLOAD_BYTES = 32 << 20;
/** Icon and label for each state of a node. @type {Record<string, string[]>} */
const STATES = {
  applied: ["pass", "Applied"], valid: ["pass", "Valid"], reloaded: ["pass", "Reloaded"], pending: ["warn", "Not applied yet"],
  failed: ["bad", "Failed"], unreachable: ["warn", "No response"],
};
/** @type {Record<string, string>} */
const EXAMPLES = {
  Tenant: '[[tenants]]\nname = "acme"\nmax_connections = 1000\n',
  Limit: "[limits]\nconnections = 10000\n",
  Webhook: '[[webhooks]]\nname = "pager"\nurl = "https://pager.example.org/mqtt"\ntopics = ["alerts/#"]\n',
  Bridge: '[[bridges]]\nname = "cloud"\naddresses = ["mqtt.example.org:1883"]\ntopics = [{ filter = "up/#" }]\n',
  Plugin: '[[plugins]]\nname = "auth"\npath = ""\n',
  "Admin token": '[[admin.tokens]]\nname = "grafana"\nrole = "read"\ntoken = ""\n',
  Other: "",
};

/** Explains why nobody can change the managed settings, if so. @param {Settings} settings */
export const obstacle = ({ read_only: reason }) => reason && warning(`Read-only: ${reason}.`);

/** @param {SettingsObject} object */
export const owner = ({ managed, origin, ignored }) => (!managed ? `Read-only, from ${origin}`
  : ignored ? [icon("warn"), "Managed, but this node's configuration overrides or disables it"] : "Managed");

/** Lists texts of the form `key: old -> new`. @param {string[]} changes */
export const differences = (changes) => h("ul.differences", changes.map((text) => {
  const [, key, values] = text.match(/^(.+?): (.*)$/s) ?? [], parts = values?.split(" -> ") ?? [];
  // A value can contain an arrow itself.
  if (parts.length !== 2) return h("li", text);
  const [old, next] = parts;
  return h("li", key, ": ", old !== "not set" && [h("del", old), " → "], next === "not set" ? next : h("ins", next));
}));

/** @param {NodeResult[]} nodes */
export const nodeResults = (nodes) => h("ul.results", nodes.map(({ node, state, error, ignored = [], pending_restart: pending = [], notes = [] }) => {
  const [shape, label] = STATES[state] ?? ["warn", state];
  return h("li", h("div", icon(shape), h("b", node), " ", label), error && errorLines(error),
    ignored.length > 0 && h("p", icon("warn"), `The node's configuration overrides or disables ${ignored.join(", ")}`),
    notes.length > 0 && differences(notes), pending.length > 0 && [h("p", icon("warn"), "Needs a restart:"), differences(pending)]);
}));

/** Returns the common part of the actions that change these settings. The broker keeps later changes. @param {Settings} settings */
export const changing = ({ version, read_only: reason }, isManaged = true) => ({
  isPossible: isManaged && !reason, body: { base_version: version },
  done: (/** @type {Changed} */ { version, changes, nodes }) =>
    (changes.length ? [h("p", `Saved as version ${version}.`), nodeResults(nodes)] : "The settings have this change already."),
});

/**
 * Returns a dialog that checks a change with a dry run, and applies it once the user has seen the differences. A change
 * without `fields` is checked at once. One that `isPinned` fails if the settings get another version after the check.
 * @param {{ effects?: string[], fields?: unknown[], read?: () => object, isPinned?: boolean }} change
 * @returns {import("./actions.js").Question}
 */
export function reviewed({ effects, fields, read = () => ({}), isPinned }) {
  const review = h("section.review", { role: "status" }), content = h("div.fields", fields, review);
  /** Request whose differences are on the screen, as JSON, with the parameters that accept them. */
  let shown = { text: "", parameters: {} };

  /** @param {import("./actions.js").Step} step */
  async function send({ call, setVerb }) {
    /** @param {unknown} [parts] */
    function show(parts, text = "", parameters = {}) {
      shown = { text, parameters };
      setVerb(text ? "Apply" : "Review");
      fill(review, parts);
    }
    // An error stays visible while the user corrects it.
    content.oninput = () => shown.text && show();
    const body = read(), text = JSON.stringify(body), isReviewed = text === shown.text;
    fill(review, h("p", isReviewed ? "Applying …" : "Checking …"));
    try {
      /** @type {Changed} */
      const result = await call({ body, parameters: isReviewed ? shown.parameters : { dry_run: true } });
      if (isReviewed) return result;
      const { version, changes, nodes, confirm, catalog_digest: digest } = result;
      if (changes.length) show([h("h3", "Differences"), differences(changes), notesOn(result), nodeResults(nodes)],
        text, { confirm, catalog_digest: digest, version: isPinned && version });
      else show([h("p", "No differences."), notesOn(result)]);
    } catch (error) {
      if (!(error instanceof RequestError) || error.status === 401 || !review.isConnected) throw error;
      show(errorLines(error.message));
      reloadViews();
    }
    return null;
  }
  return { effects, fields: [content], isWide: true, verb: "Review", startsAtOnce: !fields, send };
}

/** Offers to edit and to delete a value. @param {string} key @param {Omit<import("./actions.js").Action, "operation" | "label">} edit */
export const editAndDelete = (key, edit) => [
  action({ ...edit, operation: "update_settings", label: "Edit" }),
  action({ ...edit, operation: "update_settings", label: "Delete", look: "danger", ask: () => reviewed({ read: () => ({ unset: [key] }) }) }),
];

/** Offers to add objects as TOML. The broker refuses a name that exists. @param {Settings} settings @param {string} label */
export const addObjects = (settings, label) => action({
  ...changing(settings), operation: "update_settings", label, look: "main", body: { only_new: true }, ask: () => tomlEditor(),
});

/** Returns a dialog that edits an object. Without its `text`, it offers examples. @param {string} [text] */
export function tomlEditor(text) {
  const toml = textArea("toml", text ?? EXAMPLES.Tenant, { rows: 10, required: true });
  const example = select("example", Object.fromEntries(Object.keys(EXAMPLES).map((name) => [name, name])));
  example.onchange = () => { toml.value = EXAMPLES[example.value]; };
  return reviewed({ read: () => ({ toml: toml.value }), fields: [!text && field("Example", example), field("TOML", toml),
    text && h("small", withCode("`(secret)` keeps a stored secret.")), uploadField(toml)] });
}

/** Creates a field that uploads a file, and inserts its name at the cursor. @param {HTMLTextAreaElement} toml */
function uploadField(toml) {
  const input = /** @type {HTMLInputElement} */ (h("input", { type: "file" })), state = h("p", { role: "status" });
  /** @param {File} file */
  async function upload(file) {
    if (file.size > MAX_UPLOAD_BYTES) throw new Error("The file is larger than 32 MiB.");
    fill(state, "Uploading …");
    await run({ operation: "upload_file", label: "Upload", target: file.name, body: { content_base64: await readBase64(file) }, done });
  }
  /** @param {{ path: string }} uploaded */
  function done({ path }) {
    toml.setRangeText(path);
    toml.dispatchEvent(new Event("input", { bubbles: true }));
    fill(state, "Uploaded as ", h("code", path));
    return "The file was uploaded.";
  }
  input.onchange = () => input.files?.[0] && upload(input.files[0]).catch((error) => fill(state, icon("bad"), error.message));
  return [field("Upload a plugin or certificate, and insert its path at the cursor", input), state];
}
