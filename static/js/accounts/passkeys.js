// A form that has a field with `data-passkey="create"` or `"get"` first calls the browser's WebAuthn API with the
// field's `data-options`, and puts the result in the field.

const decode = (text) => Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (c) => c.charCodeAt(0));
const encode = (buffer) =>
  btoa(String.fromCharCode(...new Uint8Array(buffer))).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");

const MESSAGES = {
  NotAllowedError: "The passkey request was canceled or timed out. Try again.",
  InvalidStateError: "This device already has a passkey for your account.",
};

function parseOptions(json) {
  const { publicKey } = JSON.parse(json);
  publicKey.challenge = decode(publicKey.challenge);
  for (const item of [publicKey.user, publicKey.excludeCredentials, publicKey.allowCredentials].flat()) {
    if (item) item.id = decode(item.id);
  }
  return { publicKey };
}

function serialize(credential) {
  const response = {};
  for (const name of ["clientDataJSON", "attestationObject", "authenticatorData", "signature", "userHandle"]) {
    if (credential.response[name]?.byteLength) response[name] = encode(credential.response[name]);
  }
  const { id, type } = credential;
  const clientExtensionResults = credential.getClientExtensionResults();
  return JSON.stringify({ id, type, rawId: encode(credential.rawId), response, clientExtensionResults });
}

function describeError(error, options) {
  const host = options.publicKey.rp?.id ?? options.publicKey.rpId;
  if (/^[\d.]+$|:/.test(host)) return "Passkeys don't work at an IP address. Use a host name, such as localhost.";
  if (!isSecureContext) return "Passkeys require HTTPS, unless you open Warren at localhost.";
  if (!window.PublicKeyCredential) return "This browser doesn't support passkeys.";
  if (error.name === "SecurityError") return `Passkeys work only when you open Warren at ${host}.`;
  return MESSAGES[error.name] ?? `The passkey request failed: ${error.message}`;
}

let signedForm = null;

// This listener captures, so that it runs before dialogs.js submits the form.
document.addEventListener(
  "submit",
  async (event) => {
    const form = event.target;
    const field = form.querySelector("[data-passkey]");
    if (!field || form === signedForm) return;
    event.preventDefault();
    const options = parseOptions(field.dataset.options);
    const problem = form.querySelector("[data-passkey-error]");
    problem.hidden = true;
    try {
      field.value = serialize(await navigator.credentials[field.dataset.passkey](options));
    } catch (error) {
      problem.textContent = describeError(error, options);
      problem.hidden = false;
      return;
    }
    signedForm = form;
    form.requestSubmit();
    signedForm = null;
  },
  true,
);
