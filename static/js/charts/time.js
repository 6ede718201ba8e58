// Labels the time axis. Positions are Unix milliseconds, so a clock change affects only the labels.

const [MINUTE, HOUR, DAY] = [6e4, 36e5, 864e5];
const MONTH = 30 * DAY;
const STEPS = [
  ...[1, 2, 5, 10, 15, 30].map((seconds) => seconds * 1000),
  ...[1, 2, 3, 5, 10, 15, 20, 30].map((minutes) => minutes * MINUTE),
  ...[1, 2, 3, 4, 6, 12].map((hours) => hours * HOUR),
  ...[1, 2, 3, 5, 7, 14, 21].map((days) => days * DAY),
  ...[1, 2, 3, 4, 6].map((months) => months * MONTH),
];
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

const toLocal = ({ zone, elapsed }, time) => new Date(time + (elapsed ? 0 : getUtcOffset(zone, time)));
const formatDay = (local) => `${local.getUTCDate()} ${MONTHS[local.getUTCMonth()]}`;
const formatClock = (local, seconds) => local.toISOString().slice(11, seconds ? 19 : 16);

/** Format a time to the second, with the date if the chart's range is long. */
export function formatChartTime(chart, time) {
  if (chart.elapsed) return `${Math.round(time / 1000)} s`;
  const local = toLocal(chart, time);
  return `${chart.range.end - chart.range.start > DAY / 2 ? `${formatDay(local)}, ` : ""}${formatClock(local, true)}`;
}

/** Return `{ time, text }` for as many round local times as fit on an axis that is `width` px wide. */
export function listTimeTicks(chart, width) {
  const { start, end } = chart.range;
  const fits = (step) => (step / (end - start)) * width >= Math.max(step < MINUTE ? 52 : 42, width / 13);
  const step = STEPS.find(fits) ?? STEPS.at(-1);
  const stride = step >= MONTH ? DAY : step;
  // A range with a clock change has two UTC offsets, and each has its own round times.
  const getOffset = (time) => toLocal(chart, Math.floor(time)) - Math.floor(time);
  const inUse = new Set([0, 0.25, 0.5, 0.75, 1].map((part) => getOffset(start + part * (end - start))));
  const ticks = [];
  for (const offset of inUse) {
    for (let time = Math.ceil((start + offset) / stride) * stride - offset; time <= end; time += stride) {
      const local = new Date(time + offset);
      if (step >= MONTH && (local.getUTCDate() > 1 || local.getUTCMonth() % (step / MONTH))) continue;
      if (getOffset(time) !== offset) continue;
      const text = local % DAY === 0 ? formatDay(local) : formatClock(local, step < MINUTE);
      ticks.push({ time, text: chart.elapsed ? formatChartTime(chart, time) : text });
    }
  }
  ticks.sort((a, b) => a.time - b.time);
  return ticks.filter((tick, i) => i === 0 || tick.time - ticks[i - 1].time > 0.6 * step);
}

const offsets = new Map();
const dateFormats = new Map();

// A time zone's UTC offset at the given time, in ms. Cached per quarter hour, within which the offset is constant.
function getUtcOffset(zone, time) {
  const key = `${zone} ${Math.floor(time / 900_000)}`;
  if (!offsets.has(key)) {
    if (offsets.size > 5000) offsets.clear();
    offsets.set(key, computeUtcOffset(zone, Math.floor(time / 900_000) * 900_000));
  }
  return offsets.get(key);
}

function computeUtcOffset(zone, time) {
  if (!dateFormats.has(zone)) {
    const options = {
      hourCycle: "h23",
      year: "numeric",
      month: "numeric",
      day: "numeric",
      hour: "numeric",
      minute: "numeric",
      second: "numeric",
    };
    let format;
    try {
      format = new Intl.DateTimeFormat("en-US", { ...options, timeZone: zone });
    } catch {
      format = new Intl.DateTimeFormat("en-US", { ...options, timeZone: "UTC" });
    }
    dateFormats.set(zone, format);
  }
  const part = Object.fromEntries(
    dateFormats
      .get(zone)
      .formatToParts(time)
      .map(({ type, value }) => [type, Number(value)]),
  );
  return Date.UTC(part.year, part.month - 1, part.day, part.hour, part.minute, part.second) - time;
}
