import * as check from "./internal/check.ts";
import { host } from "./internal/host.ts";

/** Counters and gauges in the broker's metric `dunlin_plugin_value`. It accepts 64 names. */
export const metrics = {
  /** Adds to a counter. */
  add(name: string, amount = 1): void {
    if (!Number.isSafeInteger(amount) || amount < 0) check.fail("the amount of a counter", "a whole number of at least 0", amount);
    host().metrics.add(check.text("the name of a counter", name), BigInt(amount));
  },

  /** Sets a gauge. */
  set(name: string, value: number): void {
    if (typeof value !== "number") check.fail("the value of a gauge", "a number", value);
    host().metrics.set(check.text("the name of a gauge", name), value);
  },
};
