// A real OpenID provider on loopback, with one client. Its own development pages accept any login.
// usage: node provider.mjs PORT DIRECTORY, with etcd.crt and etcd.key in DIRECTORY. Each start has a new signing key.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const [port, directory] = process.argv.slice(2);
const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
const provider = new Provider(`https://127.0.0.1:${port}`, {
  jwks: { keys: [{ ...key, kid: randomUUID() }] },
  clients: [
    {
      client_id: "knarr",
      client_secret: "secret",
      redirect_uris: ["http://127.0.0.1/done"],
      grant_types: ["authorization_code", "refresh_token"],
    },
  ],
  claims: { openid: ["sub", "email", "email_verified", "groups"] },
  issueRefreshToken: () => true,
  findAccount: (_context, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, email_verified: sub !== "unverified", groups: ["developers"] }),
  }),
});
const tls = { cert: readFileSync(`${directory}/etcd.crt`), key: readFileSync(`${directory}/etcd.key`) };
createServer(tls, provider.callback()).listen(Number(port), "127.0.0.1");
