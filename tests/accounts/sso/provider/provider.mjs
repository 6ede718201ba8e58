// An OpenID provider for tests: node provider.mjs PORT STATE_FILE.
// Accounts and the clock offset are read from the state file on each request, and the client at startup.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import Provider from "oidc-provider";

const [port, file] = process.argv.slice(2);
const read = () => JSON.parse(readFileSync(file, "utf8"));
let state = read();

const realNow = Date.now;
Date.now = () => realNow() + state.clock_offset_s * 1000;

const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{
    client_id: "warren",
    client_secret: state.secret,
    redirect_uris: state.redirect_uris,
    grant_types: ["authorization_code", "refresh_token"],
  }, {
    client_id: "no-refresh",
    client_secret: state.secret,
    redirect_uris: state.redirect_uris,
  }, ...["client_secret_basic", "client_secret_post"].map((method) => ({
    client_id: method,
    client_secret: state.secret,
    token_endpoint_auth_method: method,
    grant_types: ["client_credentials"],
    response_types: [],
    redirect_uris: [],
  }))],
  jwks: { keys: [key] },
  cookies: { keys: ["test"] },
  claims: { profile: ["preferred_username"], email: ["email", "email_verified"], groups: ["groups"] },
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    // A token for a broker: the `resource` parameter "urn:NAME" sets the audience NAME.
    resourceIndicators: {
      getResourceServerInfo: (context, resource) => ({
        audience: resource.replace("urn:", ""),
        scope: context.oidc.params.scope ?? "",
        accessTokenFormat: "jwt",
      }),
    },
  },
  pkce: { required: () => true },
  rotateRefreshToken: true,
  ttl: {
    AccessToken: 600, IdToken: 60, Grant: 3600, Interaction: 3600, RefreshToken: 3600, Session: 3600,
    ClientCredentials: () => state.client_token_s ?? 600,
  },
  findAccount(context, sub, token) {
    if (token?.kind === "RefreshToken") context.state.failure = state.failures[sub];
    if (context.state.failure || !state.accounts[sub]) return undefined;
    return { accountId: sub, claims: () => ({ sub, ...state.accounts[sub] }) };
  },
});

// `state.failures` maps accounts to the status and error code that replace the response to a refresh.
provider.use(async (context, next) => {
  await next();
  if (context.state.failure) [context.status, context.body] = [context.state.failure[0], { error: context.state.failure[1] }];
});

// The library's own sign-in form loads a web font.
async function interact(request, response) {
  const { params, session } = await provider.interactionDetails(request, response);
  const accountId = new URL(request.url, provider.issuer).searchParams.get("account");
  if (accountId === null && session) {
    response.setHeader("Content-Type", "text/html");
    response.end(`<link rel="icon" href="data:,"><form><button name="account" value="${session.accountId}">Allow</button></form>`);
  } else if (accountId === null) {
    response.setHeader("Content-Type", "text/html");
    response.end('<link rel="icon" href="data:,"><form><input name="account"><button>Log in</button></form>');
  } else if (state.accounts[accountId]) {
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  } else {
    await provider.interactionFinished(request, response, { error: "access_denied", error_description: "Unknown user" });
  }
}

const handle = provider.callback();
createServer((request, response) => {
  state = read();
  return request.url.startsWith("/interaction/") ? interact(request, response) : handle(request, response);
}).listen(Number(port), "127.0.0.1", () => console.log("ready"));
