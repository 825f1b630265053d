// Paths of the build, relative to the project.

/** Module that has the plugin as its default export. */
export const ENTRY = "src/plugin.ts";

/** Directory for the files that the build generates. */
export const OUTPUT = ".build/typescript";

/** All JavaScript of the plugin. Stack traces refer to this file for code from packages. */
export const BUNDLE = `${OUTPUT}/bundle.js`;
