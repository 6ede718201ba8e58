// Pure functions that look up a chart's values and gaps.
//
// The server decides what is a gap (brokers/metrics/series/gaps.py), and marks it with null. Only the time before the
// first point and after the last one is judged here, by the server's limit, `chart.gap`.

export const hasValue = (value) => value !== null && value !== undefined;
export const getColumn = ({ points }, trace, part) => points?.values[part ? `${trace.metric}:${part}` : trace.metric];

/** Return the traces that the legend hasn't hidden. */
export function listShownTraces({ figure, hidden, isolated }) {
  const only = figure.traces.filter((trace) => trace.name === isolated);
  return only.length ? only : figure.traces.filter((trace) => !hidden.has(trace.name));
}

/** Return the shown trace that a stacked trace sits on, if there is one. */
export function findBaseTrace(chart, trace) {
  if (!trace.stacked) return undefined;
  const shown = listShownTraces(chart);
  return shown.slice(0, shown.indexOf(trace)).findLast((other) => other.area);
}

/** Return the heights at which a trace is drawn. For a stacked trace, they include the traces below it. */
export function getHeights(chart, trace) {
  const values = getColumn(chart, trace) ?? [];
  const base = findBaseTrace(chart, trace);
  if (!base) return values;
  const below = getHeights(chart, base);
  return values.map((value, i) => (hasValue(value) && hasValue(below[i]) ? value + below[i] : null));
}

// The longest time without a point that isn't a gap.
function getGapLimit({ period, points: { times }, gap, resolution }) {
  if (!period) return Math.max(gap + resolution.step, 2 * resolution.step);
  return times.length > 1 ? Math.max(gap, (2 * (times.at(-1) - times[0])) / (times.length - 1)) : Infinity;
}

/** Return the periods of the time range in which no line has data. */
export function findGaps(chart) {
  const { points, figure, range } = chart;
  const columns = figure.traces.map((trace) => getColumn(chart, trace) ?? []);
  const known = points.times.flatMap((_, i) => (columns.some((column) => hasValue(column[i])) ? [i] : []));
  if (!known.length) return [{ at: range.start, end: range.end }];
  const [first, last] = [points.times[known[0]], points.times[known.at(-1)]];
  const gaps = known.flatMap((index, i) =>
    index > known[i - 1] + 1 ? [{ at: points.times[known[i - 1]], end: points.times[index] }] : [],
  );
  const limit = getGapLimit(chart);
  const isDown = figure.traces.every((trace) => getColumn(chart, trace, "latest")?.at(-1) === null);
  // A run that is in progress hasn't reached the end of its period yet.
  if (!chart.elapsed) {
    if (first - range.start > limit) gaps.unshift({ at: range.start, end: first });
    const patience = isDown && range.range ? 2 * chart.resolution.step : limit;
    if (range.end - last > patience) gaps.push({ at: last, end: range.end });
  }
  return gaps.filter((gap) => gap.end > range.start && gap.at < range.end);
}

/** Return the index of the point nearest to `time`, or -1 if there is no data for that time. */
export function findIndexAt(chart, time) {
  const { times } = chart.points;
  const after = times.findIndex((at) => at >= time);
  const next = after < 0 ? times.length - 1 : after;
  const index = next > 0 && time - times[next - 1] < times[next] - time ? next - 1 : next;
  if (after <= 0 && Math.abs(times[index] - time) > getGapLimit(chart)) return -1;
  return chart.gaps?.some((gap) => gap.at < time && time < gap.end) ? -1 : index;
}

/** Return the latest poll's value on a live chart, and otherwise the last known value in the time range. */
export function getLastValue(chart, trace, part) {
  const { points, range } = chart;
  const values = getColumn(chart, trace, part) ?? [];
  const latest = range === chart.period && getColumn(chart, trace, "latest");
  if (latest) return latest.at(-1);
  if (!range.range) return values.findLast((value, i) => hasValue(value) && isInRange(chart, i));
  if (range.end - points.times.at(-1) > getGapLimit(chart)) return null;
  return (getColumn(chart, trace, part ?? "latest") ?? values).at(-1);
}

// A point covers the step that starts at its time.
const isInRange = ({ points: { times }, range, resolution }, i) =>
  times[i] + (resolution?.step ?? 1) > range.start && times[i] <= range.end;

/** Return the lowest and highest value of the columns within the time range. Both are undefined if there is none. */
export function findExtremes(chart, columns) {
  let low;
  let high;
  for (const column of columns) {
    column?.forEach((value, i) => {
      if (value === null || !isInRange(chart, i)) return;
      if (low === undefined || value < low) low = value;
      if (high === undefined || value > high) high = value;
    });
  }
  return { low, high };
}

/** Return where a time is in the time range, from 0 to 100. */
export const toPercent = ({ start, end }, time) => 100 * Math.min(1, Math.max(0, (time - start) / (end - start)));
