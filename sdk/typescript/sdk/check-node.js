// First step of `npm test`. It is plain JavaScript, so that it also runs in a Node.js that can't run TypeScript.

import process from "node:process";

const MIN_MAJOR = 26;

if (Number.parseInt(process.versions.node, 10) < MIN_MAJOR) {
  console.error(`the tests need Node.js ${MIN_MAJOR} or newer, but this is ${process.versions.node}; install it from https://nodejs.org`);
  process.exitCode = 1;
}
