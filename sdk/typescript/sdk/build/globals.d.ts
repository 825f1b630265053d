// Globals of a compiled plugin beyond ECMAScript. The build checks the plugin with these instead of the types of Node.js.

declare const console: Record<"error" | "warn" | "info" | "log" | "debug", (...values: unknown[]) => void>;
declare const performance: { now(): number };
declare const TextDecoder: typeof import("../engine/encoding.ts").Utf8Decoder;
declare const TextEncoder: typeof import("../engine/encoding.ts").Utf8Encoder;
declare function atob(base64: string): string;
declare function btoa(binary: string): string;
