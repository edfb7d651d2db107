// Uses the client that OpenAPI Generator writes for TypeScript.
import { Configuration, DefaultApi, ResponseError, Step } from "./client";

declare const process: { env: { URL: string } };
declare const require: (name: string) => any;
const { deepEqual, rejects } = require("node:assert/strict");
const hasStatus = (status: number) => (error: ResponseError) => error.response.status === status;

async function main() {
  const api = new DefaultApi(new Configuration({ basePath: process.env.URL }));
  for (const length of [0, 256]) {
    const content = Uint8Array.from({ length }, (_, at) => at);
    await api.writeFile({ name: "shop/bytes", body: new Blob([content]) });
    const read = await api.readFile({ name: "shop/bytes" });
    deepEqual(new Uint8Array(await read.arrayBuffer()), content);
  }

  const lock = { name: "shop/lock", expiresIn: 600 };
  const { token } = await api.acquireLock(lock);
  await rejects(api.acquireLock(lock), hasStatus(409));
  await api.renewLock({ ...lock, token });
  const steps: Step[] = [
    { _do: "check", path: lock.name, version: token },
    { _do: "create", path: "shop/paid", text: "30", expiresIn: 600 },
    { _do: "incr", path: "shop/fee", by: 0 },
  ];
  await api.runTransaction({ transaction: { steps } });
  await rejects(api.runTransaction({ transaction: { steps } }), hasStatus(412));
  await api.releaseLock({ name: lock.name, token });
  deepEqual(await api.appendOrIncrement({ name: "shop/sum", incr: 2 ** 40 }), String(2 ** 40));
  deepEqual((await api.listFiles({ prefix: "shop/" })).files.length, 4);
}

main();
