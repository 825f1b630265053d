// Access rules of which the first match decides.

import type { Rule } from "./auth.ts";

// The plugin API only has unordered rules, so the order and the conditions are encoded as denials with this prefix. Such a
// marker says what the denials after it mean.
const PREFIX = "$ordered/";

const ALL_LEVELS = [0, 1, 2] as const;

/** Rule for publishing or for receiving, in a list for `orderedRules`. */
export interface OrderedRule {
  readonly effect: "allow" | "deny";
  /** Topic filter, as in a `Rule`. */
  readonly filter: string;
  /** QoS levels of the PUBLISH, will or subscription to which the rule applies. Omit it for all. */
  readonly qos?: readonly (0 | 1 | 2)[];
  /** Required RETAIN flag. Only rules for publishing can have one. */
  readonly retain?: boolean;
}

/**
 * Returns the rules of a `Grant` in which the first match of each list decides. Topics without a match are denied. Don't
 * add other rules to the result.
 */
export function orderedRules(publish: readonly OrderedRule[], receive: readonly OrderedRule[]): Rule[] {
  if (receive.some((rule) => "retain" in rule)) {
    throw new TypeError("only rules for publishing can have `retain`");
  }
  return [...section("write", publish), ...section("read", receive)];
}

function section(direction: "read" | "write", rules: readonly OrderedRule[]): Rule[] {
  const encoded: Rule[] = [{ permission: "deny", filter: PREFIX + direction }];
  let lastMarker: string = direction;
  for (const rule of rules) {
    check(rule);
    const condition = conditionMarker(rule);
    if (condition === undefined && rule.effect === "allow") {
      encoded.push({ permission: direction, filter: rule.filter });
      continue;
    }
    if (rule.filter.startsWith(PREFIX)) {
      throw new TypeError(`Dunlin reserves the filter ${rule.filter.slice(0, 100)}`);
    }
    const marker = condition ?? direction;
    if (marker !== lastMarker) {
      encoded.push({ permission: "deny", filter: PREFIX + marker });
      lastMarker = marker;
    }
    encoded.push({ permission: "deny", filter: rule.filter });
  }
  return encoded;
}

/** Checks the values, which may come from JSON. As in a `Grant`, `undefined` is an error, because it would widen access. */
function check(rule: OrderedRule): void {
  if (!["allow", "deny"].includes(rule.effect)) {
    throw new TypeError('`effect` must be "allow" or "deny"');
  }
  const levels = rule.qos ?? (Object.hasOwn(rule, "qos") ? [] : ALL_LEVELS);
  if (levels.length === 0 || levels.some((level) => !ALL_LEVELS.includes(level))) {
    throw new TypeError("`qos` must have levels from 0 to 2");
  }
  if ("retain" in rule && typeof rule.retain !== "boolean") {
    throw new TypeError("`retain` must be a boolean");
  }
}

/** Returns a marker without its prefix, such as `allow/qos=0,1/retain=false`, or undefined without a condition. */
function conditionMarker(rule: OrderedRule): string | undefined {
  const levels = ALL_LEVELS.filter((level) => rule.qos?.includes(level) ?? true);
  const marker = `${rule.effect}/qos=${levels.join(",")}`;
  if (rule.retain !== undefined) {
    return `${marker}/retain=${String(rule.retain)}`;
  }
  return levels.length < ALL_LEVELS.length ? marker : undefined;
}
