// SDK for auth and ACL plugins of the Dunlin broker. Import it as "#dunlin", and start reading at auth.ts or acl.ts.
// Unit tests also import "#dunlin/testing". All other files are private.

export * from "./acl.ts";
export * from "./auth.ts";
export * from "./bytes.ts";
export * from "./crypto.ts";
export * from "./http.ts";
export * from "./log.ts";
export * from "./metrics.ts";
export * from "./ordered.ts";
export * from "./properties.ts";
export * from "./topic.ts";
