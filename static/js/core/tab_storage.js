// Values that last as long as the browser tab. If the browser blocks storage, nothing is remembered.

export function readTabValue(key) {
  try {
    return sessionStorage.getItem(key) ?? "";
  } catch {
    return "";
  }
}

/** Return whether the value was saved. */
export function saveTabValue(key, value) {
  try {
    sessionStorage.setItem(key, value);
    return true;
  } catch {
    return false;
  }
}
