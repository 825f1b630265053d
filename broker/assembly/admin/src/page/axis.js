// @ts-check
// Value axis of charts.

/** Share of a line's values that may be outliers. */
const OUTLIER_SHARE = 0.02;
/** Factor by which outliers exceed all other values. */
const OUTLIER_FACTOR = 4;
/** Minimum number of values in a line with outliers. */
const MIN_VALUES = 10;

/**
 * Returns the minimum and maximum of an axis that begins at 0. Outliers are above its maximum, so that they don't
 * flatten the rest of the chart.
 * @param {number[][]} lines
 * @returns {[number, number]}
 */
export function axisFromZero(lines) {
  const highest = Math.max(0, ...lines.flat()), usual = Math.max(0, ...lines.map(highestUsual));
  const top = usual > 0 && highest > usual * OUTLIER_FACTOR ? usual * 1.5 : highest;
  if (!top) return [0, 1];
  const power = 10 ** Math.floor(Math.log10(top));
  // Small counts get no fractions, because their labels are rounded.
  const factors = power === 1 ? [2, 3, 4, 5, 6, 8, 10, 12] : [1.2, 1.5, 2, 3, 4, 5, 6, 8, 10, 12];
  return [0, power * (factors.find((factor) => factor * power >= top * 1.05) ?? 12)];
}

/**
 * Returns the minimum and maximum of an axis around the values: round numbers, far enough apart that small changes
 * look small.
 * @param {number[][]} lines
 * @returns {[number, number]}
 */
export function axisAround(lines) {
  const values = lines.flat();
  if (!values.length) return [0, 1];
  const maximum = Math.max(...values), minimum = Math.min(...values);
  const margin = Math.max(0, maximum / 50 - (maximum - minimum)) / 2;
  const step = 10 ** Math.floor(Math.log10(maximum - minimum + 2 * margin || 1)) / 2;
  return [Math.max(Math.floor((minimum - margin) / step) * step, minimum < 0 ? -Infinity : 0),
    Math.ceil((maximum + margin) / step + 0.2) * step];
}

/**
 * Returns the highest value that is too frequent to be an outlier.
 * @param {number[]} values
 */
function highestUsual(values) {
  const skipped = values.length < MIN_VALUES ? 0 : Math.ceil(values.length * OUTLIER_SHARE);
  return [...values].sort((one, other) => other - one)[skipped] ?? 0;
}
