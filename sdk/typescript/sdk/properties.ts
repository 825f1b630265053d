// Lists of names and values.

/** User properties, attributes or HTTP header fields. They keep their order, and may have a name more than once. */
export type Properties = readonly (readonly [name: string, value: string])[];

/** Properties as a list, or as an object if each name occurs once. */
export type PropertiesInit = Properties | Readonly<Record<string, string>>;

/** Returns the first value with this name. */
export function property(properties: Properties, name: string): string | undefined {
  return properties.find(([candidate]) => candidate === name)?.[1];
}
