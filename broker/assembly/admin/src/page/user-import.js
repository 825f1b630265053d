// @ts-check
// Dialog that imports users from CSV, after showing the effects.

import { post, query } from "./api.js";
import { caller } from "./caller.js";
import { fill, h } from "./dom.js";
import { field, formDialog, select, textArea } from "./forms.js";
import { saveFile, withCode } from "./parts.js";
import { TOO_LARGE, credentials, formatPasswords, parseUsers } from "./user-sheet.js";
import { count, joinNames, RequestError, some } from "./words.js";

/** @typedef {{ name: string, hash: string, generated?: string, profile: object }} User */

const PASSWORDS_FILE = "passwords.csv";
/** Size of the largest request. A larger file would only freeze the page. */
const MAX_FILE_BYTES = 32 << 20;

/** @param {import("./user-dialogs.js").Editor} editor */
export function importUsers(editor) {
  const suffix = caller.tenant ? "@" + caller.tenant : "";
  const csv = textArea("csv", "", { rows: 6, required: true, placeholder: `name,password\nada${suffix},correct horse\npump-1${suffix},` });
  const file = /** @type {HTMLInputElement} */ (h("input", { type: "file", accept: ".csv,.tsv,.txt" }));
  const existing = select("existing", { refuse: "Stop the import", replace: "Replace their passwords" }), effects = h("ul");
  /** Import whose effects are on the screen. @type {{ users: User[], version: string } | null} */
  let reviewed = null;
  let edits = 0;

  function reset() {
    edits++;
    reviewed = null;
    button.textContent = "Review";
    fill(effects);
  }
  async function review() {
    const rows = parseUsers(csv.value), start = edits, isOutdated = () => start !== edits || !form.isConnected;
    /** @type {User[]} */
    const users = [];
    for (const row of rows) {
      fill(effects, h("li", `Hashing ${count(users.length + 1)} of ${count(rows.length)} …`));
      users.push({ ...await credentials(row), profile: row.profile });
      if (isOutdated()) return null;
    }
    const version = String(editor.access().version), plan = await post("access/users/check" + query({ version }), records(users));
    if (isOutdated()) return null;
    const conflict = plan.in_files.length ? `The user ${plan.in_files[0].name} exists already in ${plan.in_files[0].file}.`
      : plan.existing.length && existing.value !== "replace" ? `The user ${plan.existing[0]} exists already.` : plan.obstacle;
    if (conflict) throw new RequestError(conflict, 409);
    const generated = users.filter((user) => user.generated).length;
    fill(effects, [`${count(plan.created)} new, ${count(plan.replaced + (plan.updated ?? 0))} replaced, ${count(plan.unchanged)} unchanged.`,
      generated > 0 && `Your browser saves ${some(generated, "generated password")} as \`${PASSWORDS_FILE}\`. There is no other copy.`,
      ...plan.effects, ...plan.warnings].map((text) => text && h("li", withCode(text))));
    reviewed = { users, version };
    button.textContent = "Import";
    return null;
  }
  /** @param {{ users: User[], version: string }} checked */
  async function commit({ users, version }) {
    const generated = users.filter((user) => user.generated), replace = existing.value === "replace";
    const save = () => generated.length && saveFile(new Blob([formatPasswords(generated)]), PASSWORDS_FILE);
    const { missing } = await post("access/users/import" + query({ version, replace }), records(users)).catch((error) => {
      // Without a clear refusal, the users may exist now.
      if (!error.status || error.status >= 500) save();
      throw error;
    });
    save();
    return `${some(users.length, "user")} imported.` + (missing.length ? ` Not yet in effect on ${joinNames(missing)}.` : "");
  }
  const { form, button } = formDialog({
    title: "Import users", verb: "Review", refresh: editor.refresh,
    content: [field("File", file), field("CSV", csv),
      h("small", withCode("Columns: `name`, and optionally `password`, `password_hash` and `tenant`. Missing passwords are generated.")),
      field("If users exist", existing), effects],
    send: () => (reviewed ? commit(reviewed) : review()).catch((error) => {
      reset();
      throw error;
    }),
  });
  form.addEventListener("input", reset);
  file.onchange = async () => {
    const chosen = file.files?.[0], isTooLarge = (chosen?.size ?? 0) > MAX_FILE_BYTES;
    csv.value = isTooLarge ? "" : await chosen?.text() ?? csv.value;
    if (isTooLarge) fill(effects, h("li", withCode(TOO_LARGE)));
  };
}

/** @param {User[]} users */
const records = (users) => ({ users: users.map(({ name, hash, profile }) => ({ name, password_hash: hash, ...profile })) });
