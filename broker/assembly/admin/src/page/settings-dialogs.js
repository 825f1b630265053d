// @ts-check
// Dialogs that change the managed settings. Each shows the differences first, and then the result on each node.

import { post, query } from "./api.js";
import { fill, h } from "./dom.js";
import { errorLines, field, formDialog, select, textArea } from "./forms.js";
import { icon, showDialog, withCode } from "./parts.js";
import { RequestError } from "./words.js";

/** @typedef {{ key: string, managed: boolean, origin: string, ignored: boolean, value: any, toml: string }} SettingsObject */
/** @typedef {{ version: number, objects: SettingsObject[], read_only: string | null }} Settings */
/** @typedef {{ node: string, state: string, error?: string | null, ignored?: string[], pending_restart?: string[], notes?: string[] }} NodeResult */
/** @typedef {{ version: number, changes: string[], warnings: string[], nodes: NodeResult[], confirm?: string, catalog_digest?: string }} Changed */
/**
 * The page that opens a dialog.
 * @typedef {{ settings: () => Settings, refresh: () => Promise<unknown> }} Editor
 */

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

/** Explains why the user can't change the managed settings, if so. @param {Settings} settings @param {string} role */
export const obstacle = ({ read_only: reason }, role) =>
  (reason ? `Read-only: ${reason}.` : role !== "admin" && `Changes need the role admin. Your token has the role ${role}.`);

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

/**
 * Shows a dialog that checks a change with a dry run, and applies it once the user has seen the differences. A change
 * without `fields` is checked at once.
 * @param {Editor} editor
 * @param {{ title: string, note?: string, fields?: unknown[], path?: string, request: (base: Settings) => object }} change
 */
export function changeDialog(editor, { title, note, fields, path = "settings", request }) {
  const review = h("section.review", { role: "status" });
  let base = editor.settings();
  /** Request whose differences are on the screen, as JSON. */
  let reviewed = "";
  /** Code that accepts the effects on the screen, such as deleted messages. */
  let code = "";
  /** State of the queues, streams and rules with which the differences on the screen were computed. */
  let digest = "";

  /** @param {unknown} [content] */
  function showReview(content, accepted = "") {
    reviewed = accepted;
    button.textContent = accepted ? "Apply" : "Review";
    fill(review, content);
  }
  async function attempt() {
    const body = request(base), text = JSON.stringify(body), isDryRun = text !== reviewed;
    fill(review, h("p", isDryRun ? "Checking …" : "Applying …"));
    if (isDryRun) digest = "";
    /** @type {Changed} */
    const result = await post(path + query({ version: String(base.version), catalog_digest: digest, dry_run: isDryRun, confirm: code }), body);
    code = result.confirm ?? "";
    digest = result.catalog_digest ?? "";
    const outcome = [result.warnings.map((warning) => h("p", icon("warn"), withCode(warning))), nodeResults(result.nodes)];
    if (!isDryRun) return () => showDialog(`Saved as version ${result.version}`, outcome);
    if (result.changes.length) showReview([h("h3", "Differences"), differences(result.changes), outcome], text);
    else showReview(h("p", "No differences."));
    return null;
  }
  /** @param {unknown} error */
  async function refused(error) {
    showReview();
    if (!(error instanceof RequestError) || !form.isConnected) throw error;
    if (error.status === 409) await editor.refresh();
    const isOutdated = error.status === 409 && editor.settings().version !== base.version;
    if (isOutdated) base = editor.settings();
    showReview(isOutdated ? h("p.error", icon("warn"), "Someone else has changed the settings. Review your change again.")
      : errorLines(error.message));
    return null;
  }
  const { form, button } = formDialog({ title, verb: "Review", isWide: true, refresh: editor.refresh,
    content: [note && h("p", note), fields, review], send: () => attempt().catch(refused) });
  // An error stays visible while the user corrects it.
  form.addEventListener("input", () => reviewed && showReview());
  if (!fields) form.requestSubmit();
}

/** Adds objects as TOML, or edits one. @param {Editor} editor @param {SettingsObject} [object] */
export function editObject(editor, object) {
  const toml = textArea("toml", object?.toml ?? EXAMPLES.Tenant, { rows: 10, required: true });
  const example = select("example", Object.fromEntries(Object.keys(EXAMPLES).map((name) => [name, name])));
  example.onchange = () => { toml.value = EXAMPLES[example.value]; };
  changeDialog(editor, {
    title: object ? `Edit ${object.key}` : "Add settings", request: () => ({ toml: toml.value }),
    fields: [!object && field("Example", example), field("TOML", toml),
      h("small", withCode("Each object replaces the one with the same name. `(secret)` keeps a stored secret.")), uploadField(toml)],
  });
}

/** @param {Editor} editor @param {string} key */
export const deleteObject = (editor, key) => changeDialog(editor, { title: `Delete ${key}?`, request: () => ({ unset: [key] }) });

/** @param {Editor} editor @param {number} to */
export const rollBack = (editor, to) => changeDialog(editor, {
  title: `Roll back to version ${to}?`, path: "settings/rollback", request: () => ({ to }),
  note: "This undoes all later versions, with their changes of queues, streams and access rules. Removed or replaced admin tokens don't return.",
});

/** Creates a field that uploads a file, and inserts its name at the cursor. @param {HTMLTextAreaElement} toml */
function uploadField(toml) {
  const input = /** @type {HTMLInputElement} */ (h("input", { type: "file" })), state = h("p", { role: "status" });
  /** @param {File} file */
  async function upload(file) {
    if (file.size > MAX_UPLOAD_BYTES) throw new Error("The file is larger than 32 MiB.");
    fill(state, "Uploading …");
    const { path } = await post("settings/uploads", { content_base64: await readBase64(file) });
    toml.setRangeText(path);
    toml.dispatchEvent(new Event("input", { bubbles: true }));
    fill(state, `Uploaded ${file.name} as `, h("code", path));
  }
  input.onchange = () => input.files?.[0] && upload(input.files[0]).catch((error) => fill(state, icon("bad"), error.message));
  return [field("Upload a plugin or certificate, and insert its path at the cursor", input), state];
}

/** @param {File} file */
const readBase64 = (file) => new Promise((resolve, reject) => {
  const reader = new globalThis.FileReader();
  reader.onload = () => resolve(String(reader.result).split(",")[1] ?? "");
  reader.onerror = () => reject(reader.error);
  reader.readAsDataURL(file);
});
