// Rules for the JavaScript of the dashboard and of the tests.
const browser = [
  "document", "location", "history", "sessionStorage", "localStorage", "fetch", "setTimeout", "clearTimeout", "setInterval",
  "clearInterval", "addEventListener", "removeEventListener", "console", "URL", "URLSearchParams", "WebSocket", "AbortController",
  "TextEncoder", "TextDecoder", "requestAnimationFrame", "innerWidth", "innerHeight", "getComputedStyle", "navigator", "matchMedia",
  "Node", "Element", "Event", "DOMException", "ResizeObserver", "IntersectionObserver", "performance", "atob", "btoa",
  "AbortSignal", "Blob", "FormData", "Text", "TextDecoderStream", "scrollTo",
];
const node = ["Buffer", "require", "module", "process", "__dirname", "__filename"];
const readonly = (names) => Object.fromEntries(names.map((name) => [name, "readonly"]));

export default [
  {
    files: ["**/*.js", "**/*.cjs"],
    linterOptions: { reportUnusedDisableDirectives: "error" },
    rules: {
      "eqeqeq": "error",
      "no-const-assign": "error",
      "no-dupe-keys": "error",
      "no-undef": "error",
      "no-unreachable": "error",
      "no-unused-vars": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["**/*.js"], languageOptions: { sourceType: "module", globals: readonly(browser) } },
  { files: ["**/*.cjs"], languageOptions: { sourceType: "commonjs", globals: readonly([...browser, ...node]) } },
];
