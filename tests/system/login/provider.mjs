// A real OpenID Connect issuer on loopback, for test_login_proxy.py. A user's name is also the group.
// Arguments: the folder node_modules, the port, a certificate, its key, the client's redirect address.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";

const [modules, port, cert, key, redirect] = process.argv.slice(2);
const { default: Provider } = await import(`${modules}/oidc-provider/lib/index.js`);
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const manyGroups = Array.from({ length: 150 }, (_, i) => `a-group-of-the-company-number-${i}`);
const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [{ client_id: "agent", client_secret: "CLIENT_SECRET", redirect_uris: [redirect] }],
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  cookies: { keys: ["for this test"] },
  claims: { openid: ["sub", "groups"], email: ["email", "email_verified"] }, // no scope for groups
  conformIdTokenClaims: false,
  features: { devInteractions: { enabled: false } }, // its pages load a font from the internet
  renderError: (ctx, out) => { ctx.body = out; },
  findAccount: (_, id) => ({ accountId: id, claims: () =>
    ({ sub: id, email: `${id}@example.test`, email_verified: true, groups: [...manyGroups, id] }) }),
});

async function interact(request, response) {
  const accountId = new URL(request.url, provider.issuer).searchParams.get("user");
  if (!accountId) {
    response.setHeader("Content-Type", "text/html");
    return response.end("<h1>The company</h1><form><input name=user></form>");
  }
  const grant = new provider.Grant({ accountId, clientId: "agent" });
  grant.addOIDCScope("openid email");
  return provider.interactionFinished(request, response,
    { login: { accountId }, consent: { grantId: await grant.save() } });
}

const serve = provider.callback();
createServer({ cert: readFileSync(cert), key: readFileSync(key), maxHeaderSize: 65536 }, (request, response) =>
  (request.url.startsWith("/interaction/") ? interact : serve)(request, response)).listen(port, "127.0.0.1");
