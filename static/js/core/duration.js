// Formats durations for pages, ages and charts.

/** Must match dashboard.core.formats.format_duration. */
export function duration(seconds) {
  const total = Math.max(0, Math.floor(seconds));
  if (total < 60) return `${total} s`;
  if (total < 3600) return total % 60 ? `${Math.floor(total / 60)} min ${total % 60} s` : `${total / 60} min`;
  const hours = Math.floor(total / 3600);
  if (hours < 10) {
    const minutes = Math.floor((total % 3600) / 60);
    return minutes ? `${hours} h ${String(minutes).padStart(2, "0")} min` : `${hours} h`;
  }
  return hours < 48 ? `${hours} h` : `${Math.floor(hours / 24).toLocaleString("en-US")} d`;
}
