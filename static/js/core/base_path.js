// The path that Warren is served under, such as "/warren", or "" at the root. This file is in its static/js/core/.
export const basePath = new URL("../../..", import.meta.url).pathname.slice(0, -1);
