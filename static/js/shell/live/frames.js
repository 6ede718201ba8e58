// Pure functions that apply frames (dashboard/shell/live/frames.py) to a subscription's client-side state, called its
// view.

/** Return the view before the first frame. */
export function emptyView() {
  return { cells: new Map(), order: null, charts: new Map(), shape: "", atMs: 0 };
}

/** Return a new view with the frame applied. */
export function applied(view, frame) {
  const isFull = frame.op === "state";
  const cells = isFull ? new Map() : new Map(view.cells);
  for (const [key, cell] of Object.entries(frame.cells ?? {})) cells.set(key, cell);
  // The frame also has "no data" markup for removed cells. That markup is displayed once but not stored.
  for (const key of frame.gone ?? []) cells.delete(key);
  const charts = isFull ? new Map() : new Map(view.charts);
  for (const [key, points] of Object.entries(frame.charts ?? {})) charts.set(key, mergePoints(charts.get(key), points));
  return {
    cells,
    charts,
    order: "order" in frame ? frame.order : isFull ? null : view.order,
    shape: frame.shape ?? (isFull ? "" : view.shape),
    atMs: frame.at_ms ?? view.atMs,
  };
}

/** Append new points. Drop existing points that are older than `start`, or at or after the first new point. */
function mergePoints(existing, { times, values, full, start = 0 }) {
  if (full || !existing) return { times, values };
  const from = existing.times.findIndex((time) => time >= start);
  const begin = from < 0 ? existing.times.length : from;
  const cut = times.length ? existing.times.findIndex((time) => time >= times[0]) : -1;
  const end = cut < 0 ? existing.times.length : cut;
  const trim = (points) => points.slice(begin, Math.max(begin, end));
  return {
    times: [...trim(existing.times), ...times],
    values: Object.fromEntries(
      Object.entries(values).map(([name, points]) => [name, [...trim(existing.values[name] ?? []), ...points]]),
    ),
  };
}
