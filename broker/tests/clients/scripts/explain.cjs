// Checks that the page Explain only shows the current answer to the question in its form.
//
// Argument: URL of the dashboard of a broker with the tenant acme.
"use strict";
const { withPage } = require("./chromium.cjs");

const [dashboard] = process.argv.slice(2);

async function ask(page, topic) {
  await page.call((topic) => { document.querySelector(".question [aria-label=Topic]").value = topic; }, topic);
  await page.click(".question button");
}

const addRule = (page, rule) => page.call(async (rule) => {
  const headers = { "Content-Type": "application/json", Authorization: "Bearer " + sessionStorage.getItem("token") };
  const response = await fetch("api/v1/acl?confirm=true", { method: "POST", headers, body: JSON.stringify(rule) });
  if (!response.ok) throw new Error(await response.text());
}, rule);

withPage(async (page) => {
  await page.look({});
  // The topic of a link has the prefix already, and one that is typed doesn't.
  await page.open(`${dashboard}#explain/pump/${encodeURIComponent("$tenant/acme/a")}/publish/ada%40acme`);
  await page.shows("Its topic a is $tenant/acme/a in the broker.");
  await ask(page, "$tenant/acme/b");
  await page.shows("Its topic $tenant/acme/b is $tenant/acme:$tenant/acme/b in the broker.");

  await ask(page, "c");
  await page.shows(/Stopped at "Subscribers"[^]*Its topic c is/);
  await addRule(page, { clients: "all", access: "read", topic: "other" });
  await ask(page, "c");
  await page.shows('Stopped at "Permission"');
  if (page.output.length) throw new Error("unexpected console output:\n" + page.output.join("\n"));

  await ask(page, "c/#");
  await page.until("a refusal without a verdict", () => !!document.querySelector(".view[data-state=refused]:not(:has(h2))"));
}).then(() => console.log("ok"), (error) => {
  console.error(error);
  process.exit(1);
});
