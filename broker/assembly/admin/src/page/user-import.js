// @ts-check
// Action that imports a file of users. The broker reads the file, and hashes and generates the passwords.

import { action } from "./actions.js";
import { callOperation } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, readBase64, select, textArea } from "./forms.js";
import { icon, saveFile, warning, withCode } from "./parts.js";
import { overlapField } from "./user-profile.js";
import { RequestError, count, sentence, some } from "./words.js";

/**
 * Response to `POST access/users/read`.
 * @typedef {{ errors: string[], warnings: string[], effects: string[], created: number, replaced: number, updated?: number,
 *   unchanged: number, skipped: number, generated: number, passwords_csv: string | null, users: { password_hash?: string }[],
 *   existing: string[], chosen_passwords: { index: number, password: string }[] }} Preview
 */

const PASSWORDS_FILE = "passwords.csv";
/** Limits of the API. A much larger file would freeze the page before the broker could refuse it. */
const MAX_FILE_BYTES = 8 << 20, PASSWORDS_PER_REQUEST = 20;

/** @param {import("./user-dialogs.js").Access} access */
export const importUsers = (access) => action({
  operation: "import_users", label: "Import users", isPossible: !access.cannot_create_users, ask,
  done({ preview }) {
    const text = `${some(preview.users.length, "user")} imported.`;
    return !preview.generated ? text : [h("p", withCode(`${text} Only \`${PASSWORDS_FILE}\` has the generated passwords.`)),
      h("button", { type: "button", onclick: () => savePasswords(preview) }, "Save again")];
  },
});

/** @returns {import("./actions.js").Question} */
function ask() {
  const suffix = caller.tenant ? "@" + caller.tenant : "";
  const text = textArea("text", "", { rows: 4, placeholder: `name,password\nada${suffix},correct horse\npump-1${suffix},` });
  const file = /** @type {HTMLInputElement} */ (h("input", { type: "file", accept: ".csv,.tsv,.txt,.json,.jsonl" }));
  const existing = select("existing", { refuse: "Stop the import", skip: "Skip them", replace: "Replace them" });
  const missing = select("missing", { generate: "Generate one", keep: "Keep the existing one" });
  const overlap = overlapField("Replaced passwords end"), report = h("div.fields", { role: "status" });
  const inputs = /** @type {HTMLFieldSetElement} */ (h("fieldset.fields", { oninput: reset }, field("CSV or JSON file", file), field("Or its text", text),
    h("div.pairs", field("If users exist", existing), field("If a row has no password", missing), overlap.node)));
  /** Import whose effects are on the screen. @type {Preview | null} */
  let reviewed = null;
  /** Whether a request may have imported the users. Their passwords are then saved, and further attempts must use the same. */
  let isSaved = false;
  /** @type {import("./actions.js").Step | undefined} */
  let step;

  function reset() {
    reviewed = null;
    step?.setVerb("Review");
    fill(report);
  }
  // Browsers report no change if the same file is chosen again, so forget it first.
  file.onclick = text.oninput = () => {
    file.value = "";
    reset();
  };
  file.onchange = () => { text.value = ""; };

  async function review() {
    const chosen = file.files?.[0], content = chosen ?? new Blob([text.value]);
    if (content.size > MAX_FILE_BYTES) throw new RequestError("The file has more than 8 MiB. Use `dunlin users import`.", 413);
    const options = { replace: existing.value === "replace", skip_existing: existing.value === "skip", generate: missing.value === "generate" };
    const preview = await callOperation("read_user_file", options, { content_base64: await readBase64(content) });
    fill(report, describe(preview, chosen?.name ?? "Text"));
    reviewed = preview.users.length ? preview : null;
    return null;
  }

  /** @param {Preview} preview @param {import("./actions.js").Step} step */
  async function commit(preview, { call, setVerb }) {
    while (preview.chosen_passwords.length && inputs.isConnected) {
      setVerb(`Hashing ${some(preview.chosen_passwords.length, "password")}`);
      await hashSome(preview);
    }
    // The user has cancelled.
    if (!inputs.isConnected) return null;
    const save = () => {
      if (!isSaved) savePasswords(preview);
      isSaved = true;
    };
    const body = { users: preview.users, replace_only: preview.existing, ...overlap.body() };
    const result = await call({ parameters: { replace: preview.existing.length > 0 }, body }).catch((error) => {
      const isRefused = error.status >= 400 && error.status < 500;
      if (!isRefused) save();
      if (isSaved) {
        const keep = preview.generated ? `, so keep \`${PASSWORDS_FILE}\`` : "";
        error.message = `${sentence(error.message)} The users may exist now${keep}. Another attempt sets the same passwords.`;
      } else reset();
      throw error;
    });
    save();
    return { ...result, preview };
  }

  return { verb: "Review", isWide: true, fields: [inputs, report], async send(current) {
    step = current;
    inputs.disabled = true;
    try {
      return await (reviewed ? commit(reviewed, step) : review());
    } finally {
      inputs.disabled = isSaved;
      step.setVerb(reviewed ? "Import" : "Review");
    }
  } };
}

/** Moves the next chosen passwords into their records, as hashes. @param {Preview} preview */
async function hashSome({ users, chosen_passwords: chosen }) {
  const passwords = chosen.slice(0, PASSWORDS_PER_REQUEST).map(({ password }) => password);
  const { hashes } = await callOperation("hash_passwords", {}, { passwords });
  chosen.splice(0, passwords.length).forEach(({ index }, at) => { users[index].password_hash = hashes[at]; });
}

/** @param {Preview} preview @param {string} source */
function describe({ errors, warnings, effects, created, replaced, updated = 0, unchanged, skipped, generated }, source) {
  const lines = errors.length ? errors.map((error) => [icon("bad"), `${source}: `, withCode(error)]) : [
    `${count(created)} new, ${count(replaced + updated)} changed, ${count(unchanged)} unchanged, ${count(skipped)} skipped.`,
    replaced > 0 && `Replaces ${some(replaced, "password")}. When an old one ends, the clients that have used it are disconnected.`,
    generated > 0 && `Your browser saves ${some(generated, "generated password")} as \`${PASSWORDS_FILE}\`. There is no other copy.`,
    ...effects].map((text) => text && withCode(text));
  return [h("ul", lines.map((line) => line && h("li", line))), warnings.map(warning)];
}

/** @param {Preview} preview */
const savePasswords = ({ passwords_csv: csv }) => csv && saveFile(new Blob([csv], { type: "text/csv" }), PASSWORDS_FILE);
