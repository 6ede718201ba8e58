import { basePath } from "./base_path.js";

/** Set a cookie for Warren's pages. Without `seconds`, it lasts until the browser closes. */
export function setCookie(name, value, seconds) {
  const age = seconds === undefined ? "" : `; Max-Age=${seconds}`;
  const secure = location.protocol === "https:" ? "; Secure" : "";
  document.cookie = `${name}=${value}; Path=${basePath || "/"}; SameSite=Lax${age}${secure}`;
}
